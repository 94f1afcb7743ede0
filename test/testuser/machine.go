// Package testuser is the harness for tests and benchmarks that run programs as a user would:
//
//	m := testuser.New(t)                 // a home folder and a clean environment
//	m.Write("docs/letter", "Dear Anna,")
//	m.Types("coffer", "setup").Answers("All my files", "1")
//	service := m.Start("cofferd")        // stopped when the test ends
//	service.Until("the backup", func() bool { return m.Succeeds("coffer", "history") })
//
// coffer's programs are built on first use. All functions fail the test on error.
package testuser

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
)

// Machine is the home folder and environment in which a test runs programs.
type Machine struct {
	T       testing.TB
	Home    string
	Env     []string // the whole environment; the last value of a name counts
	Wrapper []string // a command that runs all commands, such as nsenter
	PID     string   // of a process in its namespaces, if it has its own
}

// AtNoon is an environment entry for programs that must print "today". It selects a time zone in which the tests
// started at about noon, so that they cannot run past midnight.
var AtNoon = fmt.Sprintf("TZ=Etc/GMT%+d", time.Now().UTC().Hour()-12)

// New returns a machine with an empty home folder and its configuration at ~/coffer.toml. env adds environment
// variables.
func New(t testing.TB, env ...string) *Machine {
	if counterDir != "" {
		env = append([]string{"GOCOVERDIR=" + counterDir}, env...)
	}

	home := t.TempDir()
	return &Machine{T: t, Home: home, Env: append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + home, "LANG=C.UTF-8", "TERM=xterm", "NO_COLOR=1", isProgram + "=1",
		"XDG_RUNTIME_DIR=" + filepath.Join(home, "run"), "COFFER_CONFIG=" + filepath.Join(home, "coffer.toml"),
		"COFFER_NO_SYSTEMD=1",      // the systemd of the real machine is not for tests
		"GORACE=atexit_sleep_ms=1", // by default, the race detector waits for a second at the end
	}, env...)}
}

// Network is like New, but the machine has its own network namespace, without any interface that is up.
func Network(t testing.TB) *Machine {
	need.Mounts(t)
	need.Programs(t, "ip")
	m := New(t)
	holder := m.Start("unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity")
	holder.WaitUntil("a network namespace", func() bool { return holder.Log() == "ready\n" })
	m.PID = fmt.Sprint(holder.Cmd.Process.Pid)
	m.Wrapper = []string{"nsenter", "--target", m.PID, "--net"}
	return m
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Path returns the path of a file in the home folder.
func (m *Machine) Path(elem ...string) string { return filepath.Join(m.Home, filepath.Join(elem...)) }

// Write writes a file in the home folder, and creates the folders above it.
func (m *Machine) Write(name, text string) {
	m.T.Helper()
	must(m.T, os.MkdirAll(filepath.Dir(m.Path(name)), 0o755))
	must(m.T, os.WriteFile(m.Path(name), []byte(text), 0o600))
}

// Read returns the content of a file in the home folder.
func (m *Machine) Read(name string) string {
	m.T.Helper()
	text, err := os.ReadFile(m.Path(name))
	must(m.T, err)
	return string(text)
}

// Append appends text to a file in the home folder.
func (m *Machine) Append(name, text string) {
	m.T.Helper()
	m.Write(name, m.Read(name)+text)
}

// Command returns a command that runs in the home folder.
func (m *Machine) Command(name string, args ...string) *exec.Cmd {
	m.T.Helper()
	if m.Wrapper != nil {
		name, args = m.Wrapper[0], slices.Concat(m.Wrapper[1:], []string{name}, args)
	} else if strings.HasPrefix(name, "coffer") {
		name = Program(m.T, name)
	}
	cmd := exec.Command(name, args...)
	cmd.Env, cmd.Dir = slices.Clone(m.Env), m.Home
	return cmd
}

// Pipe runs a program that reads input. It returns the output and the exit status.
func (m *Machine) Pipe(input, name string, args ...string) (stdout, stderr string, status int) {
	m.T.Helper()
	var out, errOut strings.Builder
	cmd := m.Command(name, args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stdout = &out
	cmd.Stderr = &errOut
	if err := cmd.Run(); cmd.ProcessState == nil {
		m.T.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

// Run is Pipe without input.
func (m *Machine) Run(name string, args ...string) (stdout, stderr string, status int) {
	m.T.Helper()
	return m.Pipe("", name, args...)
}

// Succeeds reports whether a program ends with exit status 0.
func (m *Machine) Succeeds(name string, args ...string) bool {
	_, _, status := m.Run(name, args...)
	return status == 0
}

// Must runs a program that must succeed, and returns its standard output.
func (m *Machine) Must(name string, args ...string) string {
	m.T.Helper()
	out, errOut, status := m.Run(name, args...)
	if status != 0 {
		m.T.Fatalf("%s %s: exit status %d\n%s%s", name, strings.Join(args, " "), status, out, errOut)
	}
	return out
}

// Sh is Must for a bash script. The first command that fails ends the script.
func (m *Machine) Sh(script string) string {
	m.T.Helper()
	return m.Must("bash", "-euo", "pipefail", "-c", script)
}

// WaitForOutput reruns a command until it exits with status and its output contains want, a pattern as in [Transcript].
func (m *Machine) WaitForOutput(status int, want, name string, args ...string) {
	m.T.Helper()
	Retry(m.T, name+" "+strings.Join(args, " "), func() error {
		if out, errOut, got := m.Run(name, args...); got != status || !Contains(out+errOut, want) {
			return fmt.Errorf("it ends with %d and prints\n%s%s\nwant %d and\n%s", got, out, errOut, status, want)
		}
		return nil
	})
}

// Start runs a program in the background.
func (m *Machine) Start(name string, args ...string) *Process {
	m.T.Helper()
	return StartProcess(m.T, m.Command(name, args...))
}

// StartTerminal runs a program on a terminal.
func (m *Machine) StartTerminal(name string, args ...string) *Terminal {
	m.T.Helper()
	return StartTerminal(m.T, m.Command(name, args...))
}

// SetUp runs "coffer setup" without questions, for the folder "src". The paper key is in the file "key".
func (m *Machine) SetUp(target string) {
	m.T.Helper()
	must(m.T, os.MkdirAll(m.Path("src"), 0o755))
	if filepath.IsAbs(target) {
		must(m.T, os.MkdirAll(target, 0o700))
	}
	m.Must("coffer", "setup", "--yes", "--folder", m.Path("src"), "--target", target, "--paper-key", m.Path("key"))
}
