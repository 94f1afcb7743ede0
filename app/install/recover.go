package install

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"coffer/app/gateway"
	"coffer/app/getkey"
	"coffer/app/keys"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/recovery"
)

// RecoverOptions answer the questions that a recovery or a read-only session would ask.
type RecoverOptions struct {
	Target   string // a folder or an address; if it is empty, the connected disks are searched
	Login    targets.Login
	From     string // the name of the old machine
	AsOf     string // after a theft, the time when the user last had that machine
	PaperKey string // file with the paper key
	Password keys.PasswordOptions
	Yes      bool // ask nothing
	NoFiles  bool // restore only the settings
}

// HasKey reports whether the options specify an unlock method.
func (o RecoverOptions) HasKey() bool {
	return o.PaperKey != "" || o.Password.Card != "" || o.Password.File != ""
}

// RecoverResult is the output of "recover" with --json.
type RecoverResult struct {
	op.Outcome
	Installation
	Notes []report.Gap `json:"notes,omitempty"` // remarks that do not make the recovery incomplete
}

// recoveryRun is one run of a recovery, or of the search with which a read-only session starts.
type recoveryRun struct {
	RecoverOptions
	command     action.Action  // what the user is doing, which hints suggest again with other options
	mayPrompt   bool           // a user answers the questions that no flag answers
	foundTarget *config.Target // overrides Target if a setup has found existing backups

	connector targets.Connector
	password  keys.PasswordDialog
	vaults    getkey.Recoveries // may come from an earlier run, so that the same password costs only one try

	accessKeys map[string]*config.AccessKeys // that the user has supplied, by address; nil if they have none

	usedHeirs      bool // the key has come from two sheets for the family
	usedCardOnDisk bool // the user has typed only the password
}

func newRecovery(s *op.Session, o RecoverOptions, vaults getkey.Recoveries) *recoveryRun {
	return &recoveryRun{
		RecoverOptions: o,
		command:        action.Recover,
		mayPrompt:      !o.Yes && s.Interactive,
		connector:      targets.Connector{Login: o.Login, Existing: true},
		password:       keys.PasswordDialog{PasswordOptions: o.Password, Yes: o.Yes},
		vaults:         vaults,
	}
}

// Recover finds the key and the backups and makes this machine the replacement for a lost one. On a machine that is
// already set up, it only adds a key.
func Recover(ctx context.Context, s *op.Session, o RecoverOptions) (*RecoverResult, error) {
	return newRecovery(s, o, make(getkey.Recoveries)).run(ctx, s)
}

func (r *recoveryRun) run(ctx context.Context, s *op.Session) (*RecoverResult, error) {
	if _, err := os.Lstat(s.ConfigFile); err == nil {
		return nil, r.enterKey(ctx, s)
	}

	var result *RecoverResult
	err := r.searchBackups(ctx, s, func(ctx context.Context, old oldMachine) (err error) {
		result, err = r.replaceMachine(ctx, s, old)
		return err
	})

	// If a setup has started this recovery, that setup continues.
	if !errors.Is(err, errNotReplacement) || r.foundTarget != nil {
		return result, err
	}
	instead := newSetup(SetupOptions{Login: r.Login}, r.vaults)
	instead.declinedRecovery = true
	setUp, err := instead.run(ctx, s)
	if setUp == nil {
		return nil, err
	}
	return &RecoverResult{Outcome: setUp.Outcome, Installation: setUp.Installation}, err
}

