package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app"
	"coffer/app/cli"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/test/testfiles"
	"coffer/test/testvault"
)

// Password is the password of all test users.
const Password = "correct-horse-and-a-stapler"

// InProcessUser is a test user with a home folder, whose commands run in the test's process.
type InProcessUser struct {
	T    *testing.T
	Home string
	Env  map[string]string
}

// NewInProcessUser returns a user with an empty home folder.
func NewInProcessUser(t *testing.T) *InProcessUser {
	return &InProcessUser{t, t.TempDir(), nil}
}

// Coffer runs a command and returns its standard output.
func (c *InProcessUser) Coffer(status int, args ...string) string {
	c.T.Helper()
	for name, value := range map[string]string{
		"HOME": c.Home, "XDG_CONFIG_HOME": "", "XDG_STATE_HOME": "", "XDG_CACHE_HOME": "", "XDG_RUNTIME_DIR": "", "COFFER_CONFIG": filepath.Join(c.Home, ".config/coffer/coffer.toml"),
		"AWS_ACCESS_KEY_ID": c.Env["AWS_ACCESS_KEY_ID"], "AWS_SECRET_ACCESS_KEY": c.Env["AWS_SECRET_ACCESS_KEY"], "AWS_CA_BUNDLE": "",
	} {
		c.T.Setenv(name, value)
	}
	in, err := os.Open(os.DevNull)
	if err != nil {
		c.T.Fatal(err)
	}
	defer in.Close()
	var out, errors bytes.Buffer
	if got := runInProcess(args, cli.Options{Stdin: in, Stdout: &out, Stderr: &errors}); got != status {
		c.T.Fatalf("coffer %s: exit status %d, want %d\n%s%s", strings.Join(args, " "), got, status, &out, &errors)
	}
	return out.String()
}

// runInProcess runs a command in the test's process. With a card and no place, coffer opens each disk of the machine. The
// disk of another package's test would be a gap, so such a command sees no disks.
func runInProcess(args []string, o cli.Options) int {
	if slices.Contains(args, "--card") && !slices.Contains(args, "--target") {
		env.Set(noDisks{})
		defer env.Set(nil)
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	return cli.Run(ctx, args, o)
}

// noDisks implements [disk.Env].
type noDisks struct{}

var _ disk.Env = noDisks{}

func (noDisks) Disks() []disk.Disk { return nil }

func (noDisks) Shares() []disk.Share { return nil }

func (noDisks) WatchDisks(ctx context.Context, _ func()) { <-ctx.Done() }

// Write writes a file in the home folder, and returns its path.
func (c *InProcessUser) Write(name, text string) string {
	c.T.Helper()
	path := filepath.Join(c.Home, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		c.T.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.T.Fatal(err)
	}
	return path
}

// SetUp backs up one file behind a password, and returns the card.
func (c *InProcessUser) SetUp(v *testvault.Vault, target string) (card string) {
	c.T.Helper()
	c.Write("Recipes/cake.md", "butter")
	out := c.Coffer(cli.ExitOK, "setup", "--json", "--target", target, "--paper-key", filepath.Join(c.T.TempDir(), "key"),
		"--vault", c.Write("invitation", v.Invite()), "--password-file", c.Write("password", Password))
	var answer app.Installation
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		c.T.Fatal(err)
	}
	c.Coffer(cli.ExitOK, "backup")
	return answer.Card
}

// WantTestFile checks the file that [InProcessUser.SetUp] has backed up.
func (c *InProcessUser) WantTestFile() {
	c.T.Helper()
	if b, err := os.ReadFile(filepath.Join(c.Home, "Recipes/cake.md")); err != nil || string(b) != "butter" {
		c.T.Errorf("after recover: %q, %v", b, err)
	}
}

// Pipe runs a command that reads a line from standard input, and returns all of its output.
func (c *InProcessUser) Pipe(status int, line string, args ...string) string {
	c.T.Helper()
	c.Coffer(cli.ExitOK, "--version") // sets the environment
	in, err := os.Open(c.Write("input", line+"\n"))
	testfiles.Must(c.T, err)
	defer in.Close()

	var out bytes.Buffer
	if got := runInProcess(args, cli.Options{Stdin: in, Stdout: &out, Stderr: &out}); got != status {
		c.T.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, &out)
	}
	return out.String()
}

// MustRecover recovers with a card and the usual password, and checks the kinds of the gaps.
func (c *InProcessUser) MustRecover(card string, gaps []string, flags ...string) app.RecoverResult {
	c.T.Helper()
	status := cli.ExitOK
	if len(gaps) > 0 {
		status = cli.ExitIncomplete
	}
	args := []string{"recover", "--json", "--card", c.Write("card", card), "--password-file", c.Write("password", Password)}
	out := c.Coffer(status, append(args, flags...)...)

	var answer app.RecoverResult
	testfiles.Must(c.T, json.Unmarshal([]byte(out), &answer))
	var kinds []string
	for _, g := range answer.Gaps {
		kinds = append(kinds, string(g.Kind))
	}
	if answer.OK != (status == cli.ExitOK) || !slices.Equal(kinds, gaps) {
		c.T.Errorf("want the gaps %q, got %s", gaps, out)
	}
	return answer
}

// WantSheetStatus is like [User.WantSheetStatus].
func (c *InProcessUser) WantSheetStatus(want string) {
	c.T.Helper()
	if got := sheetStatusIn(c.T, c.Coffer(cli.ExitFailed, "status", "--json")); got != want {
		c.T.Fatalf("the sheet is %q, want %q", got, want)
	}
}
