package main

import (
	"context"
	"errors"
	"os"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/service"
)

// serveWizard serves the page that offers the setup and the recovery, and calls show with its links. It returns when
// the user has left for the page of the service. After "Only look at my backups", the user leaves for the page of that
// visit instead, and serveWizard waits until the visit ends.
func (a *app) serveWizard(ctx context.Context, show func(service.Links) error) error {
	visit := &visitPage{ctx: ctx}
	err := service.ServeSetup(ctx, service.SetupPage{
		StateDir: config.UsualStateDir(),
		Flow:     flowOf(a.configFile, func(a *app, ctx context.Context) error { return a.firstFlow(ctx, visit) }),
		Show:     show,
		Leave: func(ctx context.Context) (service.Links, error) {
			if links := visit.links.Load(); links != nil {
				return *links, nil
			}
			links, err := a.linksOfService(ctx)
			return links, withRemedy(err)
		},
	})

	// The setup's socket is closed now. So the icon does not show these backups to the next person at this computer.
	return errors.Join(err, visit.serving.Wait())
}

// firstFlow asks what the user wants, and does it. If the machine is set up, it only starts the service, so that the
// page shows why this fails, and "Begin again" tries again.
func (a *app) firstFlow(ctx context.Context, visit *visitPage) error {
	if a.isSetUp() {
		a.working("Starting coffer")
		if _, err := a.linksOfService(ctx); err != nil {
			return err
		}
		return ask.ErrLeave
	}

	if a.belongsToOthers() != nil {
		a.note("! The administrator has set coffer up for this whole computer. To see those backups: sudo coffer web")
	}
	return ask.Steps(ctx, ask.Step{Run: func(ctx context.Context) error {
		wish, err := a.askWish(ctx)
		switch {
		case err != nil:
			return err
		case a.isSetUp():
			// The user has used a terminal meanwhile.
			return ask.ErrLeave
		case wish == "setup":
			return a.setup(ctx, new(setupFlags))
		case wish == "recover":
			return a.recover(ctx, new(recoverFlags))
		default:
			return visit.begin(ctx, a)
		}
	}})
}

func (a *app) askWish(ctx context.Context) (string, error) {
	return a.pick(ctx, "Welcome to coffer", "coffer keeps a copy of your files that only you can read.",
		ask.Choice{
			Value: "setup", Name: "Back up this computer", Icon: "shield",
			Detail: "You need a USB disk or online storage, and a printer or a pen.",
		},
		ask.Choice{
			Value: "recover", Name: "Get my files back", Icon: "restore",
			Detail: "From the backups of a computer that is lost, broken or replaced.",
		},
		ask.Choice{Value: "look", Name: "Only look at my backups", Icon: "search", Rare: true})
}

// isSetUp reports whether there are settings. They may be wrong or unreadable.
func (a *app) isSetUp() bool {
	_, err := os.Lstat(a.configFile)
	return !errors.Is(err, os.ErrNotExist)
}

// visitPage is the page that follows "Only look at my backups". It lives longer than the flow that begins it.
type visitPage struct {
	ctx     context.Context
	serving errgroup.Group
	links   atomic.Pointer[service.Links] // nil until the page is served
}

// begin asks for the backups, and serves their page in a goroutine that outlives the flow and ends the visit. It waits
// until the page is served, and then returns [ask.ErrLeave], which sends the browser there.
func (v *visitPage) begin(ctx context.Context, a *app) error {
	m, err := a.lookOnly(ctx)
	if err != nil {
		return err
	}

	served := make(chan struct{})
	failed := make(chan error, 1)
	show := func(links service.Links) error {
		v.links.Store(&links)
		close(served)
		return nil
	}
	v.serving.Go(func() error {
		err := service.ServeVisit(v.ctx, m, service.IdleLimit, show)
		err = errors.Join(err, endVisit(m))

		// Once the page is served, begin has returned, and serveWizard receives the error. Before that, begin receives
		// it.
		if v.links.Load() != nil {
			return err
		}
		failed <- err
		return nil
	})

	select {
	case <-served:
		return ask.ErrLeave
	case err := <-failed:
		return err
	}
}
