package service

import (
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/test/need"
	"coffer/test/testuser"
)

// appliedElsewhere explains the settings whose effect TestEachSettingApplies does not watch.
var appliedElsewhere = map[string]string{
	"folder": "Daemon.replace compares all fields; see TestReload",
	"target": "Machine.With opens each target again; see TestAddedTarget",
	"limit":  "Machine.With sets the limits",
	"keep":   "Daemon.Use replaces the tasks",
	"power":  "read at each use",
	"vault":  "read at each use",
	"heirs":  "read at each use",
}

// reloadSettings saves the settings, and returns why the service refuses them.
func (p *process) reloadSettings() string {
	p.m.t.Helper()
	p.m.writeConfig()
	now, err := p.ReloadSettings(p.m.t.Context())
	must(p.m.t, err)
	return now.Error
}

func isListening(address string) bool {
	c, err := net.Dial("tcp", address)
	return err == nil && c.Close() == nil
}

// Each setting changes the same process. A new setting needs a step here, unless it is in a table that applies as a
// whole.
func TestEachSettingApplies(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	c := m.config
	c.Metrics.Listen = ""
	c.Log.Level = "error"
	m.writeConfig()
	m.Write("docs/file", "x")
	p := m.start()
	p.waitForBackup(time.Time{})

	var watched []string
	applies := func(setting string, ok func(daemon.Status) bool) {
		t.Helper()
		watched = append(watched, setting)
		if mistake := p.reloadSettings(); mistake != "" {
			t.Fatal(setting, ": ", mistake)
		}
		p.Client = NewClient(c.Control)
		p.waitForStatus(setting, ok)
	}

	c.Log.Level = "info"
	applies("log.level", func(daemon.Status) bool { return strings.Contains(p.program.Log(), "reloaded") })
	ports := map[string]*string{"metrics.listen": &c.Metrics.Listen, "web.listen": &c.Web.Listen, "s3": &c.S3.Listen}
	for setting, address := range ports {
		for range 2 {
			old := *address
			*address = testuser.FreeAddress(t)
			applies(setting, func(daemon.Status) bool {
				return isListening(*address) && (old == *address || !isListening(old))
			})
		}
	}
	p.signIn("docs")

	c.Host = "renamed"
	applies("host", func(st daemon.Status) bool { return st.Host == c.Host })
	c.CacheDir = m.Path("new cache")
	applies("cache_dir", func(daemon.Status) bool {
		m.Append("docs/file", "x")
		_, err := p.Backup(t.Context(), daemon.BackupRequest{}, nil)
		return err == nil && disk.Exists(c.CacheDir)
	})
	c.Schedule = []string{"03:00"}
	applies("schedule", func(st daemon.Status) bool { return st.Targets[0].Backups[0].Reason == daemon.ReasonSchedule })
	must(t, c.Maintenance.Check.UnmarshalText([]byte("never")))
	applies("maintenance", func(st daemon.Status) bool { return len(st.Targets[0].Tasks) == 2 })
	c.Notify.Webhook.URLFile = m.Path("url")
	applies("notify", func(st daemon.Status) bool { return slices.Contains(st.NotifyChannels, "webhook") })

	c.Control = m.Path("new.sock")
	applies("control", func(daemon.Status) bool { return !disk.Exists(m.Path("control.sock")) && isListening(c.S3.Listen) })
	c.StateDir = m.Path("new state")
	must(t, os.Symlink("state", c.StateDir))
	before := time.Now()
	applies("state_dir", func(st daemon.Status) bool { return st.Started.After(before) })
	p.stop()

	var check func(prefix string, table reflect.Type)
	check = func(prefix string, table reflect.Type) {
		for field := range table.Fields() {
			name, _, _ := strings.Cut(prefix+field.Tag.Get("toml"), ",")
			switch {
			case name == "-", slices.Contains(watched, name), appliedElsewhere[name] != "":
			case field.Type.Kind() == reflect.Struct:
				check(name+".", field.Type)
			default:
				t.Errorf("no test shows that %s applies without a restart", name)
			}
		}
	}
	check("", reflect.TypeFor[config.Settings]())
}

