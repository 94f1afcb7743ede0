package keys_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/app/cli"
	"coffer/app/install"
	"coffer/app/keys"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// TestDiskAndPassword recovers from a disk with nothing but the password, because the disk carries its card.
func TestDiskAndPassword(t *testing.T) {
	need.Slow(t)
	v, disk, old := testvault.New(t, 3), testfiles.OtherDisk(t), clitest.NewInProcessUser(t)
	old.SetUp(v, disk)
	found := clitest.NewInProcessUser(t)
	wrong := found.Write("wrong", "something else entirely")
	found.Coffer(cli.ExitWrongKey, "recover", "--yes", "--target", disk, "--password-file", wrong)
	var answer install.Installation
	out := found.Coffer(cli.ExitOK, "recover", "--json", "--yes", "--target", disk, "--password-file", found.Write("password", clitest.Password))
	if err := json.Unmarshal([]byte(out), &answer); err != nil || answer.Card != "" {
		t.Errorf("got %v; the wrong password of the first run must not cause a new card: %s", err, out)
	}
	found.WantTestFile()
	found.Coffer(cli.ExitOK, "password", "--try", "--password-file", filepath.Join(found.Home, "password"))
}

// The server has another address than the card on the disk, which the owner has never seen.
func TestPasswordAfterServerMoved(t *testing.T) {
	need.Slow(t)
	v, disk := testvault.New(t, 1), testfiles.OtherDisk(t)
	clitest.NewInProcessUser(t).SetUp(v, disk)
	v.Servers[0].Move()
	address := v.Servers[0].Address()

	p := clitest.NewUser(t).WithSystemd("")
	p.Write("password", clitest.Password)
	p.Write("address", address+"\n")
	find := []string{"find", "cake", "--target", disk, "--password-file", p.Path("password")}
	p.WantOutput("If it has a new address", cli.ExitVaultOffline, find...)
	p.WantOutput("cake.md", cli.ExitOK, append(find, "--card", p.Path("address"))...)

	sc := clitest.RecoveryScript("My password")
	neighbour := testvault.New(t, 1).Servers[0].Address()
	sc["Is your server switched on?"] = clitest.InSequence(
		clitest.Enter(""), clitest.Enter("lemon-harbour"), clitest.Enter(neighbour), clitest.Enter(address))
	sc[clitest.TitlePassword] = clitest.Enter(clitest.Password)
	run := p.Flow(sc, "recover", "--target", disk).WantStatus(t, cli.ExitOK)
	p.WantFile("Recipes/cake.md", "butter")
	text := run.VisibleText()
	if strings.Contains(text, "dial tcp") || strings.Contains(text, "at lemon-harbour") || !strings.Contains(text, "Check the address") {
		t.Errorf("the user sees\n%s", text)
	}
	p.WantSheetStatus("")
}

// Whatever coffer prints with a card in it can be saved to a file and used as the card.
func TestSavedCards(t *testing.T) {
	need.Slow(t)
	old, disk := clitest.NewInProcessUser(t), t.TempDir()
	old.SetUp(testvault.New(t, 1), disk)
	password := old.Write("password", clitest.Password)

	for _, flag := range []string{"--card", "--new-card", "--password-file=" + password} {
		card := old.Write("card", old.Coffer(cli.ExitOK, "password", flag))
		clitest.NewUser(t).WantOutput("cake.md", cli.ExitOK, "find", "cake", "--target", disk, "--card", card, "--password-file", password)
	}
}

