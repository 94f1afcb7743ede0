package targets

import (
	"context"
	"errors"
	"fmt"

	"coffer/app/op"
	"coffer/backup/report"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
)

// CheckServiceLogins returns a gap for each bucket or server among targets that the service cannot use. If the service is
// not running, it only says which of this shell's variables the service may need.
func CheckServiceLogins(ctx context.Context, s *op.Session, targets ...*machine.Target) (gaps []report.Gap) {
	for _, t := range targets {
		if t.URL == "" {
			continue
		}

		const full = false
		results, err := service.NewClient(t.Machine.Settings.Control).TestTarget(ctx, t.Target, full)
		if errors.Is(err, service.ErrNotRunning) {
			warnOfUntestedLogin(s, t)
		} else if err != nil {
			gaps = append(gaps, op.GapFromError(report.Failed, untestedError(t, err)))
		}

		for _, p := range results {
			if p.Severity == problem.Error {
				gaps = append(gaps, report.Gap{Kind: report.Failed, Text: "The service's test has failed. " + p.Text, Hint: p.Hint})
			}
		}
	}
	return gaps
}

func warnOfUntestedLogin(s *op.Session, t *machine.Target) {
	if variables := service.LoginVariables(t.Target); variables != "" {
		s.Tell(ask.Info, fmt.Sprintf("To reach %q, the service may need this shell's %s.", t.Name, variables),
			advice.Do("Once it runs, test its login", action.ShowFullStatus))
	}
}

func untestedError(t *machine.Target, err error) error {
	return fmt.Errorf("the service has not tested %q: %w", t.Name, err)
}

// CheckInService is like [checkup.Target], but tests a bucket or server with the login of the running service.
func CheckInService(ctx context.Context, t *machine.Target) problem.List {
	if t.URL == "" {
		return checkup.Target(ctx, t)
	}

	const full = true
	results, err := service.NewClient(t.Machine.Settings.Control).TestTarget(ctx, t.Target, full)
	if err != nil {
		results.Fail(checkup.KindTarget, untestedError(t, err), nil)
	}
	return results
}
