package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

func TestMain(m *testing.M) {
	// The tests in test/e2e pay the real cost of passwords and cards.
	testvault.UseCheapHashes()
	testuser.Main(m, "coffer", mainOrFlow)
}

// testUser uses coffer on a machine with a home folder of its own.
type testUser struct {
	*testuser.Machine
	t    *testing.T
	home string
	env  []string // in addition to the usual variables
}

func newTestUser(t *testing.T) *testUser {
	// The tests start thousands of short commands, which need not spend their time collecting garbage.
	m := testuser.New(t, "TMPDIR="+os.TempDir(), testuser.AtNoon, "XDG_RUNTIME_DIR=", "GOGC=800")
	m.Env = append(m.Env, "COFFER_CONFIG="+m.Path(".config/coffer/coffer.toml"))
	return &testUser{m, t, m.Home, nil}
}

func (p *testUser) path(elem ...string) string { return p.Path(elem...) }

func (p *testUser) write(name, text string) { testfiles.Write(p.t, p.Home, name, text) }

func (p *testUser) command(args ...string) *exec.Cmd {
	cmd := p.Command("coffer", args...)
	cmd.Env = append(cmd.Env, p.env...)
	return cmd
}

// run runs coffer without a terminal and returns what it prints.
func (p *testUser) run(status int, args ...string) string {
	p.t.Helper()
	cmd := p.command(args...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != status {
		p.t.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, out)
	}
	return testuser.WithoutTestArtifacts(string(out))
}

// wantTranscript runs coffer and compares what it prints with lines of a transcript.
func (p *testUser) wantTranscript(want string, args ...string) {
	p.t.Helper()
	got := strings.TrimSpace(p.run(exitOK, args...))
	if !testuser.Transcript(want).MatchString(got) {
		p.t.Errorf("coffer %s prints\n%s\nwant\n%s", strings.Join(args, " "), got, want)
	}
}

// startTerminal runs coffer on a terminal.
func (p *testUser) startTerminal(args ...string) *testuser.Terminal {
	p.t.Helper()
	return testuser.StartTerminal(p.t, p.command(args...))
}