// replaceMachine sets this machine up with the settings and files of the lost machine. It then starts the backups, reports
// anything that could not be recovered, and says what to do if the lost machine was stolen.
func (r *recoveryRun) replaceMachine(ctx context.Context, s *op.Session, old oldMachine) (*RecoverResult, error) {
	questions := &prompter{run: r, session: s}
	takeover, err := old.TakeOver(ctx, old.listing, questions)
	if err != nil {
		return nil, err
	}
	noteUnknownSettings(s, takeover.UnknownSettings)
	if err := r.recordUsedPage(takeover.Machine, takeover.Machine.Settings.Targets); err != nil {
		return nil, err
	}
	if err := r.reviewCommands(ctx, s, takeover); err != nil {
		return nil, err
	}
	restored, err := r.restoreFolders(ctx, s, takeover.Plan, old.trusted)
	if err != nil {
		s.Tell(ask.Warning, "Not all files are back.",
			advice.Do("To continue", action.Recover).
				Do("To get them later", action.RecoverSettings))
		return nil, err
	}

	s.ShowStatus("Checking your backups")
	finished, err := takeover.Finish(ctx)
	if err != nil {
		return nil, err
	}

	// The settings exist from here on, so backups work even if a later step fails.
	m, err := s.Open()
	if err != nil {
		return nil, err
	}
	for _, t := range takeover.UnusedTargets {
		s.Tell(ask.Warning, fmt.Sprintf("Your settings do not list %q, so it will not receive new backups.", t.Name),
			advice.Do("To change this", action.AddTarget))
	}
	installation, failed := r.resumeAfterRecovery(ctx, s, m, takeover.Plan, finished, old.trusted)

	s.TellProblems(checkup.Unapproved(m))
	warnOfBranches(s, old)

	source := takeover.Machine.Targets()[0].Name
	gaps := slices.Concat(questions.gaps, takeover.Gaps, finished.Gaps, old.trusted.gaps(takeover.Plan), restored.gaps,
		reconnect(ctx, m, source))
	if restored.folders == 0 {
		gaps = append(gaps, takeover.ListingGaps...)
	}
	err = errors.Join(failed, reportRecovery(s, restored, gaps))
	r.adviseOnTheft(s, m, old.trusted)
	if restored.afterAttack && !old.trusted.stolen() {
		s.Suggest(advice.Do(machine.ReplaceKeyAdvice, action.ReplaceKey))
	}
	return &RecoverResult{Outcome: op.OutcomeFromError(err), Installation: installation, Notes: restored.notes}, err
}

// suggestJoiningVault tells someone who has recovered with the paper key that nothing maintains their password.
func suggestJoiningVault(s *op.Session, m *machine.Machine) {
	if m.Ring.Profile().Has(keyring.MethodPassword) && !m.VaultClient().Joined() {
		s.Suggest(advice.Say("This computer does not maintain your password yet, because it does not know your vault.").
			Do("Get a friend's invitation or your server's pairing code, and type it here", action.JoinVault))
	}
}

// reconnect logs in to the named target again, because a restored file such as ~/.ssh/config may have changed how it is
// reached. It returns a gap if that fails.
func reconnect(ctx context.Context, m *machine.Machine, name string) []report.Gap {
	t, err := m.Target(name)
	if err != nil || t.URL == "" {
		return nil // it gets no backups, or needs no login
	}

	b, err := machine.OpenBackend(ctx, t.Target)
	if err == nil {
		err = b.Close()
	}
	if err != nil {
		err = fmt.Errorf("with the restored files and settings, coffer can no longer reach %q: %w", name, err)
		return []report.Gap{op.GapFromError(report.Failed, err)}
	}
	return nil
}

// noteUnknownSettings warns about settings from a newer coffer that a recovery or read-only session has dropped.
func noteUnknownSettings(s *op.Session, names []string) {
	for _, name := range names {
		s.Warn("This coffer does not know the setting %s. It was not restored.", name)
	}
	if slices.ContainsFunc(names, config.IsKeepSetting) {
		s.Warn("As a result, this computer keeps all backups.")
	}
}