// TestCardAndPassword recovers from a bucket with nothing but card and password. The vault's metadata has the access
// keys.
func TestCardAndPassword(t *testing.T) {
	minio, v, old := testminio.Start(t), testvault.New(t, 3), clitest.NewInProcessUser(t)
	old.Env = map[string]string{"AWS_ACCESS_KEY_ID": minio.Access, "AWS_SECRET_ACCESS_KEY": minio.Secret}
	card := old.SetUp(v, minio.Bucket(t, "card-and-password"))
	found := clitest.NewInProcessUser(t)
	password := found.Write("password", clitest.Password)
	found.Coffer(cli.ExitUsage, "recover", "--yes", "--card", found.Write("card", card), "--password-file", password, "--as-of", "yesterday") // the address may be the attacker's
	found.Coffer(cli.ExitOK, "recover", "--yes", "--card", found.Write("card", card), "--password-file", password)
	found.WantTestFile()

	out := found.Coffer(cli.ExitOK, "password", "--new-card", "--json") // the old card was stolen
	var answer struct{ Card string }
	if err := json.Unmarshal([]byte(out), &answer); err != nil || answer.Card == card {
		t.Fatalf("%s, %v", out, err)
	}
	attacker := clitest.NewInProcessUser(t)
	attacker.Coffer(cli.ExitWrongKey, "recover", "--yes", "--card", attacker.Write("card", card), "--password-file", attacker.Write("password", clitest.Password))
}

