package service

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/serve"
	"coffer/internal/telemetry"
)

// tellStatus updates the line in "systemctl status".
func tellStatus(ctx context.Context, d *daemon.Daemon, events <-chan daemon.Event, notify *telemetry.Notifier) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case e := <-events:
			if e.Kind != daemon.Progress {
				notify.Status(d.Status().String())
			}
		}
	}
}

// serveMetrics serves metrics on a local port, if one is configured.
func serveMetrics(ctx context.Context, c *config.User, p *ports, reg *prometheus.Registry, log *zap.Logger) error {
	if c.Metrics.Listen == "" {
		return nil
	}
	l := p.open(ctx, "metrics", on(c.Metrics.Listen))
	if l == nil {
		return nil
	}
	log.Info("metrics", zap.Stringer("listen", l[0].Addr()))
	return serve.Server{Handler: telemetry.Handler(reg), Drain: time.Second}.Run(ctx, l[0])
}
