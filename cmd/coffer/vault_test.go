package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/app"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

const vaultPassword = "correct-horse-and-a-stapler"

// inProcessUser is a test user with a home folder, whose commands run in the test's process.
type inProcessUser struct {
	t    *testing.T
	home string
	env  map[string]string
}

func newInProcessUser(t *testing.T) *inProcessUser {
	return &inProcessUser{t, t.TempDir(), nil}
}

// coffer runs a command and returns its standard output.
func (c *inProcessUser) coffer(status int, args ...string) string {
	c.t.Helper()
	for name, value := range map[string]string{
		"HOME": c.home, "XDG_CONFIG_HOME": "", "XDG_STATE_HOME": "", "XDG_CACHE_HOME": "", "XDG_RUNTIME_DIR": "", "COFFER_CONFIG": filepath.Join(c.home, ".config/coffer/coffer.toml"),
		"AWS_ACCESS_KEY_ID": c.env["AWS_ACCESS_KEY_ID"], "AWS_SECRET_ACCESS_KEY": c.env["AWS_SECRET_ACCESS_KEY"], "AWS_CA_BUNDLE": "",
	} {
		c.t.Setenv(name, value)
	}
	in, err := os.Open(os.DevNull)
	if err != nil {
		c.t.Fatal(err)
	}
	defer in.Close()
	var out, errors bytes.Buffer
	if got := runInProcess(args, newCLI(in, &out, &errors)); got != status {
		c.t.Fatalf("coffer %s: exit status %d, want %d\n%s%s", strings.Join(args, " "), got, status, &out, &errors)
	}
	return out.String()
}

// runInProcess runs a command in the test's process. With a card and no place, coffer opens each disk of the machine. The
// disk of another package's test would be a gap, so such a command sees no disks.
func runInProcess(args []string, a *cli) int {
	if slices.Contains(args, "--card") && !slices.Contains(args, "--target") {
		env.Set(noDisks{})
		defer env.Set(nil)
	}
	return run(args, a)
}

// noDisks implements [disk.Env].
type noDisks struct{}

var _ disk.Env = noDisks{}

func (noDisks) Disks() []disk.Disk                       { return nil }
func (noDisks) Shares() []disk.Share                     { return nil }
func (noDisks) WatchDisks(ctx context.Context, _ func()) { <-ctx.Done() }

func (c *inProcessUser) write(name, text string) string {
	c.t.Helper()
	path := filepath.Join(c.home, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	return path
}

// setUp backs up one file behind a password, and returns the card.
func (c *inProcessUser) setUp(v *testvault.Vault, target string) (card string) {
	c.t.Helper()
	c.write("Recipes/cake.md", "butter")
	out := c.coffer(exitOK, "setup", "--json", "--target", target, "--paper-key", filepath.Join(c.t.TempDir(), "key"),
		"--vault", c.write("invitation", v.Invite()), "--password-file", c.write("password", vaultPassword))
	var answer app.Installation
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		c.t.Fatal(err)
	}
	c.coffer(exitOK, "backup")
	return answer.Card
}

func (c *inProcessUser) wantTestFile() {
	c.t.Helper()
	if b, err := os.ReadFile(filepath.Join(c.home, "Recipes/cake.md")); err != nil || string(b) != "butter" {
		c.t.Errorf("after recover: %q, %v", b, err)
	}
}

// TestDiskAndPassword recovers from a disk with nothing but the password, because the disk carries its card.
func TestDiskAndPassword(t *testing.T) {
	need.Slow(t)
	v, disk, old := testvault.New(t, 3), t.TempDir(), newInProcessUser(t)
	old.setUp(v, disk)
	found := newInProcessUser(t)
	wrong := found.write("wrong", "something else entirely")
	found.coffer(exitWrongKey, "recover", "--yes", "--target", disk, "--password-file", wrong)
	var answer app.Installation
	out := found.coffer(exitOK, "recover", "--json", "--yes", "--target", disk, "--password-file", found.write("password", vaultPassword))
	if err := json.Unmarshal([]byte(out), &answer); err != nil || answer.Card != "" {
		t.Errorf("got %v; the wrong password of the first run must not cause a new card: %s", err, out)
	}
	found.wantTestFile()
	found.coffer(exitOK, "password", "--try", "--password-file", filepath.Join(found.home, "password"))
}

