// Package clitest tests a package through coffer's commands. The test binary doubles as coffer, so that the commands
// count towards the package's coverage:
//
//	func TestMain(m *testing.M) { Main(m) }
//
//	func TestRestoreLetter(t *testing.T) {
//		p := NewSetUpUser(t)
//		p.SaveLetter("dear")
//		p.Write("letter", "spoiled")
//		p.Coffer(cli.ExitOK, "restore", p.Path("letter"))
//		p.WantFile("letter", "dear")
//	}
//
// clitest imports the whole program, so only external tests (package x_test) can use it. All functions fail the test on
// error.
package clitest

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fmt"

	"coffer/app"
	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// Main implements TestMain for the packages that use [User].
func Main(m *testing.M) {
	// The tests in test/e2e pay the real cost of passwords and cards.
	testvault.UseCheapHashes()
	testuser.Main(m, "coffer", mainOrFlow)
}

// User uses coffer on a machine with a home folder of its own.
type User struct {
	*testuser.Machine
	T        *testing.T
	ExtraEnv []string // in addition to the usual variables
}

// NewUser returns a user with an empty home folder, who has not set coffer up.
func NewUser(t *testing.T) *User {
	// The tests start thousands of short commands, which need not spend their time collecting garbage.
	m := testuser.New(t, "TMPDIR="+os.TempDir(), testuser.AtNoon, "XDG_RUNTIME_DIR=", "GOGC=800")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path(".config/coffer/coffer.toml"))
	m.Env = append(m.Env, "DOCKER_HOST=unix://"+m.Path("no-docker")) // the status looks for Compose projects
	return &User{Machine: m, T: t}
}

// Write writes a file in the home folder that everyone may read, and creates the folders above it.
func (u *User) Write(name, text string) { testfiles.Write(u.T, u.Home, name, text) }

// Cmd returns a command that runs coffer in the user's environment.
func (u *User) Cmd(args ...string) *exec.Cmd {
	cmd := u.Command("coffer", args...)
	cmd.Env = append(cmd.Env, u.ExtraEnv...)
	return cmd
}

// Coffer runs coffer without a terminal and returns what it prints.
func (u *User) Coffer(status int, args ...string) string {
	u.T.Helper()
	cmd := u.Cmd(args...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != status {
		u.T.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, out)
	}
	return testuser.WithoutTestArtifacts(string(out))
}

// Terminal runs coffer on a terminal.
func (u *User) Terminal(args ...string) *testuser.Terminal {
	u.T.Helper()
	return testuser.StartTerminal(u.T, u.Cmd(args...))
}

// Check stops the test if err is not nil.
func (u *User) Check(err error) {
	u.T.Helper()
	if err != nil {
		u.T.Fatal(err)
	}
}

// StartService runs the service until the test ends.
func (u *User) StartService() {
	u.T.Helper()
	testuser.StartProcess(u.T, u.Cmd("service")).WaitUntil("the service answers", func() bool {
		out, _ := u.Cmd("status").Output()
		return len(out) > 0 && !bytes.Contains(out, []byte("is not running"))
	})
}

// Open opens the machine of u in this process.
func (u *User) Open() *machine.Machine {
	u.T.Helper()
	for _, name := range []string{"XDG_STATE_HOME", "XDG_CACHE_HOME"} {
		u.T.Setenv(name, "")
	}
	u.T.Setenv("HOME", u.Home)
	m, err := machine.Open(u.Path(".config/coffer/coffer.toml"), machine.Options{})
	if err != nil {
		u.T.Fatal(err)
	}
	return m
}

// LockMaintenance takes the maintenance lock of m until the test ends.
func LockMaintenance(t *testing.T, m *machine.Machine) *machine.MaintenanceLock {
	t.Helper()
	lock, err := m.TryLockMaintenance("a test")
	testfiles.Must(t, err)
	t.Cleanup(lock.Release)
	return lock
}

// WithSystemd lets the person's commands find a systemd whose systemctl runs a shell script.
func (u *User) WithSystemd(systemctl string) *User {
	u.T.Helper()
	need.Mounts(u.T)
	dir := u.T.TempDir()
	testfiles.Must(u.T, os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\n"+systemctl+"\n"), 0o700))
	u.ExtraEnv = append(u.ExtraEnv, "PATH="+dir+":"+os.Getenv("PATH"))
	u.Env = append(u.Env, "COFFER_NO_SYSTEMD=")

	const script = `mount -t tmpfs none /run && mkdir -p /run/systemd/system && shift && exec "$0" "$@"`
	u.Wrapper = []string{"unshare", "--mount", "sh", "-c", script, testuser.Program(u.T, "coffer")}
	return u
}

// ForSubtest returns the same person for a subtest.
func (u *User) ForSubtest(t *testing.T) *User {
	return &User{Machine: u.Machine, T: t, ExtraEnv: u.ExtraEnv}
}

// Ring returns the state of the user's keys.
func (u *User) Ring() keyring.State { return keyring.At(u.Path(".local/state/coffer")).State() }

// Settings reads the settings file.
func (u *User) Settings() *config.Settings {
	u.T.Helper()
	settings, err := config.Load(u.Path(".config/coffer/coffer.toml"))
	testfiles.Must(u.T, err)
	return settings
}

// Problems returns the list of problems that "coffer status" shows.
func (u *User) Problems() problem.List {
	u.T.Helper()
	s, err := app.ReadStatus(u.T.Context(), u.Open(), false)
	testfiles.Must(u.T, err)
	return s.Problems
}

// HasKind reports whether all contains a problem of this kind.
func HasKind(all problem.List, kind problem.Kind) bool {
	return slices.ContainsFunc(all, func(p problem.Problem) bool { return p.Kind == kind })
}

// Status is the part of "coffer status --json" that tests read.
type Status struct {
	OK       bool           `json:"ok"`
	Text     string         `json:"text"`
	Problems problem.List   `json:"problems"`
	Service  *daemon.Status `json:"service"`
}

// WrongTries tests the person's password, and says how many wrong tries the vault had counted before.
func (u *User) WrongTries(password string) string {
	u.T.Helper()
	v := keyring.Vault(u.Path(".local/state/coffer"), u.Ring().Own...)
	r, err := v.Check(u.T.Context())
	testfiles.Must(u.T, err)
	testfiles.Must(u.T, v.VerifyPassword(u.T.Context(), password))
	return fmt.Sprint("\nwrong tries: ", r.Password.Guesses)
}
