package apptest

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/app"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/snapshot"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/machine"
	"coffer/test/testfiles"
)

// bareSystem has neither systemd nor disks, so that no test starts a service, or finds the disk of another test.
type bareSystem struct{}

var (
	_ service.Env = bareSystem{}
	_ disk.Env    = bareSystem{}
)

func (bareSystem) Listen(string) (net.Listener, error) { return nil, errors.ErrUnsupported }

func (bareSystem) Dial(ctx context.Context, socket string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", socket)
}

func (bareSystem) Logger() *zap.Logger                      { return zap.NewNop() }
func (bareSystem) SettingsInterval() time.Duration          { return time.Hour }
func (bareSystem) Disks() []disk.Disk                       { return nil }
func (bareSystem) Shares() []disk.Share                     { return nil }
func (bareSystem) WatchDisks(ctx context.Context, _ func()) { <-ctx.Done() }

// Machine is a home folder. The process has only one at a time, so a new computer replaces the previous one.
type Machine struct {
	T    *testing.T
	Home string
	File string // the settings file
}

// NewMachine returns a machine that is not set up.
func NewMachine(t *testing.T) *Machine {
	env.Set(bareSystem{})
	t.Cleanup(func() { env.Set(nil) })

	home := t.TempDir()
	m := &Machine{T: t, Home: home, File: filepath.Join(home, ".config", "coffer", "coffer.toml")}
	for _, name := range []string{"XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR", "SUDO_USER"} {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", home)
	t.Setenv("COFFER_CONFIG", m.File)
	return m
}

// Run runs an operation as the web UI does, and returns its result. The test fails unless its error is want.
func (m *Machine) Run(want error, answers Answers, do func(context.Context, *op.Session) error) ask.Result {
	m.T.Helper()
	return m.runFlow(want, answers, op.Flow(m.File, do))
}

// Press is like [Machine.Run], but runs the flow behind the web UI's button for an action.
func (m *Machine) Press(want error, answers Answers, a action.Action) ask.Result {
	m.T.Helper()
	return m.runFlow(want, answers, m.Offer(a))
}

// Offer returns the flow behind the web UI's button for an action.
func (m *Machine) Offer(a action.Action) ask.Flow {
	m.T.Helper()
	for _, offer := range app.Offers(m.File) {
		if offer.Performs(a) {
			return offer.Flow
		}
	}
	m.T.Fatalf("there is no button for %q", a)
	return nil
}

func (m *Machine) runFlow(want error, answers Answers, flow ask.Flow) ask.Result {
	m.T.Helper()
	p := &User{T: m.T, Answers: answers}
	result, err := ask.Run(m.T.Context(), flow, p)
	if !errors.Is(err, want) {
		m.T.Fatalf("got %v, want %v, after\n%s", err, want, p.Transcript())
	}
	return result
}

// Open reads the settings and the key.
func (m *Machine) Open() *machine.Machine {
	m.T.Helper()
	opened, err := machine.Open(m.File, machine.Options{})
	testfiles.Must(m.T, err)
	return opened
}

// Unattended returns a session that asks nothing.
func (m *Machine) Unattended() *op.Session {
	return &op.Session{ConfigFile: m.File, Frontend: &User{T: m.T}}
}

// SaveLetter writes a letter, and backs it up.
func (m *Machine) SaveLetter(text string) {
	m.T.Helper()
	testfiles.Write(m.T, m.Home, "docs/letter", text)
	_, err := sources.Backup(m.T.Context(), m.Unattended(), m.Open(), nil, daemon.BackupRequest{})
	testfiles.Must(m.T, err)
}

// CheckLetter checks the text of the letter.
func (m *Machine) CheckLetter(text string) {
	m.T.Helper()
	if got, err := os.ReadFile(filepath.Join(m.Home, "docs", "letter")); err != nil || string(got) != text {
		m.T.Errorf("the letter contains %q, want %q: %v", got, text, err)
	}
}

// Doc returns the path of a file in the folder "docs".
func (m *Machine) Doc(name string) string { return filepath.Join(m.Home, "docs", name) }

// Write writes a file in the folder "docs".
func (m *Machine) Write(name, text string) { testfiles.Write(m.T, m.Doc(""), name, text) }

// Remove deletes a file or folder in the folder "docs".
func (m *Machine) Remove(name string) { testfiles.Must(m.T, os.RemoveAll(m.Doc(name))) }

// BackUp makes a backup, and returns the newest snapshot.
func (m *Machine) BackUp() *snapshot.Snapshot {
	m.T.Helper()
	_, err := sources.Backup(m.T.Context(), m.Unattended(), m.Open(), nil, daemon.BackupRequest{})
	testfiles.Must(m.T, err)
	all := m.Snapshots()
	return all[len(all)-1]
}

// Repository returns the first repository on the first target.
func (m *Machine) Repository() *machine.Repository {
	m.T.Helper()
	repos, err := m.Open().Targets()[0].Repositories().All(m.T.Context())
	testfiles.Must(m.T, err)
	return repos[0]
}

// Snapshots returns the snapshots in [Machine.Repository], oldest first.
func (m *Machine) Snapshots() []*snapshot.Snapshot {
	m.T.Helper()
	all, err := m.Repository().Snapshots(m.T.Context())
	testfiles.Must(m.T, err)
	return all
}

// RunUnattended runs an operation without a terminal, and returns its messages.
func (m *Machine) RunUnattended(do func(context.Context, *op.Session, *machine.Machine) error) (string, error) {
	p := &User{T: m.T}
	err := do(m.T.Context(), &op.Session{ConfigFile: m.File, Frontend: p}, m.Open())
	return p.Transcript(), err
}

// RandomBytes returns n random bytes, which depend only on the seed. No file format starts with the first one.
func RandomBytes(seed, n int) string {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data)
	data[0] = 0xfe
	return string(data)
}

// WantText checks that got contains each of the texts.
func WantText(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("got\n%s\nwant %q", got, text)
		}
	}
}