// TestRecoverAfterWrongPasswords recovers from a disk that is at another path. The owner has tried a wrong password elsewhere,
// and mistypes the answers. The old card works until the recovery is complete.
func TestRecoverAfterWrongPasswords(t *testing.T) {
	need.Slow(t)
	v, around := testvault.New(t, 3), testfiles.OtherDisk(t)
	disk, moved := filepath.Join(around, "disk"), filepath.Join(around, "moved")
	if err := os.Mkdir(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	card := clitest.NewInProcessUser(t).SetUp(v, disk)
	other := clitest.NewInProcessUser(t)
	other.Coffer(cli.ExitWrongKey, "recover", "--yes", "--card", other.Write("card", card), "--password-file", other.Write("wrong", "something else entirely"))
	if err := os.Rename(disk, moved); err != nil {
		t.Fatal(err)
	}

	testuser.LockDisks(t)
	p, paper := clitest.NewUser(t), keyring.Paper(seal.NewKey())
	s := p.Terminal("recover", "--target", moved)
	s.Converse("3 My password", "3", "(9 tries left): ", "", "3 My password", "3")
	s.Converse("(9 tries left): ", paper[0], "Line 2: ")

	s = p.Terminal("recover")
	s.Converse("Plug in your backup disk", card[:len(card)-1], "✗ This looks like a card: ")
	s.Converse("> ", paper[0][1:], "✗ This looks like a key: ")
	s.SendLine(card)
	s.ExpectMatch(`Password \(9 tries left\): `)
	s.SendLine(clitest.Password)
	s.ExpectMatch("! Passwords were tried from another computer")
	s.ExpectMatch("✗ disk: there are no coffer backups")
	s.SendLine(s.ExpectMatch(`(\d)  A folder(?s:.*?)> `)[1])
	s.Converse("Folder: ", t.TempDir(), "there are no coffer backups…\n…\nFolder: ", around, "Found backups")
	s.Converse(clitest.TitleWasStolen, "n")
	s.ExpectMatch(`2  No`)
	s.SendLine("y")
	s.ExpectMatch("you have a new card")
	s.WriteSheet()
	s.ExpectExit(cli.ExitOK)
	other.Coffer(cli.ExitWrongKey, "recover", "--yes", "--card", other.Write("card", card), "--password-file", other.Write("password", clitest.Password))
	other.Coffer(cli.ExitOK, "recover", "--yes", "--target", moved, "--password-file", other.Write("password", clitest.Password)) // the new card is on the disk
}

// TestOwnServer makes a vault of one server from its address and code.
func TestOwnServer(t *testing.T) {
	need.Slow(t)
	s, disk, c := testvault.New(t, 0).NewServer(), testfiles.OtherDisk(t), clitest.NewInProcessUser(t)
	c.Coffer(cli.ExitOK, "setup", "--target", disk, "--paper-key", filepath.Join(t.TempDir(), "key"))
	c.Coffer(cli.ExitUsage, "password", "--password-file", c.Write("password", clitest.Password))
	line := s.Pairing().String()
	closed := c.Write("line", "127.0.0.1:1 "+strings.Fields(line)[1])
	var said bytes.Buffer
	cli.Run(t.Context(), []string{"password", "--vault", closed}, cli.Options{Stdin: os.Stdin, Stdout: &said, Stderr: &said})
	if !strings.Contains(said.String(), "must forward TCP port 1 ") {
		t.Errorf("for a closed port, coffer says %s", &said)
	}
	c.Coffer(cli.ExitOK, "password", "--vault", c.Write("line", line), "--password-file", c.Write("password", clitest.Password))
	if ways := c.Coffer(cli.ExitOK, "key"); !strings.Contains(ways, "password") {
		t.Errorf("coffer key prints %s", ways)
	}
	c.Coffer(cli.ExitOK, "backup")
	found := clitest.NewInProcessUser(t)
	found.Coffer(cli.ExitOK, "recover", "--yes", "--target", disk, "--password-file", found.Write("password", clitest.Password))
	c.Coffer(cli.ExitFailed, "key", "replace", "--password-file", c.Write("password", clitest.Password))
	c.Coffer(cli.ExitOK, "key", "replace", "--password-file", c.Write("password", "violet-umbrella-acorn-cactus-kettle"))
	c.Coffer(cli.ExitOK, "backup")
	found = clitest.NewInProcessUser(t)
	found.Coffer(cli.ExitOK, "recover", "--yes", "--target", disk, "--password-file", found.Write("password", "violet-umbrella-acorn-cactus-kettle"))
	found.Coffer(cli.ExitOK, "friends", "invite", "Ben") // the old key still has the vote
}

// The new card also opens a disk that was offline while the key was replaced. The old card still does, too.
// Both recoveries have a gap, because no backup has the new key.
func TestNewCardOpensOldDisk(t *testing.T) {
	need.Slow(t)
	v, disk, offline, c := testvault.New(t, 3), testfiles.OtherDisk(t), t.TempDir(), clitest.NewInProcessUser(t)
	c.SetUp(v, disk)
	if err := os.CopyFS(offline, os.DirFS(disk)); err != nil {
		t.Fatal(err)
	}
	var answer keys.ReplaceKeyResult
	const password = "violet-umbrella-acorn-cactus-kettle"
	if err := json.Unmarshal([]byte(c.Coffer(cli.ExitOK, "key", "replace", "--json", "--password-file", c.Write("password", password))), &answer); err != nil {
		t.Fatal(err)
	}
	found := clitest.NewInProcessUser(t)
	found.Coffer(cli.ExitIncomplete, "recover", "--yes", "--target", offline, "--card", found.Write("card", answer.Card), "--password-file", found.Write("password", password))
	found.WantTestFile()
	found = clitest.NewInProcessUser(t)
	found.Coffer(cli.ExitIncomplete, "recover", "--yes", "--target", offline, "--password-file", found.Write("password", clitest.Password))
	found.WantTestFile()
}

// TestOldCardOnDisk lets an attacker use all tries while the disk is unplugged. The status names the disk until it is back.
func TestOldCardOnDisk(t *testing.T) {
	need.Slow(t)
	v, disk, c, attacker := testvault.New(t, 1), filepath.Join(testfiles.OtherDisk(t), "Travel"), clitest.NewInProcessUser(t), clitest.NewInProcessUser(t)
	testfiles.Must(t, os.Mkdir(disk, 0o700))
	card := attacker.Write("card", c.SetUp(v, disk))
	testfiles.Must(t, os.Rename(disk, disk+".away"))
	says := func(status int, want ...string) {
		t.Helper()
		out := c.Coffer(status, "friends")
		if strings.Count(out, "!") != len(want) || slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(out, "! "+w) }) {
			t.Errorf("got:\n%swant %q", out, want)
		}
	}
	for i := range 9 {
		attacker.Coffer(cli.ExitWrongKey, "recover", "--yes", "--card", card, "--password-file", attacker.Write("wrong", "something else entirely"))
		if i == 2 {
			says(cli.ExitOK, "Someone has tried 3 of 10 passwords with your card.")
		}
	}
	attacker.Coffer(cli.ExitKeyDestroyed, "recover", "--yes", "--card", card, "--password-file", attacker.Write("wrong", "something else entirely"))
	says(cli.ExitFailed, "Someone has used up all ten tries. You have a new card", `"Travel" still has the old card.`)
	if out := attacker.Pipe(cli.ExitWrongKey, clitest.Password, "recover", "--yes", "--card", card, "--password-file", "-"); !strings.Contains(out, "has been replaced") ||
		!strings.Contains(out, "paper key") || strings.Contains(out, "router") {
		t.Errorf("the old card gets:\n%s", out)
	}

	testfiles.Must(t, os.Rename(disk+".away", disk))
	c.Coffer(cli.ExitOK, "password", "--card")
	says(cli.ExitOK)
	found := clitest.NewInProcessUser(t)
	found.Coffer(cli.ExitOK, "recover", "--yes", "--target", disk, "--password-file", found.Write("password", clitest.Password))
}

