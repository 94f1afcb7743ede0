package app

import (
	"cmp"
	"context"
	"errors"
	"os"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/machine"
	"coffer/service"
)

// Welcome asks whether the user wants to set up, recover or just browse, and runs that flow. If the machine is
// already set up, it only starts the service, so that the web UI can show any failure and offer to retry.
//
// If the user only wants to browse, Welcome passes the read-only session to browse, which must see to [EndVisit].
func (a *App) Welcome(ctx context.Context, browse func(*machine.Machine) error) error {
	if a.IsSetUp() {
		a.working("Starting coffer")
		if _, err := a.LinksOfService(ctx); err != nil {
			return err
		}
		return ask.ErrLeave
	}

	if a.BelongsToOthers() != nil {
		a.tell(ask.Aside, "The administrator has set coffer up for this whole computer.",
			advice.Do("To see those backups", action.OpenWebUI.AsRoot()))
	}
	return ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		wish, err := a.askWish(ctx)
		switch {
		case err != nil:
			return err
		case a.IsSetUp():
			// The machine was set up from a terminal in the meantime.
			return ask.ErrLeave
		case wish == "setup":
			return a.setupAndLeave(ctx)
		case wish == "recover":
			_, err = a.Recover(ctx, new(RecoverOptions))
			return err
		}

		m, err := a.LookOnly(ctx)
		if err != nil {
			return err
		}
		return cmp.Or(browse(m), ask.ErrLeave)
	}})
}

// setupAndLeave runs the setup, and then sends the user to the overview, which shows the progress of the first backup.
func (a *App) setupAndLeave(ctx context.Context) error {
	a.leaving = true
	defer func() { a.leaving = false }()

	result, err := a.Setup(ctx, new(SetupOptions))
	if result == nil || err != nil {
		// The setup has failed, or has become a recovery with a result of its own.
		return err
	}
	return ask.ErrLeave
}

func (a *App) askWish(ctx context.Context) (string, error) {
	return a.pick(ctx, "Welcome to coffer", "coffer keeps a copy of your files that only you can read.",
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
func (a *App) IsSetUp() bool {
	_, err := os.Lstat(a.ConfigFile)
	return !errors.Is(err, os.ErrNotExist)
}

// LinksOfService returns login links for the service's web UI, first starting the service if it is not running or is
// older than this executable.
func (a *App) LinksOfService(ctx context.Context) (service.Links, error) {
	m, err := a.Open()
	if err != nil {
		return service.Links{}, err
	}

	client := service.NewClient(m.Settings.Control)
	if !service.Outdated() {
		links, err := client.Links(ctx)
		if !errors.Is(err, service.ErrNotRunning) {
			return links, err
		}
	}

	// Without systemd, the next request explains how to start the service.
	err = a.StartService(ctx, m)
	if err != nil && !errors.Is(err, service.ErrOnlyAtLogin) && !errors.Is(err, service.ErrNoSystemd) {
		return service.Links{}, err
	}
	return client.Links(ctx)
}
