// Package power decides when backups should be deferred because of a low battery or a metered network, and keeps the
// machine awake while they run.
package power

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"coffer/internal/config"
)

const (
	checkEvery = 30 * time.Second // time between two checks of KeepAwake
	timeout    = 5 * time.Second  // for an answer of the system
)

// DeferReason returns why backups over the network should wait, such as "on battery, 12 %", or "".
func DeferReason(ctx context.Context, c config.Power) string {
	if level, ok := onBattery(); ok && level < *c.Battery {
		return fmt.Sprintf("on battery, %d %%", level)
	}
	if *c.Metered && isMetered(ctx) {
		return "metered network"
	}
	return ""
}

// KeepAwake prevents automatic sleep while busy returns true and the machine is plugged in, until ctx is done. The user
// can still suspend the machine.
func KeepAwake(ctx context.Context, busy func() bool) { keepAwake(ctx, busy, inhibitSleep) }

// keepAwake implements [KeepAwake]. The function that prevents sleep is a parameter so that tests can replace it.
func keepAwake(ctx context.Context, busy func() bool, inhibit func(context.Context) (allow func())) {
	var allow func() // lets the machine sleep again; nil: it may sleep
	for {
		select {
		case <-ctx.Done():
			// Release the inhibitor, since the process may keep running, for example with another state directory.
			if allow != nil {
				allow()
			}
			return
		case <-time.After(checkEvery):
		}

		_, battery := onBattery()
		want := busy() && !battery
		switch {
		case want && allow == nil:
			allow = inhibit(ctx)
		case !want && allow != nil:
			allow()
			allow = nil
		}
	}
}

// discharging finds the charge in the output of macOS's "pmset -g batt", if the machine is not plugged in.
var discharging = regexp.MustCompile(`(?s)'Battery Power'.*?InternalBattery.*?(\d+)%`)

// parsePmset extracts the battery charge, in percent, from the output of macOS's "pmset -g batt". ok is false unless
// the machine is running on battery. The function is built on all platforms so that it can be tested on Linux.
func parsePmset(out string) (level int, ok bool) {
	m := discharging.FindStringSubmatch(out)
	if m == nil {
		return 0, false
	}
	level, err := strconv.Atoi(m[1])
	return level, err == nil
}