// TestCardAndPassword recovers from a bucket with nothing but card and password. The vault's metadata has the access
// keys.
func TestCardAndPassword(t *testing.T) {
	minio, v, old := testminio.Start(t), testvault.New(t, 3), newInProcessUser(t)
	old.env = map[string]string{"AWS_ACCESS_KEY_ID": minio.Access, "AWS_SECRET_ACCESS_KEY": minio.Secret}
	card := old.setUp(v, minio.Endpoint+"/card-and-password")
	found := newInProcessUser(t)
	password := found.write("password", vaultPassword)
	found.coffer(exitUsage, "recover", "--yes", "--card", found.write("card", card), "--password-file", password, "--as-of", "yesterday") // the address may be the attacker's
	found.coffer(exitOK, "recover", "--yes", "--card", found.write("card", card), "--password-file", password)
	found.wantTestFile()

	out := found.coffer(exitOK, "password", "--new-card", "--json") // the old card was stolen
	var answer passwordResult
	if err := json.Unmarshal([]byte(out), &answer); err != nil || answer.Card == card {
		t.Fatalf("%s, %v", out, err)
	}
	attacker := newInProcessUser(t)
	attacker.coffer(exitWrongKey, "recover", "--yes", "--card", attacker.write("card", card), "--password-file", attacker.write("password", vaultPassword))
}

// The disk of another test has the same host name, and a newer key.
func TestCardIgnoresDisksOfOtherTests(t *testing.T) {
	need.Slow(t)
	card := newInProcessUser(t).setUp(testvault.New(t, 1), t.TempDir())

	// The date of a key has whole seconds.
	time.Sleep(time.Second)
	withLetterAt(t, testuser.PlugIn(t, "Other").Path)
	newInProcessUser(t).mustRecover(card, nil)
}

