package machine

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// A command of another user does not get the access keys in the environment of this process.
func TestCommandOfOtherUser(t *testing.T) {
	t.Setenv("INVOCATION_ID", "") // without systemd, as in a container
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	cmd, err := prepare(t.Context(), "nobody", []string{"true"})
	if err != nil {
		t.Fatal(err)
	}
	if slices.Contains(cmd.Environ(), "AWS_SECRET_ACCESS_KEY=secret") {
		t.Error("the command gets the secret key")
	}
}

// systemd must not replace the variables of a command, because those of a dump belong to its container.
func TestCommandWithVariables(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("/bin/echo", dir+"/systemd-run"); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	t.Setenv("INVOCATION_ID", "1")
	if got, err := output(t.Context(), "", nil, "sh", "-c", "${A} $B"); err != nil || !strings.HasSuffix(got, "-- sh -c $${A} $$B") {
		t.Errorf("got %q, %v", got, err)
	}
}
