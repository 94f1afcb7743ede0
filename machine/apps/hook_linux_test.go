package apps

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/internal/config"
	"coffer/test/testfiles"
)

// fifo creates a named pipe, through which a test meets the processes that a command has left behind.
func fifo(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "fifo")
	testfiles.Must(t, unix.Mkfifo(path, 0o600))
	return path
}

// A server that keeps the output of its hook can still write to it after the hook has ended. TestUnits in test/e2e covers
// systemd.
func TestHookLeavesServerRunning(t *testing.T) {
	t.Setenv("INVOCATION_ID", "")
	state, request, answer := t.TempDir(), fifo(t), fifo(t)
	server := "(read line <" + request + "; exec 3>" + answer + "; echo log && echo log >&2 && echo $line >&3) &"
	testfiles.Must(t, RunHook(t.Context(), state, "", server))

	testfiles.Must(t, os.WriteFile(request, []byte("alive\n"), 0))
	if got, err := os.ReadFile(answer); string(got) != "alive\n" {
		t.Errorf("the server answers %q, %v", got, err)
	}
	if left, err := os.ReadDir(state); err != nil || len(left) > 0 {
		t.Errorf("the hook has left %v: %v", left, err)
	}
}

func TestOtherCommandsLeaveNothingRunning(t *testing.T) {
	defer func(path string) { terminal = path }(terminal)
	terminal = ""
	t.Setenv("INVOCATION_ID", "")
	for name, run := range map[string]func(line string){
		"failed hook": func(line string) {
			err := RunHook(t.Context(), t.TempDir(), "", line+"echo no shop >&2; exit 3")
			if err == nil || err.Error() != "exit status 3: no shop" {
				t.Errorf("the hook reports %v", err)
			}
		},
		"dump": func(line string) {
			_, _, err := TryCommand(t.Context(), config.Folder{Command: []string{"sh", "-c", line + "echo dump"}})
			testfiles.Must(t, err)
		},
	} {
		path := fifo(t)
		server, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
		testfiles.Must(t, err)
		run("exec 3>" + path + "; (sleep 60; echo alive >&3) >/dev/null 2>&1 & ")
		if got, err := io.ReadAll(server); err != nil || len(got) > 0 {
			t.Errorf("%s: the server says %q, %v", name, got, err)
		}
		server.Close()
	}
}

// A full disk must not keep a hook from starting a server again.
func TestHookRunsWithoutLog(t *testing.T) {
	t.Setenv("INVOCATION_ID", "")
	err := RunHook(t.Context(), filepath.Join(t.TempDir(), "missing"), "", "exit 3")
	if err == nil || err.Error() != "exit status 3" {
		t.Errorf("got %v", err)
	}
}
