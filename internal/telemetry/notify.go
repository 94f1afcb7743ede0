package telemetry

import (
	"context"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"go.uber.org/zap"
)

// Notifier reports the state of the service to systemd (sd_notify(3)). Without systemd, it does
// nothing.
type Notifier struct {
	log *zap.Logger
}

// NewNotifier returns a Notifier that logs its errors to log.
func NewNotifier(log *zap.Logger) *Notifier { return &Notifier{log} }

// Ready reports that the service has started or finished reloading.
func (n *Notifier) Ready() { n.send(daemon.SdNotifyReady) }

// Reloading reports that the configuration is being reloaded. Call Ready afterwards.
func (n *Notifier) Reloading() {
	n.send(daemon.SdNotifyReloading + "\n" + daemon.SdNotifyMonotonicUsec())
}

// Stopping reports that the program is about to end.
func (n *Notifier) Stopping() { n.send(daemon.SdNotifyStopping) }

// Status sets the line that "systemctl status" shows.
func (n *Notifier) Status(line string) { n.send("STATUS=" + line) }

func (n *Notifier) send(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		n.log.Warn("could not report to systemd", zap.Error(err))
	}
}

// Watchdog pings systemd until ctx is done, but only while alive returns nil. Without pings, systemd kills and restarts
// the process. If the unit has no WatchdogSec, Watchdog returns at once.
func (n *Notifier) Watchdog(ctx context.Context, alive func() error) {
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		n.log.Warn("watchdog is off", zap.Error(err))
	}
	if interval <= 0 {
		return
	}

	tick := time.NewTicker(interval / 2)
	defer tick.Stop()
	for {
		if err := alive(); err != nil {
			n.log.Error("not healthy: systemd will restart the service", zap.Error(err))
		} else {
			n.send(daemon.SdNotifyWatchdog)
		}

		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
