package install

import (
	"cmp"
	"context"
	"errors"
	"os"

	"coffer/app/getkey"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/machine"
)

// Welcome asks whether the user wants to set up, recover or just browse, and runs that flow. If the machine is
// already set up, it only starts the service, so that the web UI can show any failure and offer to retry.
//
// If the user only wants to browse, Welcome passes the read-only session to browse, which must see to [EndReadOnly].
func Welcome(ctx context.Context, s *op.Session, login targets.Login, browse func(*machine.Machine) error) error {
	if IsSetUp(s) {
		s.ShowStatus("Starting coffer")
		if _, err := ServiceLoginLinks(ctx, s); err != nil {
			return err
		}
		return ask.ErrRedirect
	}

	if s.CheckAccount() != nil {
		s.Tell(ask.Commentary, "The administrator has set coffer up for this whole computer.",
			advice.Do("To see those backups", action.OpenWebUI.AsRoot()))
	}
	// Back may lead here from any flow, after which the same password must not cost another try.
	vaults := make(getkey.Recoveries)
	return ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		task, err := askTask(ctx, s)
		switch {
		case err != nil:
			return err
		case IsSetUp(s):
			// The machine was set up from a terminal in the meantime.
			return ask.ErrRedirect
		case task == "setup":
			return newSetup(SetupOptions{Login: login}, vaults).runThenShowOverview(ctx, s)
		case task == "recover":
			_, err = newRecovery(s, RecoverOptions{Login: login}, vaults).run(ctx, s)
			return err
		}

		m, err := newRecovery(s, RecoverOptions{Login: login}, vaults).browse(ctx, s)
		if err != nil {
			return err
		}
		return cmp.Or(browse(m), ask.ErrRedirect)
	}})
}

// runThenShowOverview runs the setup, and then sends the user to the overview, which shows the progress of the first backup.
func (r *setupRun) runThenShowOverview(ctx context.Context, s *op.Session) error {
	r.password.NoSuggestions = true

	result, err := r.run(ctx, s)
	if result == nil || err != nil {
		// The setup has failed, or has become a recovery with a result of its own.
		return err
	}
	return ask.ErrRedirect
}

func askTask(ctx context.Context, s *op.Session) (string, error) {
	return s.Pick(ctx, "Welcome to coffer", "coffer keeps a copy of your files that only you can read.",
		ask.Choice{
			Value: "setup", Name: "Back up this computer", Icon: "shield", Suggested: true,
			Detail: "You need a USB disk or online storage, and a printer or a pen.",
		},
		ask.Choice{
			Value: "recover", Name: "Get my files back", Icon: "restore",
			Detail: "From the backups of a computer that is lost, broken or replaced.",
		},
		ask.Choice{Value: "look", Name: "Only look at my backups", Icon: "search", Rare: true})
}

// IsSetUp reports whether a configuration file exists, even an invalid or unreadable one.
func IsSetUp(s *op.Session) bool {
	_, err := os.Lstat(s.ConfigFile)
	return !errors.Is(err, os.ErrNotExist)
}

// ServiceLoginLinks returns login links for the service's web UI, first starting the service if it is not running or is
// older than this executable.
func ServiceLoginLinks(ctx context.Context, s *op.Session) (service.LoginLinks, error) {
	m, err := s.Open()
	if err != nil {
		return service.LoginLinks{}, err
	}

	client := service.NewClient(m.Settings.Control)
	if !service.Outdated() {
		links, err := client.LoginLinks(ctx)
		if !errors.Is(err, service.ErrNotRunning) {
			return links, err
		}
	}

	// Without systemd, the next request explains how to start the service.
	err = StartService(ctx, s, m)
	if err != nil && !errors.Is(err, service.ErrOnlyAtLogin) && !errors.Is(err, service.ErrNoSystemd) {
		return service.LoginLinks{}, err
	}
	return client.LoginLinks(ctx)
}