// TestRecoverAfterWrongPasswords recovers from a disk that is at another path. The owner has tried a wrong password elsewhere,
// and mistypes the answers. The old card works until the recovery is complete.
func TestRecoverAfterWrongPasswords(t *testing.T) {
	need.Slow(t)
	v, around := testvault.New(t, 3), t.TempDir()
	disk, moved := filepath.Join(around, "disk"), filepath.Join(around, "moved")
	if err := os.Mkdir(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	card := newInProcessUser(t).setUp(v, disk)
	other := newInProcessUser(t)
	other.coffer(exitWrongKey, "recover", "--yes", "--card", other.write("card", card), "--password-file", other.write("wrong", "something else entirely"))
	if err := os.Rename(disk, moved); err != nil {
		t.Fatal(err)
	}

	testuser.LockDisks(t)
	p, paper := newTestUser(t), keyring.Paper(seal.NewKey())
	s := p.startTerminal("recover", "--target", moved)
	s.Converse("3 My password", "3", "(9 tries left): ", "", "3 My password", "3")
	s.Converse("(9 tries left): ", paper[0], "Line 2: ")

	s = p.startTerminal("recover")
	s.Converse("Plug in your backup disk", card[:len(card)-1], "✗ This looks like a card: ")
	s.Converse("> ", paper[0][1:], "✗ This looks like a key: ")
	s.SendLine(card)
	s.ExpectMatch(`Password \(9 tries left\): `)
	s.SendLine(vaultPassword)
	s.ExpectMatch("! Passwords were tried from another computer")
	s.ExpectMatch("✗ disk: there are no coffer backups")
	s.SendLine(s.ExpectMatch(`(\d)  A folder(?s:.*?)> `)[1])
	s.Converse("Folder: ", t.TempDir(), "there are no coffer backups…\n…\nFolder: ", around, "Found backups")
	s.Converse(titleWasStolen, "n")
	s.ExpectMatch(`2  No`)
	s.SendLine("y")
	s.ExpectMatch("you have a new card")
	s.WriteSheet()
	s.ExpectExit(exitOK)
	other.coffer(exitWrongKey, "recover", "--yes", "--card", other.write("card", card), "--password-file", other.write("password", vaultPassword))
	other.coffer(exitOK, "recover", "--yes", "--target", moved, "--password-file", other.write("password", vaultPassword)) // the new card is on the disk
}

// TestOwnServer makes a vault of one server from its address and code.
func TestOwnServer(t *testing.T) {
	need.Slow(t)
	s, disk, c := testvault.New(t, 0).NewServer(), t.TempDir(), newInProcessUser(t)
	c.coffer(exitOK, "setup", "--target", disk, "--paper-key", filepath.Join(t.TempDir(), "key"))
	c.coffer(exitUsage, "password", "--password-file", c.write("password", vaultPassword))
	line := s.Pairing().String()
	closed := c.write("line", "127.0.0.1:1 "+strings.Fields(line)[1])
	var said bytes.Buffer
	run([]string{"password", "--vault", closed}, newCLI(os.Stdin, &said, &said))
	if !strings.Contains(said.String(), "must forward TCP port 1 ") {
		t.Errorf("for a closed port, coffer says %s", &said)
	}
	c.coffer(exitOK, "password", "--vault", c.write("line", line), "--password-file", c.write("password", vaultPassword))
	if ways := c.coffer(exitOK, "key"); !strings.Contains(ways, "password") {
		t.Errorf("coffer key prints %s", ways)
	}
	c.coffer(exitOK, "backup")
	found := newInProcessUser(t)
	found.coffer(exitOK, "recover", "--yes", "--target", disk, "--password-file", found.write("password", vaultPassword))
	c.coffer(exitFailed, "key", "replace", "--password-file", c.write("password", vaultPassword))
	c.coffer(exitOK, "key", "replace", "--password-file", c.write("password", "violet-umbrella-forty-two"))
	c.coffer(exitOK, "backup")
	found = newInProcessUser(t)
	found.coffer(exitOK, "recover", "--yes", "--target", disk, "--password-file", found.write("password", "violet-umbrella-forty-two"))
	found.coffer(exitOK, "friends", "invite", "Ben") // the old key still has the vote
}

// The new card also opens a disk that was offline while the key was replaced. The old card still does, too.
// Both recoveries have a gap, because no backup has the new key.
func TestNewCardOpensOldDisk(t *testing.T) {
	need.Slow(t)
	v, disk, offline, c := testvault.New(t, 3), t.TempDir(), t.TempDir(), newInProcessUser(t)
	c.setUp(v, disk)
	if err := os.CopyFS(offline, os.DirFS(disk)); err != nil {
		t.Fatal(err)
	}
	var answer app.ReplaceKeyResult
	const password = "violet-umbrella-forty-two"
	if err := json.Unmarshal([]byte(c.coffer(exitOK, "key", "replace", "--json", "--password-file", c.write("password", password))), &answer); err != nil {
		t.Fatal(err)
	}
	found := newInProcessUser(t)
	found.coffer(exitIncomplete, "recover", "--yes", "--target", offline, "--card", found.write("card", answer.Card), "--password-file", found.write("password", password))
	found.wantTestFile()
	found = newInProcessUser(t)
	found.coffer(exitIncomplete, "recover", "--yes", "--target", offline, "--password-file", found.write("password", vaultPassword))
	found.wantTestFile()
}

// TestOldCardOnDisk lets an attacker use all tries while the disk is unplugged. The status names the disk until it is back.
func TestOldCardOnDisk(t *testing.T) {
	need.Slow(t)
	v, disk, c, attacker := testvault.New(t, 1), filepath.Join(t.TempDir(), "Travel"), newInProcessUser(t), newInProcessUser(t)
	testfiles.Must(t, os.Mkdir(disk, 0o700))
	card := attacker.write("card", c.setUp(v, disk))
	testfiles.Must(t, os.Rename(disk, disk+".away"))
	says := func(want ...string) {
		t.Helper()
		out := c.coffer(exitOK, "friends")
		if strings.Count(out, "!") != len(want) || slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(out, "! "+w) }) {
			t.Errorf("got:\n%swant %q", out, want)
		}
	}
	for i := range 9 {
		attacker.coffer(exitWrongKey, "recover", "--yes", "--card", card, "--password-file", attacker.write("wrong", "something else entirely"))
		if i == 2 {
			says("Someone has tried 3 of 10 passwords with your card.")
		}
	}
	attacker.coffer(exitKeyDestroyed, "recover", "--yes", "--card", card, "--password-file", attacker.write("wrong", "something else entirely"))
	says("Someone has used up all ten tries. You have a new card", `"Travel" still has the old card.`)
	testfiles.Must(t, os.Rename(disk+".away", disk))
	c.coffer(exitOK, "password", "--card")
	says()
	found := newInProcessUser(t)
	found.coffer(exitOK, "recover", "--yes", "--target", disk, "--password-file", found.write("password", vaultPassword))
}

