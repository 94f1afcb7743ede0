package testuser

import (
	"os"
	"os/exec"
	"testing"
)

// NotRoot is a command for [Alone] that takes away root's right to read and write every file.
var NotRoot = []string{"setpriv", "--bounding-set", "-dac_override,-dac_read_search"}

// Alone runs the test again in its own namespaces, where it may mount file systems that no other process sees. command
// runs the second process. Alone returns true in the second process. In the first process, it waits for the second one
// and returns false.
func Alone(t testing.TB, command ...string) (inside bool) {
	t.Helper()
	const env = "COFFER_TEST_ALONE"
	if os.Getenv(env) != "" {
		return true
	}
	cmd := exec.Command("unshare", append(append([]string{"-rm"}, command...), os.Args[0], "-test.run=^"+t.Name()+"$")...)
	cmd.Env = append(os.Environ(), env+"=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}