// A state folder without the key or the lock, or an impossible socket, does not stop the service.
func TestWrongPathsAreRefused(t *testing.T) {
	m := newTestMachine(t)
	p := m.start()
	started := p.waitForBackup(time.Time{}).Started
	for setting, path := range map[string]*string{"state_dir": &m.config.StateDir, "control": &m.config.Control} {
		old := *path
		*path = t.TempDir()
		if got := p.reloadSettings(); !strings.HasPrefix(got, setting) {
			t.Errorf("%s: %q", setting, got)
		}
		*path = old
	}

	m.config.StateDir = m.Path("copy")
	ring, err := keyring.Load(m.Path("state"))
	must(t, err)
	must(t, keyring.At(m.config.StateDir).Init(ring.Profile(), m.key))
	m.mkdir("copy/" + lockName)
	if got := p.reloadSettings(); !strings.Contains(got, lockName) {
		t.Errorf("without the lock: %q", got)
	}
	p.waitForStatus("the same service", func(st daemon.Status) bool { return st.Started.Equal(started) })
	p.stop()
}

// A new socket needs a new start of all parts, which a target without its access key must not prevent.
func TestRelocationWithoutAccessKey(t *testing.T) {
	m := newTestMachine(t)
	p := m.start()
	started := p.waitForBackup(time.Time{}).Started

	m.config.Control = m.Path("new.sock")
	m.config.Targets = append(m.config.Targets, config.Target{
		Name:          "bucket",
		URL:           "http://127.0.0.1:1/backups",
		AccessKeyFile: m.Path("missing"),
		SecretKeyFile: m.Path("s3.secret"),
	})
	if got := p.reloadSettings(); got != "" {
		t.Fatalf("the error is %q", got)
	}
	p.Client = NewClient(m.config.Control)
	p.waitForStatus("the new start", func(st daemon.Status) bool { return st.Started.After(started) })
	p.stop()
}

// Without its socket, the service would count as stopped, and yet could not be started.
func TestDeletedSocketIsOpenedAgain(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	p := m.start()
	started := p.waitForBackup(time.Time{}).Started

	must(t, os.Remove(m.config.Control))
	p.waitForStatus("the new start", func(st daemon.Status) bool { return st.Started.After(started) })
	p.stop()
}

// A service whose socket and lock have been deleted gives way to one that has started since.
func TestReplacedServiceEnds(t *testing.T) {
	need.Slow(t)
	m := newTestMachine(t)
	old := m.start()
	started := old.waitForBackup(time.Time{}).Started

	pid := strconv.Itoa(old.program.Cmd.Process.Pid)
	m.Sh("kill -STOP " + pid)
	must(t, os.Remove(m.config.Control))
	must(t, os.Remove(filepath.Join(m.config.StateDir, lockName)))
	next := m.start()
	started = next.waitForStatus("the second service", func(st daemon.Status) bool { return st.Started.After(started) }).Started

	m.Sh("kill -CONT " + pid)
	old.program.Wait()
	next.waitForStatus("the same service", func(st daemon.Status) bool { return st.Started.Equal(started) })
	next.stop()
}

// systemd is not told that the parts stop for a relocation, so it expects pings while they finish their work.
func TestRelocationPingsWatchdog(t *testing.T) {
	m := newTestMachine(t)
	systemd, err := net.ListenPacket("unixgram", m.Path("notify"))
	must(t, err)
	defer systemd.Close()
	var pings atomic.Int64
	go func() {
		message := make([]byte, 4096)
		for {
			n, _, err := systemd.ReadFrom(message)
			if err != nil {
				return
			}
			if string(message[:n]) == "WATCHDOG=1" {
				pings.Add(1)
			}
		}
	}()

	// The command after the backup keeps the daemon from stopping while the file "busy" exists.
	m.Env = append(m.Env, "NOTIFY_SOCKET="+m.Path("notify"), "WATCHDOG_USEC=20000")
	m.config.Folders[0].After = "mv ~/once ~/busy; while [ -e ~/busy ]; do sleep 0.1; done"
	m.config.S3.Listen = testuser.FreeAddress(t)
	m.writeConfig()
	m.Write("once", "")
	p := m.start()
	p.program.WaitUntil("the command", func() bool { return disk.Exists(m.Path("busy")) && isListening(m.config.S3.Listen) })

	m.config.Control = m.Path("new.sock")
	if mistake := p.reloadSettings(); mistake != "" {
		t.Fatal(mistake)
	}
	p.program.WaitUntil("the parts stop", func() bool { return !isListening(m.config.S3.Listen) })
	before := pings.Load()
	p.program.WaitUntil("more pings", func() bool { return pings.Load() > before+20 })

	must(t, os.Remove(m.Path("busy")))
	p.Client = NewClient(m.config.Control)
	p.waitForStatus("the new socket", func(daemon.Status) bool { return true })
	p.stop()
}