// resumeAfterRecovery puts a recovered machine into service: it saves the vault credentials, replaces the key if it
// was stolen, starts the backups and offers to take over the S3 gateway. It then lists what remains for the user to do
// and presents any new recovery cards. Every step is attempted even if an earlier one fails.
func (r *recoveryRun) resumeAfterRecovery(
	ctx context.Context, s *op.Session, m *machine.Machine, plan *recovery.Plan, finished recovery.Result, trusted trust,
) (Installation, error) {
	// If a target has another address on this machine, its old address must leave the vault's metadata. A
	// target that the recovery has dropped stays there, with its access key.
	isDropped := func(t config.Target) bool {
		_, err := m.Target(t.Name)
		return err != nil
	}
	failed := m.ClaimMetadata(slices.DeleteFunc(slices.Clone(plan.SavedTargets), isDropped))
	failed = errors.Join(failed, r.password.SaveCredentials(ctx, s, m))

	var newPassword keys.PasswordDialog // of the key that replaces a stolen one
	if trusted.stolen() && r.mayPrompt {
		s.Say("Whoever has the old computer has your key, so you need a new one.")
		keys.ExplainNewKey(ctx, s, m)
		failed = errors.Join(failed, keys.Rotate(ctx, s, m, "", &newPassword))
	}

	installation, ready, err := startBackups(ctx, s, m, &r.password)
	for _, t := range m.Targets() {
		if t.IsBucketDownload() {
			s.Tell(ask.Warning, fmt.Sprintf("%q is a downloaded bucket, so backups to it will fail.", t.Name),
				advice.Do("Replace it", action.MoveTarget.For(t.Name)))
			ready = startMessage{}
		}
	}
	switch {
	case ready.text != "" && !installation.Service && r.mayPrompt:
		s.Tell(ask.Warning, "This computer has no systemd.",
			advice.Do("Backups happen only while this program runs", service.Command("start")))
	case ready.text != "":
		tellStartMessage(s, ask.Info, ready)
	}

	noteFullDiskAccess(s)
	suggestJoiningVault(s, m)
	failed = errors.Join(failed, gateway.OfferTakeover(ctx, s, m, r.mayPrompt))
	for _, file := range finished.LostCAFiles {
		s.Warn("The ca_file %q is missing, so its target now trusts this computer's certificate authorities.", file)
	}
	for _, name := range plan.LostEndpointKeys {
		s.Tell(ask.Warning, "The backup is missing the secret of the access key "+name+".",
			advice.Do("Give its S3 client a new one", action.AddAccessKey))
	}

	// The recovery sheet comes last, because the user may abort there.
	failed = errors.Join(failed, r.password.PresentNewCard(ctx, s, m))
	if ctx.Err() == nil && newPassword.NewCard() != nil {
		failed = errors.Join(failed, newPassword.PresentNewCard(ctx, s, m))
	}
	return installation, errors.Join(failed, err)
}

// reportRecovery reports the result of a recovery.
func reportRecovery(s *op.Session, restored recoveredFiles, gaps []report.Gap) error {
	what := "Your files are back"
	if restored.folders == 0 {
		what = "Your settings are back"
	}
	partly := what + ", but:"
	wasLostBefore := func(g report.Gap) bool { return g.Kind == report.Deleted || g.Kind == report.Ransomware }
	isDamage := func(g report.Gap) bool { return g.Kind == report.Damage }
	switch {
	case restored.folders == 0:
	case restored.incomplete || slices.ContainsFunc(gaps, wasLostBefore):
		partly = "Not all of your files are back:"
	case slices.ContainsFunc(gaps, isDamage):
		partly = "Some of your files may be missing or old:"
	}
	err := s.ReportOutcome(what+".", partly, gaps)

	// The settings may be old, too.
	if slices.ContainsFunc(gaps, func(g report.Gap) bool { return g.Kind == report.Offline }) {
		s.Suggest(advice.Do("When all disks are connected, also look for folders that are missing here", action.ShowHistory))
	}
	if restored.postponed {
		s.Suggest(advice.Do("To get files back", action.Restore))
	}
	for _, dir := range slices.Sorted(maps.Keys(restored.replaced)) {
		s.Detail("%s contains %s that differed.", config.FolderName(dir), human.Count(restored.replaced[dir], "file"))
	}

	// A browser reads its profile only when it starts, and coffer cannot see all programs that have read a file.
	if len(restored.replaced) > 0 {
		s.Suggest(advice.Say("Restart your browser and other programs " +
			"so that they use your restored settings."))
	}
	return err
}
