// Package power reports when backups should wait: on a low battery, or on a metered network. It also
// keeps the machine awake during backups.
package power

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"
)

// Config configures a Watcher. With the zero value, nothing waits.
type Config struct {
	Battery int  // percentage below which backups wait on battery; 0: never, 101: always on battery
	Metered bool // wait on metered networks
}

const (
	look    = 30 * time.Second // time between two checks
	timeout = 5 * time.Second  // for an answer of the system
)

// Watcher checks battery and network regularly.
type Watcher struct {
	log *zap.Logger

	mu   sync.Mutex
	c    Config
	hold string
}

// New returns a Watcher that has checked once.
func New(c Config, log *zap.Logger) *Watcher {
	w := &Watcher{log: log}
	w.Reload(c)
	return w
}

// Hold returns the reason to wait, such as "on battery, 12 %", or "".
func (w *Watcher) Hold() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hold
}

// Reload replaces the configuration and checks again.
func (w *Watcher) Reload(c Config) {
	w.mu.Lock()
	w.c = c
	w.mu.Unlock()
	w.look(context.Background())
}

// Run checks until ctx is done. While busy returns true and the machine is plugged in, Run prevents automatic sleep.
// The user can still suspend the machine.
func (w *Watcher) Run(ctx context.Context, busy func() bool) error {
	tick := time.NewTicker(look)
	defer tick.Stop()
	var allow func() // lets the machine sleep again; nil: it may sleep
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		w.look(ctx)
		_, battery := onBattery()
		switch want := busy() && !battery; {
		case want && allow == nil:
			var err error
			if allow, err = inhibitSleep(ctx); err != nil {
				w.log.Debug("the machine may sleep during a backup", zap.Error(err)) // servers often have no logind
			}
		case !want && allow != nil:
			allow()
			allow = nil
		}
	}
}

func (w *Watcher) look(ctx context.Context) {
	w.mu.Lock()
	c := w.c
	w.mu.Unlock()
	hold := ""
	if level, ok := onBattery(); ok && level < c.Battery {
		hold = fmt.Sprintf("on battery, %d %%", level)
	} else if c.Metered {
		metered, err := isMetered(ctx)
		if err != nil {
			w.log.Debug("it is unknown whether the network is metered: backups continue", zap.Error(err)) // servers often have no NetworkManager
		}
		if metered {
			hold = "metered network"
		}
	}
	w.mu.Lock()
	w.hold = hold
	w.mu.Unlock()
}

// discharging finds the charge in the output of macOS's "pmset -g batt", if the machine is not plugged in.
var discharging = regexp.MustCompile(`(?s)'Battery Power'.*?InternalBattery.*?(\d+)%`)

// parsePmset is onBattery for the output of pmset. It is in this file so that tests on Linux can call it.
func parsePmset(out string) (level int, ok bool) {
	m := discharging.FindStringSubmatch(out)
	if m == nil {
		return 0, false
	}
	level, err := strconv.Atoi(m[1])
	return level, err == nil
}
