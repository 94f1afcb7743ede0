// Package clitest tests a package through coffer's commands. The test binary doubles as coffer, so that the commands
// count towards the package's coverage:
//
//	func TestMain(m *testing.M) { clitest.Main(m) }
//
//	func TestRestoreLetter(t *testing.T) {
//		p := clitest.NewSetUpUser(t)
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
	return &User{Machine: m, T: t}
}

// Write writes a file in the home folder that everyone may read, and creates the folders above it.
func (p *User) Write(name, text string) { testfiles.Write(p.T, p.Home, name, text) }

// Cmd returns a command that runs coffer in the user's environment.
func (p *User) Cmd(args ...string) *exec.Cmd {
	cmd := p.Command("coffer", args...)
	cmd.Env = append(cmd.Env, p.ExtraEnv...)
	return cmd
}

// Coffer runs coffer without a terminal and returns what it prints.
func (p *User) Coffer(status int, args ...string) string {
	p.T.Helper()
	cmd := p.Cmd(args...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != status {
		p.T.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, out)
	}
	return testuser.WithoutTestArtifacts(string(out))
}

// Terminal runs coffer on a terminal.
func (p *User) Terminal(args ...string) *testuser.Terminal {
	p.T.Helper()
	return testuser.StartTerminal(p.T, p.Cmd(args...))
}

// Check stops the test if err is not nil.
func (p *User) Check(err error) {
	p.T.Helper()
	if err != nil {
		p.T.Fatal(err)
	}
}

// StartService runs the service until the test ends.
func (p *User) StartService() {
	p.T.Helper()
	testuser.StartProcess(p.T, p.Cmd("service")).WaitUntil("the service answers", func() bool {
		out, _ := p.Cmd("status").Output()
		return len(out) > 0 && !bytes.Contains(out, []byte("is not running"))
	})
}

// Open opens the machine of p in this process.
func (p *User) Open() *machine.Machine {
	p.T.Helper()
	for _, name := range []string{"XDG_STATE_HOME", "XDG_CACHE_HOME"} {
		p.T.Setenv(name, "")
	}
	p.T.Setenv("HOME", p.Home)
	m, err := machine.Open(p.Path(".config/coffer/coffer.toml"), machine.Options{})
	if err != nil {
		p.T.Fatal(err)
	}
	return m
}

// WithSystemd lets the person's commands find a systemd whose systemctl runs a shell script.
func (p *User) WithSystemd(systemctl string) *User {
	p.T.Helper()
	need.Mounts(p.T)
	dir := p.T.TempDir()
	testfiles.Must(p.T, os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\n"+systemctl+"\n"), 0o700))
	p.ExtraEnv = append(p.ExtraEnv, "PATH="+dir+":"+os.Getenv("PATH"))
	p.Env = append(p.Env, "COFFER_NO_SYSTEMD=")

	const script = `mount -t tmpfs none /run && mkdir -p /run/systemd/system && shift && exec "$0" "$@"`
	p.Wrapper = []string{"unshare", "--mount", "sh", "-c", script, testuser.Program(p.T, "coffer")}
	return p
}

// ForSubtest returns the same person for a subtest.
func (p *User) ForSubtest(t *testing.T) *User {
	return &User{Machine: p.Machine, T: t, ExtraEnv: p.ExtraEnv}
}

// Ring returns the state of the user's keys.
func (p *User) Ring() keyring.State { return keyring.At(p.Path(".local/state/coffer")).State() }

// Settings reads the settings file.
func (p *User) Settings() *config.Settings {
	p.T.Helper()
	settings, err := config.Load(p.Path(".config/coffer/coffer.toml"))
	testfiles.Must(p.T, err)
	return settings
}

// Problems returns the list of problems that "coffer status" shows.
func (p *User) Problems() problem.List {
	p.T.Helper()
	s, err := app.ReadStatus(p.T.Context(), p.Open(), false)
	testfiles.Must(p.T, err)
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