// TestSetupAgain repeats a setup that failed because one server was down. The invitation still works.
func TestSetupAgain(t *testing.T) {
	need.Slow(t)
	v, c := testvault.New(t, 3), clitest.NewInProcessUser(t)
	args := []string{"setup", "--json", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"),
		"--vault", c.Write("invitation", v.Invite()), "--password-file", c.Write("password", clitest.Password)}
	v.Servers[2].Stop()
	c.Coffer(cli.ExitVaultOffline, args...)
	v.Servers[2].Start()
	c.Coffer(cli.ExitOK, args...)
	c.Coffer(cli.ExitOK, "check")
	c.Coffer(cli.ExitOK, "off", "--yes")
	c.SetUp(testvault.New(t, 1), t.TempDir()) // with another key and another vault
}

func TestSetupNeedsPaperKey(t *testing.T) {
	c := clitest.NewInProcessUser(t)
	c.Coffer(cli.ExitUsage, "setup", "--yes", "--target", t.TempDir(),
		"--vault", c.Write("invitation", "never read"), "--password-file", c.Write("password", clitest.Password))
}

func TestOldPasswordIsRetired(t *testing.T) {
	need.Slow(t)
	v, c, disk := testvault.New(t, 3), clitest.NewInProcessUser(t), t.TempDir()
	oldCard := c.SetUp(v, disk)
	guess := func(status int, password string) {
		t.Helper()
		attacker := clitest.NewInProcessUser(t)
		attacker.Coffer(status, "restore", "~/Recipes", "--to", t.TempDir(), "--target", disk,
			"--card", attacker.Write("card", oldCard), "--password-file", attacker.Write("password", password))
	}
	c.Coffer(cli.ExitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key"),
		"--password-file", c.Write("new", "a-zebra-and-a-new-teapot"))

	// The disk has no backup with the new key yet, so the old password must keep working.
	guess(cli.ExitWrongKey, "a wrong guess")
	if out := c.Coffer(cli.ExitOK, "friends", "--json"); !strings.Contains(out, "tried 1 password with the card of your old key") {
		t.Errorf("the guess is not reported:\n%s", out)
	}

	c.Coffer(cli.ExitOK, "backup")
	c.Coffer(cli.ExitOK, "friends")
	guess(cli.ExitWrongKey, clitest.Password)
}

func TestVaultStoresNoKeyOfVersionedBucket(t *testing.T) {
	need.Slow(t)
	v, server, old := testvault.New(t, 1), testminio.Start(t), clitest.NewInProcessUser(t)
	if err := server.Client(t).MakeBucket(t.Context(), "pail", minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		t.Fatal(err)
	}
	old.Env = map[string]string{"AWS_ACCESS_KEY_ID": server.Access, "AWS_SECRET_ACCESS_KEY": server.Secret}
	card := old.SetUp(v, server.Endpoint+"/pail")

	found := clitest.NewInProcessUser(t)
	args := []string{"recover", "--yes", "--card", found.Write("card", card), "--password-file", found.Write("password", clitest.Password)}
	found.Coffer(cli.ExitUsage, args...)
	found.Env = old.Env
	found.Coffer(cli.ExitOK, args...)
	found.WantTestFile()
}

