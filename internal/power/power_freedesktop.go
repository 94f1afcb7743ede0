//go:build !windows && !darwin

package power

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/godbus/dbus/v5"
)

// supplies is the folder with the kernel's power supplies. Tests replace it.
var supplies = "/sys/class/power_supply"

// onBattery returns the charge in percent. ok is false if there is no battery, or if the machine is
// plugged in.
func onBattery() (level int, ok bool) {
	entries, err := os.ReadDir(supplies)
	if err != nil {
		return 0, false
	}

	// A laptop may have several batteries. The result is their average.
	var sum, batteries int
	discharging := false
	for _, e := range entries {
		read := func(name string) string {
			b, err := os.ReadFile(filepath.Join(supplies, e.Name(), name))
			if err != nil {
				return ""
			}
			return strings.TrimSpace(string(b))
		}

		switch read("type") {
		case "Battery":
			level, err := strconv.Atoi(read("capacity"))

			// The scope "Device" marks a battery that does not power the machine, as in a mouse.
			if err != nil || read("scope") == "Device" {
				continue
			}
			sum += level
			batteries++
			discharging = discharging || read("status") == "Discharging"
		case "Mains", "USB", "Wireless":
			if read("online") == "1" {
				return 0, false
			}
		}
	}

	if batteries == 0 || !discharging {
		return 0, false
	}
	return sum / batteries, true
}

// Values of NetworkManager's NMMetered that mean "metered".
const (
	meteredYes     uint32 = 1
	meteredGuessed uint32 = 3
)

// isMetered asks NetworkManager, without starting it, whether the connection is metered. It returns false if there is
// no reply, as on many servers.
func isMetered(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return false
	}
	defer conn.Close()

	var v dbus.Variant
	err = conn.Object("org.freedesktop.NetworkManager", "/org/freedesktop/NetworkManager").CallWithContext(ctx,
		"org.freedesktop.DBus.Properties.Get", dbus.FlagNoAutoStart, "org.freedesktop.NetworkManager", "Metered").Store(&v)
	return err == nil && (v.Value() == meteredYes || v.Value() == meteredGuessed)
}

// inhibitSleep holds a logind inhibitor lock until allow is called. It returns nil if logind is unavailable.
func inhibitSleep(ctx context.Context) (allow func()) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return nil
	}
	defer conn.Close()

	login := conn.Object("org.freedesktop.login1", "/org/freedesktop/login1")

	// Without a session, only "idle" is allowed.
	for _, what := range []string{"sleep:idle", "idle"} {
		var fd dbus.UnixFD
		err = login.CallWithContext(ctx, "org.freedesktop.login1.Manager.Inhibit", 0,
			what, "coffer", "A backup is running", "block").Store(&fd)
		if err == nil {
			lock := os.NewFile(uintptr(fd), "inhibitor")
			return func() { _ = lock.Close() }
		}
	}
	return nil
}
