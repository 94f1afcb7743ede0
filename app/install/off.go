package install

import (
	"context"
	"errors"
	"fmt"

	"coffer/app/op"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/machine/sheet"
)

// Off stops the service and removes the key from this machine. Unless yes is set, the user must confirm by typing the
// machine's name.
func Off(ctx context.Context, s *op.Session, m *machine.Machine, yes bool) error {
	// The newest paper key may not open all backups yet.
	s.TellProblems(append(checkup.Keys(m), sheet.Problems(m)...))
	hasGateway := m.Settings.S3.Listen != ""
	if hasGateway {
		s.Warn("This also stops the S3 gateway, so its clients can no longer read or store objects.")
	}

	if !yes {
		if !s.Interactive {
			return op.Usagef("missing --yes")
		}
		const prompt = "Only your paper key or password opens the backups after this. Type %q to continue"
		typed, err := s.AskField(ctx, "", ask.Field{Label: fmt.Sprintf(prompt, m.Settings.Host)})
		if err != nil {
			return err
		}
		if typed != m.Settings.Host {
			return errors.New("nothing was changed")
		}
	}

	if err := TurnOff(ctx, m, func() error { return service.Stop(ctx, m.Settings) }); err != nil {
		return err
	}

	s.Done("coffer is off. Your backups are still here:")
	for _, t := range m.Targets() {
		s.Detail("%s  %s", t.Name, t.Address())
	}
	if hasGateway {
		s.Suggest(advice.Do(fmt.Sprintf("The S3 gateway's objects and access keys stay at %q. To serve them again", m.Settings.S3.Target),
			action.Recover))
	}
	return nil
}

// TurnOff keeps the service from starting again, calls endWork, and then removes the key from m. Once endWork has
// returned, the service must have stopped or be idle, because running work would write its state again. Nothing changes
// if the first step fails, since a service without a key would fail at every login.
func TurnOff(ctx context.Context, m *machine.Machine, endWork func() error) error {
	if err := service.Disable(ctx); err != nil {
		return fmt.Errorf("coffer is still on, because its automatic start could not be turned off: %w", err)
	}
	if err := endWork(); err != nil {
		return err
	}
	return m.TurnOff()
}
