package service

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/internal/config"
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

// serveMetrics serves metrics and health on a local port, if one is configured.
func serveMetrics(ctx context.Context, c *config.User, p *ports, reg *prometheus.Registry, health *telemetry.Health, log *zap.Logger) error {
	if c.Metrics.Listen == "" {
		return nil
	}
	s, err := telemetry.NewServer(telemetry.ServerConfig{Listen: c.Metrics.Listen, Registry: reg, Health: health, Log: log})
	if err != nil {
		return &exitError{err, exitConfig, ""}
	}
	if l := p.open(ctx, "metrics", on(c.Metrics.Listen)); l != nil {
		return s.Serve(ctx, l[0])
	}
	return nil
}
