//go:build !windows && !darwin

package power

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/godbus/dbus/v5"
	"github.com/godbus/dbus/v5/prop"

	"coffer/internal/config"
	"coffer/test/need"
)

// setSupplies replaces the power supplies of this machine.
func setSupplies(t *testing.T, all map[string]map[string]string) {
	t.Helper()
	dir, before := t.TempDir(), supplies
	supplies = dir
	t.Cleanup(func() { supplies = before })
	for name, files := range all {
		for file, text := range files {
			path := filepath.Join(dir, name, file)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func deferReason(battery int, metered bool) string {
	return DeferReason(context.Background(), config.Power{Battery: &battery, Metered: &metered})
}

func TestBattery(t *testing.T) {
	battery := func(level, status string) map[string]string {
		return map[string]string{"type": "Battery", "capacity": level, "status": status}
	}
	mouse := map[string]string{"type": "Battery", "capacity": "3", "status": "Discharging", "scope": "Device"}
	off, on := map[string]string{"type": "Mains", "online": "0"}, map[string]string{"type": "Mains", "online": "1"}
	for _, tt := range []struct {
		name string
		all  map[string]map[string]string
		want string
	}{
		{"server", nil, ""},
		{"plugged in", map[string]map[string]string{"AC": on, "BAT0": battery("5", "Charging")}, ""},
		{"enough", map[string]map[string]string{"AC": off, "BAT0": battery("20", "Discharging")}, ""},
		{"low", map[string]map[string]string{"AC": off, "BAT0": battery("19", "Discharging")}, "on battery, 19 %"},
		{"two", map[string]map[string]string{"AC": off, "BAT0": battery("4", "Discharging"), "BAT1": battery("20", "Unknown")}, "on battery, 12 %"},
		{"a mouse", map[string]map[string]string{"AC": on, "hid": mouse}, ""},
		{"a mouse at a server", map[string]map[string]string{"hid": mouse}, ""},
		{"no adapter is known", map[string]map[string]string{"BAT0": battery("9", "Discharging")}, "on battery, 9 %"},
		{"nonsense", map[string]map[string]string{"BAT0": battery("much", "Discharging")}, ""},
	} {
		setSupplies(t, tt.all)
		if got := deferReason(20, false); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
	setSupplies(t, map[string]map[string]string{"BAT0": battery("9", "Discharging")})
	if got := deferReason(0, false); got != "" {
		t.Errorf("never was asked for, got %q", got)
	}
	if got := deferReason(101, false); got != "on battery, 9 %" {
		t.Errorf("got %q", got)
	}
}

// TestMetered asks a NetworkManager of our own over a real bus.
func TestMetered(t *testing.T) {
	need.Programs(t, "dbus-daemon")
	cmd := exec.Command("dbus-daemon", "--session", "--nofork", "--nopidfile", "--print-address")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	address, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	setSupplies(t, nil)
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", strings.TrimSpace(address))
	metering := true
	if got := deferReason(0, metering); got != "" {
		t.Errorf("without NetworkManager: %q", got)
	}
	conn, err := dbus.ConnectSystemBus()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	metered := &prop.Prop{Value: uint32(0), Writable: true, Emit: prop.EmitFalse}
	props, err := prop.Export(conn, "/org/freedesktop/NetworkManager", prop.Map{"org.freedesktop.NetworkManager": {"Metered": metered}})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := conn.RequestName("org.freedesktop.NetworkManager", 0); err != nil || r != dbus.RequestNameReplyPrimaryOwner {
		t.Fatal(r, err)
	}
	for state, want := range []string{"", "metered network", "", "metered network", ""} { // unknown, yes, no, guessed yes, guessed no
		props.SetMust("org.freedesktop.NetworkManager", "Metered", uint32(state))
		if got := deferReason(0, metering); got != want {
			t.Errorf("%d: got %q, want %q", state, got, want)
		}
	}
	props.SetMust("org.freedesktop.NetworkManager", "Metered", uint32(1))
	metering = false
	if got := deferReason(0, metering); got != "" {
		t.Errorf("not asked for, got %q", got)
	}
}

func TestPmset(t *testing.T) {
	const battery = "\n -InternalBattery-0 (id=4653155)\t12%; discharging; 0:41 remaining present: true\n"
	for source, want := range map[string]int{"'Battery Power'" + battery: 12, "'AC Power'" + battery: 0, "'AC Power'\n": 0} {
		if level, ok := parsePmset("Now drawing from " + source); level != want || ok != (want > 0) {
			t.Errorf("%s: %d, %v", source, level, ok)
		}
	}
}

func TestKeepAwakeAllowsSleepAtEnd(t *testing.T) {
	setSupplies(t, nil)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*checkEvery/2)
		defer cancel()

		allowed := false
		inhibit := func(context.Context) func() { return func() { allowed = true } }
		keepAwake(ctx, func() bool { return true }, inhibit)
		if !allowed {
			t.Error("the machine stays awake")
		}
	})
}
