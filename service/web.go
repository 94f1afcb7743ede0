package service

import (
	"cmp"
	"context"
	"net"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/daemon"
	"coffer/daemon/web"
	"coffer/internal/serve"
)

const (
	webDrain = 5 * time.Second  // time for running downloads when the service stops
	webOpens = 10 * time.Second // time to open a port, which may be in use
)

const pageName = "local page"

// webPage serves the local page.
type webPage struct {
	repo  *repository
	ports *ports
	log   *zap.Logger
	links chan func() string // passes a function that makes a link to login
}

// login returns a link that logs the user in.
func (p *webPage) login(ctx context.Context) (string, error) {
	if err := p.ports.check(pageName); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, webOpens)
	defer cancel()
	select {
	case link := <-p.links:
		return link(), nil
	case <-ctx.Done():
		return "", cmp.Or(p.ports.check(pageName), ctx.Err())
	}
}

// run serves the page until ctx is done. Without a port in the settings, it chooses a free port when the user first
// asks for a link.
func (p *webPage) run(ctx context.Context, d *daemon.Daemon) error {
	var page *web.Web
	ready := make(chan struct{}) // closed when page is set
	link := func() string { <-ready; return page.NewLoginURL() }
	address := p.repo.machine().Settings.Web.Listen
	if address == "" {
		select {
		case p.links <- link:
			address = "127.0.0.1:0"
		case <-ctx.Done():
			return nil
		}
	}
	all := p.ports.open(ctx, pageName, onLoopback(address))
	if all == nil {
		return nil
	}
	page = web.New(web.Config{Service: d, Port: all[0].Addr().(*net.TCPAddr).Port, Stop: ctx.Done(), Log: p.log,
		Machine: p.repo.machine, History: (&backups{repo: p.repo, d: d}).open})
	close(ready)
	servers, ctx := errgroup.WithContext(ctx) // if one server fails, both end
	for _, l := range all {
		p.log.Info("local page", zap.Stringer("listen", l.Addr()))
		servers.Go(func() error { return serve.Server{Handler: page, Drain: webDrain}.Run(ctx, l) })
	}
	for {
		select {
		case p.links <- link:
		case <-ctx.Done():
			return servers.Wait()
		}
	}
}
