package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/internal/testuser"
)

// TestMain lets the tests start this binary as coffer. So coffer has the same build flags as the tests, such as -race.
func TestMain(m *testing.M) {
	if os.Getenv("COFFER_TEST_IS_PROGRAM") != "" {
		main()
	}
	os.Exit(m.Run())
}

// person uses coffer on a computer with a home folder of its own.
type person struct {
	t    *testing.T
	home string
	env  []string // in addition to the usual variables
}

func newPerson(t *testing.T) *person {
	t.Helper()
	return &person{t: t, home: t.TempDir()}
}

func (p *person) path(elem ...string) string {
	return filepath.Join(append([]string{p.home}, elem...)...)
}

// write makes a file in the home folder.
func (p *person) write(name, text string) {
	p.t.Helper()
	if err := os.MkdirAll(filepath.Dir(p.path(name)), 0o755); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(p.path(name), []byte(text), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

// noonZone is a time zone in which the tests began about noon, so that they do not run past midnight.
var noonZone = fmt.Sprintf("Etc/GMT%+d", time.Now().UTC().Hour()-12)

func (p *person) command(args ...string) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		p.t.Fatal(err)
	}
	cmd := exec.Command(self, args...)
	cmd.Dir = p.home
	cmd.Env = []string{"COFFER_TEST_IS_PROGRAM=1", "COFFER_CONFIG=" + p.path(".config/coffer/coffer.toml"), "HOME=" + p.home, "TMPDIR=" + os.TempDir(), "PATH=" + os.Getenv("PATH"), "TERM=xterm", "NO_COLOR=1", "TZ=" + noonZone, "GORACE=atexit_sleep_ms=1"}
	cmd.Env = append(cmd.Env, p.env...)
	return cmd
}

// run runs coffer without a terminal and returns what it prints.
func (p *person) run(status int, args ...string) string {
	p.t.Helper()
	cmd := p.command(args...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != status {
		p.t.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, out)
	}
	return testuser.Ordinary(string(out))
}

// sees runs coffer and compares what it prints with lines of a transcript.
func (p *person) sees(want string, args ...string) {
	p.t.Helper()
	got := strings.TrimSpace(p.run(exitOK, args...))
	if !testuser.Transcript(want).MatchString(got) {
		p.t.Errorf("coffer %s prints\n%s\nwant\n%s", strings.Join(args, " "), got, want)
	}
}

// types runs coffer on a terminal.
func (p *person) types(args ...string) *testuser.Terminal {
	p.t.Helper()
	return testuser.Start(p.t, p.command(args...))
}
