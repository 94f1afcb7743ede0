package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/internal/testfiles"
	"coffer/internal/testvault"
)

// pipe runs a command that reads a line from standard input, and returns all of its output.
func (c *computer) pipe(status int, line string, args ...string) string {
	c.t.Helper()
	c.coffer(exitOK, "--version") // sets the environment
	in, err := os.Open(c.write("input", line+"\n"))
	testfiles.Must(c.t, err)
	defer in.Close()

	var out bytes.Buffer
	if got := run(args, &app{in: in, out: &out, err: &out}); got != status {
		c.t.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, &out)
	}
	return out.String()
}

// A thief reads Anna's first line for Ben, and uses it with a server. He gets no vote, because he has another code.
func TestConfirmFriend(t *testing.T) {
	v := testvault.New(t, 0)
	says := func(out, want string) {
		t.Helper()
		if !strings.Contains(out, want) {
			t.Fatalf("got:\n%swant %q", out, want)
		}
	}
	person := func() *computer {
		c := newComputer(t)
		c.coffer(exitOK, "setup", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
		return c
	}
	anna := person()
	anna.pipe(exitOK, v.NewServer().Line().String(), "friends", "join")
	useLine := func(c *computer, name string) (screen, code string) {
		var line invited
		testfiles.Must(t, json.Unmarshal([]byte(anna.coffer(exitOK, "friends", "invite", name, "--json")), &line))
		c.pipe(exitOK, line.Line, "friends", "join")
		screen = c.pipe(exitOK, v.NewServer().Line().String(), "friends", "join")
		var shown friendsShown
		testfiles.Must(t, json.Unmarshal([]byte(c.coffer(exitOK, "friends", "--json")), &shown))
		return screen, shown.Code
	}

	screen, cleo := useLine(person(), "Cleo")
	says(screen, "○ Your server is ready. Call ")
	says(screen, ", and read out this code: "+cleo+". It takes part when ")
	useLine(person(), "Ben")
	says(anna.coffer(exitOK, "friends"), "! Ben has a server.\n  Call Ben, and ask for the code: coffer friends confirm Ben")
	says(anna.pipe(exitOK, cleo, "friends", "confirm", "cleo"), "✓ You have voted for Cleo.")

	says(anna.pipe(exitUsage, "yes", "friends", "confirm", "Ben"), "It has 16 characters.")
	says(anna.pipe(exitFailed, cleo, "friends", "confirm", "Dora"), `You have not invited "Dora".`)
	refusal := anna.pipe(exitWrongKey, cleo, "friends", "confirm", "Ben")
	says(refusal, "✗ This code does not fit. If you typed it correctly, somebody else has used your line.")
	says(refusal, "Remove Ben, and invite Ben again.")

	countFriends := func() int { return strings.Count(anna.coffer(exitOK, "friends", "--json"), `"answers"`) }
	if n := countFriends(); n != 1 {
		t.Fatalf("the vault has %d friends", n)
	}

	anna.coffer(exitOK, "friends", "remove", "Ben")
	_, ben := useLine(person(), "Ben")
	anna.pipe(exitOK, ben, "friends", "confirm", "Ben")
	if n := countFriends(); n != 3 {
		t.Errorf("the vault has %d friends", n)
	}
}
