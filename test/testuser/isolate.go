package testuser

import (
	"bytes"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"coffer/test/need"
)

// DropPrivileges is a command for [Isolate] that takes away root's right to read and write every file.
var DropPrivileges = []string{"setpriv", "--bounding-set", "-dac_override,-dac_read_search"}

// Isolate reruns the test in a subprocess with its own namespaces, where it can mount file systems privately. command,
// if given, wraps the subprocess. Isolate returns true in the subprocess; in the parent, it waits for the subprocess
// and returns false.
func Isolate(t testing.TB, command ...string) (inside bool) {
	t.Helper()
	if os.Getenv(need.OuterUser) != "" {
		return true
	}
	need.Namespaces(t)
	must(t, statSources()) // the test cache does not see what the second process reads

	args := slices.Concat([]string{"-rm"}, command, []string{os.Args[0], "-test.v", "-test.run=^" + t.Name() + "$"})
	if need.Short(t) {
		args = append(args, "-test.short")
	}
	if counterDir != "" {
		args = append(args, "-test.gocoverdir="+counterDir)
	}
	cmd := exec.Command("unshare", args...)
	cmd.Env = append(os.Environ(), need.OuterUser+"="+strconv.Itoa(os.Geteuid()))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	} else if bytes.Contains(out, []byte("--- SKIP: ")) {
		need.Skipped(t, out)
	}
	return false
}
