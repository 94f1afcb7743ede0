package web

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/app"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/daemon/service"
	"coffer/internal/config"
	"coffer/machine"
)

// ForService creates the web UI of a running service. It is a [service.NewWebUI].
func ForService(ctx context.Context, api service.API, port int) service.WebUI {
	m := api.Machine()
	return New(Config{
		API:   api,
		Port:  port,
		Stop:  ctx.Done(),
		Log:   m.Log.Named("web"),
		Flows: app.Offers(m.File),
		User:  os.Geteuid(),
	})
}

// ServeReadOnly serves a web UI that can only browse and restore backups; see [machine.ReadOnlySession]. It needs no background
// service. It listens on a free port, passes the login links to show, and runs until ctx is done.
//
// If idleLimit is positive, it returns nil after that long without a click, restore or download.
func ServeReadOnly(ctx context.Context, m *machine.Machine, idleLimit time.Duration, show func(service.LoginLinks) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	create := func(port int) service.WebUI {
		c := Config{API: ReadOnlyAPI(m), Port: port, Stop: ctx.Done(), Log: m.Log}
		if idleLimit > 0 {
			c.IdleLimit = idleLimit
			c.OnIdle = stop
		}
		return New(c)
	}
	return service.ServeWebUI(ctx, m.Log, create, show)
}

// ServeWizard serves the web UI for setup and recovery, and passes its login links to show. It returns when the user
// moves on to the service's web UI or, if they chose "Only look at my backups", when that read-only session ends. It
// returns an error if ctx is done or the user is idle for [IdleLimit].
func ServeWizard(ctx context.Context, s *op.Session, login targets.Login, show func(service.LoginLinks) error) error {
	readOnly := &readOnlyServer{ctx: ctx}
	welcome := func(ctx context.Context, s *op.Session) error {
		return install.Welcome(ctx, s, login, readOnly.start)
	}
	c := StandaloneConfig{
		Log:       zap.NewNop(),
		Flow:      op.Flow(s.ConfigFile, welcome),
		FollowUps: app.Offers(s.ConfigFile),
		Leave: func(ctx context.Context) (string, error) {
			if links := readOnly.links.Load(); links != nil {
				return links.Secret, nil
			}
			links, err := install.ServiceLoginLinks(ctx, s)
			return links.Secret, op.WithRemedy(err)
		},
	}

	err := service.ServeSetup(ctx, service.Setup{
		StateDir: config.DefaultStateDir(),
		Show:     show,
		NewWebUI: func(ctx context.Context, port int) service.SetupWebUI {
			c.Port = port
			return NewStandalone(ctx, c)
		},
	})

	// The setup socket is closed by now, so the desktop icon cannot show these backups to the machine's next user.
	return errors.Join(err, readOnly.serving.Wait())
}

// readOnlyServer serves the web UI for a read-only session until ctx is done, and so outlives the flow that starts it.
type readOnlyServer struct {
	ctx     context.Context
	serving errgroup.Group
	links   atomic.Pointer[service.LoginLinks] // nil until the web UI is served
}

// start serves the read-only session m in the background, and returns once the server is up. The session ends when the
// server stops.
func (s *readOnlyServer) start(m *machine.Machine) error {
	started := make(chan error, 1)
	show := func(links service.LoginLinks) error {
		s.links.Store(&links)
		started <- nil
		return nil
	}
	s.serving.Go(func() error {
		err := errors.Join(ServeReadOnly(s.ctx, m, IdleLimit, show), install.EndReadOnly(m))

		// Errors go to start until the server is up, and to ServeWizard after that.
		if s.links.Load() != nil {
			return err
		}
		started <- err
		return nil
	})
	return <-started
}
