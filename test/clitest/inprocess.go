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

	"coffer/app/cli"
	"coffer/app/install"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/test/testfiles"
	"coffer/test/testvault"
)

// Password is the password of all test users. It is strong enough for a vault with a single server.
const Password = "walrus-pelican-lantern-otter-zebra"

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
func (u *InProcessUser) Coffer(status int, args ...string) string {
	u.T.Helper()
	for name, value := range map[string]string{
		"HOME": u.Home, "XDG_CONFIG_HOME": "", "XDG_STATE_HOME": "", "XDG_CACHE_HOME": "", "XDG_RUNTIME_DIR": "", "COFFER_CONFIG": filepath.Join(u.Home, ".config/coffer/coffer.toml"),
		"AWS_ACCESS_KEY_ID": u.Env["AWS_ACCESS_KEY_ID"], "AWS_SECRET_ACCESS_KEY": u.Env["AWS_SECRET_ACCESS_KEY"], "AWS_CA_BUNDLE": "",
	} {
		u.T.Setenv(name, value)
	}
	in, err := os.Open(os.DevNull)
	if err != nil {
		u.T.Fatal(err)
	}
	defer in.Close()
	var out, errors bytes.Buffer
	if got := runInProcess(args, cli.Options{Stdin: in, Stdout: &out, Stderr: &errors}); got != status {
		u.T.Fatalf("coffer %s: exit status %d, want %d\n%s%s", strings.Join(args, " "), got, status, &out, &errors)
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
func (u *InProcessUser) Write(name, text string) string {
	u.T.Helper()
	path := filepath.Join(u.Home, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		u.T.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		u.T.Fatal(err)
	}
	return path
}

// SetUp backs up one file behind a password, and returns the card.
func (u *InProcessUser) SetUp(v *testvault.Vault, target string) (card string) {
	u.T.Helper()
	u.Write("Recipes/cake.md", "butter")
	out := u.Coffer(cli.ExitOK, "setup", "--json", "--target", target, "--paper-key", filepath.Join(u.T.TempDir(), "key"),
		"--vault", u.Write("invitation", v.Invite()), "--password-file", u.Write("password", Password))
	var answer install.Installation
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		u.T.Fatal(err)
	}
	u.Coffer(cli.ExitOK, "backup")
	return answer.Card
}

// WantTestFile checks the file that [InProcessUser.SetUp] has backed up.
func (u *InProcessUser) WantTestFile() {
	u.T.Helper()
	if b, err := os.ReadFile(filepath.Join(u.Home, "Recipes/cake.md")); err != nil || string(b) != "butter" {
		u.T.Errorf("after recover: %q, %v", b, err)
	}
}

// Pipe runs a command that reads a line from standard input, and returns all of its output.
func (u *InProcessUser) Pipe(status int, line string, args ...string) string {
	u.T.Helper()
	u.Coffer(cli.ExitOK, "--version") // sets the environment
	in, err := os.Open(u.Write("input", line+"\n"))
	testfiles.Must(u.T, err)
	defer in.Close()

	var out bytes.Buffer
	if got := runInProcess(args, cli.Options{Stdin: in, Stdout: &out, Stderr: &out}); got != status {
		u.T.Fatalf("coffer %s: exit status %d, want %d\n%s", strings.Join(args, " "), got, status, &out)
	}
	return out.String()
}

// MustRecover recovers with a card and the usual password, and checks the kinds of the gaps.
func (u *InProcessUser) MustRecover(card string, gaps []string, flags ...string) install.RecoverResult {
	u.T.Helper()
	status := cli.ExitOK
	if len(gaps) > 0 {
		status = cli.ExitIncomplete
	}
	args := []string{"recover", "--json", "--card", u.Write("card", card), "--password-file", u.Write("password", Password)}
	out := u.Coffer(status, append(args, flags...)...)

	var answer install.RecoverResult
	testfiles.Must(u.T, json.Unmarshal([]byte(out), &answer))
	var kinds []string
	for _, g := range answer.Gaps {
		kinds = append(kinds, string(g.Kind))
	}
	if answer.OK != (status == cli.ExitOK) || !slices.Equal(kinds, gaps) {
		u.T.Errorf("want the gaps %q, got %s", gaps, out)
	}
	return answer
}

// WantSheetStatus is like [User.WantSheetStatus].
func (u *InProcessUser) WantSheetStatus(want string) {
	u.T.Helper()
	if got := sheetStatusIn(u.T, u.Coffer(cli.ExitFailed, "status", "--json")); got != want {
		u.T.Fatalf("the sheet is %q, want %q", got, want)
	}
}
