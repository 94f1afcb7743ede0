package apps

import (
	"slices"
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

// The error of a command line does not repeat the line, which may contain a password.
func TestErrorHidesLine(t *testing.T) {
	t.Setenv("INVOCATION_ID", "")
	err := RunHook(t.Context(), t.TempDir(), "", "echo canary && exit 3")
	if err == nil || err.Error() != "exit status 3" {
		t.Errorf("got %v", err)
	}
}
