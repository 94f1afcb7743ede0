package app

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/upstream"
)

// keyGaps checks that the backup key can be loaded from the configured state directory, as the service requires. It
// returns the problem, or nil. The check runs locally because a changed state directory can also change the socket path
// used to reach the service.
func keyGaps(cfg *config.Settings) []report.Gap {
	_, err := keyring.Load(cfg.StateDir)
	if err == nil {
		return nil
	}
	return []report.Gap{{
		Kind: report.Failed,
		Text: human.Sentence(fmt.Sprintf("the service cannot use these settings: %v", err)),
		Hint: op.NoKeyHint,
	}}
}

// reportSettingsTest shows the outcome of testing a valid configuration, including which test notifications were delivered.
// The gaps argument lists problems found earlier. It returns an error if there are such problems or a delivery failed.
func reportSettingsTest(s *op.Session, cfg *config.Settings, deliveries []notify.Delivery, gaps []report.Gap) error {
	result := config.FolderName(s.ConfigFile) + " is valid."
	details := advice.Say("Its retention policy keeps " + cfg.Keep.Describe() + ".")
	for _, f := range cfg.Folders {
		if f.HasOwnKeep() {
			details = details.Say("For " + f.Name + ", it keeps " + f.Keep.Describe() + ".")
		}
	}

	for _, d := range deliveries {
		if d.Error == "" {
			details = details.Say("A test notification was sent to: " + d.Channel)
			continue
		}
		gaps = append(gaps, report.Gap{
			Kind: report.Failed,
			Text: human.Sentence(fmt.Sprintf("the test notification did not reach %s: %s", d.Channel, d.Error)),
			Hint: advice.Do("Correct [notify]", action.EditSettings),
		})
	}

	if len(deliveries) == 0 {
		details = details.Say("Nobody is notified of problems because [notify] lists no recipient and there is no " +
			"desktop.")
	}
	return s.ReportOutcome(result, result, gaps, details...)
}

// CheckSettings validates the configuration, makes the service reload it, and sends a test notification.
func CheckSettings(ctx context.Context, s *op.Session) error {
	cfg, err := config.Load(s.ConfigFile)
	if err != nil {
		return s.ExplainSettings(err)
	}
	if err := CheckTolerated(cfg); err != nil {
		return err
	}

	if err := s.ReloadService(ctx, cfg); err != nil {
		return errhint.Do(err, "See why", action.ShowStatus)
	}

	// Test from within the service, which may see different files and networks than this process.
	deliveries, err := service.NewClient(cfg.Control).TestNotify(ctx)
	switch {
	case errors.Is(err, service.ErrNotRunning):
		s.Say("The service is not running, so this command tests the notifications itself.")
		deliveries = notify.Test(ctx, cfg)
	case err != nil:
		return err
	}
	return reportSettingsTest(s, cfg, deliveries, append(settingsGaps(ctx, s, cfg), certificateGaps(s, cfg.S3)...))
}

// CheckTolerated returns the first of the mistakes that [config.Load] tolerates so that backups continue.
func CheckTolerated(cfg *config.Settings) error {
	if err := cfg.S3.Check(); err != nil {
		return errhint.Do(err, "Backups continue, but the S3 gateway is not running. Correct it", action.EditSettings)
	}
	if len(cfg.Ignored) > 0 {
		return errhint.Do(cfg.Ignored[0], "Backups continue without this setting. Correct it", action.EditSettings)
	}
	return nil
}

// ReloadGaps returns the reasons why the service would not follow the valid settings cfg: it lacks the key, or their
// retention policy is unconfirmed.
func ReloadGaps(s *op.Session, cfg *config.Settings) []report.Gap {
	if gaps := keyGaps(cfg); len(gaps) > 0 {
		return gaps
	}
	m, err := s.Open()
	if err != nil {
		return []report.Gap{op.GapFromError(report.Failed, err)}
	}

	var gaps []report.Gap
	for _, p := range checkup.UnconfirmedKeep(m) {
		gaps = append(gaps, report.Gap{Kind: report.Failed, Text: p.Text, Hint: p.Hint})
	}
	return gaps
}

// certificateGaps returns the reasons why S3 clients would reject the gateway's certificate. It shows warnings itself.
func certificateGaps(s *op.Session, s3 config.S3) (gaps []report.Gap) {
	for _, p := range endpoint.CheckCertificate(s3) {
		if p.Severity == problem.Error {
			gaps = append(gaps, report.Gap{Kind: report.Failed, Text: p.Text, Hint: p.Hint})
		} else {
			s.Tell(ask.Warning, p.Text, p.Hint)
		}
	}
	return gaps
}

// settingsGaps returns the reasons why backups would not follow the valid settings cfg: the [ReloadGaps], or a
// storage class that a bucket refuses. Only a write tests the latter, because providers have classes of their own.
func settingsGaps(ctx context.Context, s *op.Session, cfg *config.Settings) []report.Gap {
	hasClass := func(t config.Target) bool { return t.StorageClass != "" }
	gaps := ReloadGaps(s, cfg)
	if len(gaps) > 0 || !slices.ContainsFunc(cfg.Targets, hasClass) {
		return gaps
	}

	m, err := s.Open()
	if err != nil {
		return []report.Gap{op.GapFromError(report.Failed, err)}
	}
	for _, t := range m.Targets() {
		if !hasClass(t.Target) {
			continue
		}
		_, err := machine.Probe(ctx, t.Backend())
		switch {
		case errors.Is(err, upstream.ErrUnavailable):
			gaps = append(gaps, op.GapFromError(report.Failed, fmt.Errorf("the storage class of %q could not be tested: %w", t.Name, err)))
		case err != nil && !errors.Is(err, machine.ErrCannotDelete):
			err = fmt.Errorf("%q did not accept a test object of the storage class %q: %w", t.Name, t.StorageClass, err)
			hint := errhint.Of(err).Or(advice.Do("Check storage_class", action.EditSettings))
			gaps = append(gaps, report.Gap{Kind: report.Failed, Text: human.Sentence(err.Error()), Hint: hint})
		}
	}
	return gaps
}

// ChangeSettings applies change to the settings file, and makes the service reload it.
func ChangeSettings(ctx context.Context, s *op.Session, m *machine.Machine, change func(*config.Settings)) error {
	if err := config.Edit(m.File, change); err != nil {
		return err
	}
	return s.ReloadService(ctx, m.Settings)
}