// TestSetupAgain repeats a setup that failed because one server was down. The invitation still works.
func TestSetupAgain(t *testing.T) {
	need.Slow(t)
	v, c := testvault.New(t, 3), newInProcessUser(t)
	args := []string{"setup", "--json", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"),
		"--vault", c.write("invitation", v.Invite()), "--password-file", c.write("password", vaultPassword)}
	v.Servers[2].Stop()
	c.coffer(exitVaultOffline, args...)
	v.Servers[2].Start()
	c.coffer(exitOK, args...)
	c.coffer(exitOK, "check")
	c.coffer(exitOK, "off", "--yes")
	c.setUp(testvault.New(t, 1), t.TempDir()) // with another key and another vault
}

func TestSetupNeedsPaperKey(t *testing.T) {
	c := newInProcessUser(t)
	c.coffer(exitUsage, "setup", "--yes", "--target", t.TempDir(),
		"--vault", c.write("invitation", "never read"), "--password-file", c.write("password", vaultPassword))
}

func TestOldPasswordIsRetired(t *testing.T) {
	need.Slow(t)
	v, c, disk := testvault.New(t, 3), newInProcessUser(t), t.TempDir()
	oldCard := c.setUp(v, disk)
	guess := func(status int, password string) {
		t.Helper()
		attacker := newInProcessUser(t)
		attacker.coffer(status, "restore", "~/Recipes", "--to", t.TempDir(), "--target", disk,
			"--card", attacker.write("card", oldCard), "--password-file", attacker.write("password", password))
	}
	c.coffer(exitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key"),
		"--password-file", c.write("new", "a-zebra-and-a-new-teapot"))

	// The disk has no backup with the new key yet, so the old password must keep working.
	guess(exitWrongKey, "a wrong guess")
	if out := c.coffer(exitOK, "friends", "--json"); !strings.Contains(out, "tried 1 password with the card of your old key") {
		t.Errorf("the guess is not reported:\n%s", out)
	}

	c.coffer(exitOK, "backup")
	c.coffer(exitOK, "friends")
	guess(exitWrongKey, vaultPassword)
}

func TestVaultStoresNoKeyOfVersionedBucket(t *testing.T) {
	need.Slow(t)
	v, server, old := testvault.New(t, 1), testminio.Start(t), newInProcessUser(t)
	if err := server.Client(t).MakeBucket(t.Context(), "pail", minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		t.Fatal(err)
	}
	old.env = map[string]string{"AWS_ACCESS_KEY_ID": server.Access, "AWS_SECRET_ACCESS_KEY": server.Secret}
	card := old.setUp(v, server.Endpoint+"/pail")

	found := newInProcessUser(t)
	args := []string{"recover", "--yes", "--card", found.write("card", card), "--password-file", found.write("password", vaultPassword)}
	found.coffer(exitUsage, args...)
	found.env = old.env
	found.coffer(exitOK, args...)
	found.wantTestFile()
}

func TestNoCardInSyncedFolder(t *testing.T) {
	need.Slow(t)
	c, synced := newInProcessUser(t), t.TempDir()
	target := filepath.Join(synced, "backups")
	if err := errors.Join(os.Mkdir(filepath.Join(synced, ".stfolder"), 0o700), os.Mkdir(target, 0o700)); err != nil {
		t.Fatal(err)
	}
	c.setUp(testvault.New(t, 1), target)
	if cards, _ := filepath.Glob(target + "/repo/*/card.txt*"); len(cards) > 0 {
		t.Errorf("the folder has %q", cards)
	}
}