func TestNoCardInSyncedFolder(t *testing.T) {
	need.Slow(t)
	c, synced := clitest.NewInProcessUser(t), testfiles.OtherDisk(t)
	target := filepath.Join(synced, "backups")
	if err := errors.Join(os.Mkdir(filepath.Join(synced, ".stfolder"), 0o700), os.Mkdir(target, 0o700)); err != nil {
		t.Fatal(err)
	}
	c.SetUp(testvault.New(t, 1), target)
	if cards, _ := filepath.Glob(target + "/repo/*/card.txt*"); len(cards) > 0 {
		t.Errorf("the folder has %q", cards)
	}
}

// A folder on the home folder's disk may be uploaded without any sign of it, so the owner keeps the card instead.
func TestCardBesideHomeFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	stored := func() bool {
		cards, _ := filepath.Glob(p.Path("target/repo/*/card.txt*"))
		return len(cards) > 0
	}
	run := p.Flow(invitationScript(testvault.New(t, 1).Invite(), clitest.NewNotepad(t)), "page", "password").WantStatus(t, cli.ExitOK)
	if stored() || !slices.Contains(run.Titles(), "Keep a copy of your card") {
		t.Errorf("the folder holds the card: %t. The questions are %q", stored(), run.Titles())
	}
	p.WantSheetStatus("")
}

// 1.0.0-rc.5 stored the card in such a folder, and told scripts that the folder and the password are enough.
func TestExistingCardBesideHomeFolder(t *testing.T) {
	need.Slow(t)
	c, disk := clitest.NewInProcessUser(t), clitest.NewDisk(t, "OneDrive")
	c.SetUp(testvault.New(t, 1), disk)
	folder := filepath.Join(c.Home, "OneDrive")
	testfiles.Must(t, errors.Join(os.CopyFS(folder, os.DirFS(disk)), os.RemoveAll(disk), os.Symlink(folder, disk)))
	find := []string{"find", "cake", "--target", folder, "--password-file", c.Write("password", clitest.Password)}

	const exposed = "a sync program could upload it"
	if out := c.Coffer(cli.ExitOK, "friends"); !strings.Contains(out, exposed) {
		t.Errorf("got:\n%s", out)
	}
	clitest.NewInProcessUser(t).Coffer(cli.ExitOK, find...)

	card := c.Write("card", c.Coffer(cli.ExitOK, "password", "--card"))
	if out := c.Coffer(cli.ExitOK, "friends"); strings.Contains(out, exposed) {
		t.Errorf("got:\n%s", out)
	}
	clitest.NewInProcessUser(t).Coffer(cli.ExitUsage, find...)
	clitest.NewInProcessUser(t).Coffer(cli.ExitOK, append(find, "--card", card)...)
}

// The rule holds for the first password and for a change, and a refusal does not use up the pairing code.
func TestSingleServerNeedsStrongPassword(t *testing.T) {
	need.Slow(t)
	c, server := clitest.NewInProcessUser(t), testvault.New(t, 0).NewServer()
	setUp := []string{"setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"),
		"--vault", c.Write("pairing", server.Pairing().String()), "--password-file", "-"}
	for _, args := range [][]string{setUp, {"password", "--password-file", "-"}} {
		for password, want := range map[string]string{"Mia loves Rome 2019!": "six words", clitest.Password + " ": "ends with a space"} {
			if out := c.Pipe(cli.ExitFailed, password, args...); !strings.Contains(out, want) {
				t.Errorf("%s with %q says:\n%s", args[0], password, out)
			}
		}
		c.Pipe(cli.ExitOK, clitest.Password, args...)
	}
}

// Scripts rely on the exit status.
func TestStatusOfPasswordWithoutVault(t *testing.T) {
	need.Slow(t)
	v, c := testvault.New(t, 1), clitest.NewInProcessUser(t)
	c.SetUp(v, t.TempDir())
	want := func(status int) {
		t.Helper()
		c.Pipe(status, clitest.Password, "password", "--try", "--password-file", "-")
		c.Coffer(status, "friends")
		c.Coffer(status, "friends", "list", "--json")
	}
	want(cli.ExitOK)
	v.Servers[0].Stop()
	want(cli.ExitVaultOffline)
}
