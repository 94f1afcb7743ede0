package install_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/app/keys"
	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// wantRecoveryFails checks that a recovery from the first target of old prints a text, and does not report success.
func wantRecoveryFails(old *clitest.User, want string, status int, flags ...string) {
	old.T.Helper()
	args := append([]string{"recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}, flags...)
	got := clitest.NewUser(old.T).Coffer(status, args...)
	if !strings.Contains(got, want) || strings.Contains(got, "✓") {
		old.T.Errorf("coffer recover %s prints\n%swant %q, and no check mark", strings.Join(flags, " "), got, want)
	}
}

// The first disk has been offline since the second one was added, so its settings do not name the second one.
func TestRecoverFromNewestDisk(t *testing.T) {
	need.Slow(t)
	offline, daily := testuser.PlugIn(t, "Drawer"), testuser.PlugInAnother(t, "Newer")
	old, key := clitest.NewUser(t), filepath.Join(t.TempDir(), "key")
	old.Coffer(cli.ExitOK, "setup", "--yes", "--target", offline.Path, "--paper-key", key)
	old.SaveLetter("january")
	show := clitest.MakeOffline(t, filepath.Join(offline.Path, "coffer"))
	old.Coffer(cli.ExitOK, "target", "add", daily.Path)
	old.Write("letter", "june")
	old.Coffer(cli.ExitTemporary, "backup")
	show()

	p := clitest.NewUser(t)
	p.WantOutput("✓ Your files are back.", cli.ExitOK, "recover", "--yes", "--paper-key", key)
	if got := p.Read("letter"); got != "june" {
		t.Errorf("the letter is that of %s", got)
	}
	p.WantTranscript("Drawer disk …\nNewer disk …", "target")
}

// The user names an old copy of a target. Its settings lead to the original.
func TestRecoverFromOldCopy(t *testing.T) {
	old, copied := clitest.NewSetUpUser(t), t.TempDir()
	old.SaveLetter("january")
	testfiles.Must(t, os.CopyFS(copied, os.DirFS(old.Path("target"))))
	old.SaveLetter("june")
	old.MustRecover("june", copied, old.Home+".key").WantTranscript("target  folder  "+old.Path("target"), "target")
}

// A target that was added or removed is in the next backup, although no file has changed.
func TestRecoverChangedSettings(t *testing.T) {
	need.Slow(t)
	old, key := clitest.NewUser(t), filepath.Join(t.TempDir(), "key")
	old.Write("files/letter", "dear")
	first, second := clitest.NewFolder(t, "first"), clitest.NewFolder(t, "second")
	old.Coffer(cli.ExitOK, "setup", "--yes", "--target", first, "--paper-key", key)
	old.Coffer(cli.ExitOK, "add", old.Path("files"))
	old.Coffer(cli.ExitOK, "remove", old.Home)
	old.Coffer(cli.ExitOK, "backup")
	old.Coffer(cli.ExitOK, "target", "add", second)
	for range 3 {
		old.Coffer(cli.ExitOK, "backup")
	}
	if ids := old.BackupIDs("first"); len(ids) != 2 {
		t.Errorf("there are %d backups, want one for each version of the settings", len(ids))
	}

	p := clitest.NewUser(t)
	p.Coffer(cli.ExitOK, "recover", "--yes", "--target", first, "--paper-key", key)
	p.WantOutput(second, cli.ExitOK, "target")
}

// A removed target leaves the vault's metadata. Until then, a recovery opens it, but prefers the newer backups.
func TestRemovedTarget(t *testing.T) {
	need.Slow(t)
	v, old := testvault.New(t, 1), clitest.NewInProcessUser(t)
	first, second, third := clitest.NewFolder(t, "first"), clitest.NewFolder(t, "second"), clitest.NewFolder(t, "third")
	card := old.SetUp(v, first)

	// The settings at the first target never name the second one.
	old.Coffer(cli.ExitOK, "target", "add", second)
	old.Coffer(cli.ExitOK, "friends")
	v.Servers[0].Stop()
	old.Coffer(cli.ExitOK, "target", "remove", "first")
	v.Servers[0].Start()
	old.Write("Recipes/cake.md", "cream")
	old.Coffer(cli.ExitOK, "backup")

	found := clitest.NewInProcessUser(t)
	if got := found.MustRecover(card, nil).Targets; !slices.Equal(got, []string{"second"}) {
		t.Errorf("the new machine backs up to %q", got)
	}
	if got, err := os.ReadFile(filepath.Join(found.Home, "Recipes/cake.md")); err != nil || string(got) != "cream" {
		t.Errorf("got %q, %v", got, err)
	}

	// While the metadata names the missing target, it may have newer backups. The next check removes it.
	clitest.MakeOffline(t, first)
	clitest.NewInProcessUser(t).MustRecover(card, []string{"offline"})
	old.Coffer(cli.ExitOK, "friends")
	clitest.NewInProcessUser(t).MustRecover(card, nil)

	// If the vault answers, no check is necessary.
	old.Coffer(cli.ExitOK, "target", "add", third)
	old.Coffer(cli.ExitOK, "target", "remove", "second")
	old.Coffer(cli.ExitOK, "backup")
	clitest.MakeOffline(t, second)
	clitest.NewInProcessUser(t).MustRecover(card, nil)
}

// Two machines with one key share the metadata. Each removes only its own targets.
func TestMetadataKeepsTargetsOfOthers(t *testing.T) {
	need.Slow(t)
	v, old, other := testvault.New(t, 1), clitest.NewInProcessUser(t), clitest.NewInProcessUser(t)
	card := old.SetUp(v, t.TempDir())
	other.MustRecover(card, nil)
	own := clitest.NewFolder(t, "own")
	other.Coffer(cli.ExitOK, "target", "add", own)
	other.Coffer(cli.ExitOK, "friends")
	old.Coffer(cli.ExitOK, "friends")

	clitest.MakeOffline(t, own)
	clitest.NewInProcessUser(t).MustRecover(card, []string{"offline"})
}

// An attacker has the old key and one target. Their later backups there must not win over the other target.
func TestRecoverPrefersNewestKey(t *testing.T) {
	need.Slow(t)
	v, old := testvault.New(t, 1), clitest.NewInProcessUser(t)
	stolen, kept := clitest.NewFolder(t, "stolen"), clitest.NewFolder(t, "kept")
	old.SetUp(v, stolen)
	attacker := clitest.NewInProcessUser(t)
	testfiles.Must(t, os.CopyFS(attacker.Home, os.DirFS(old.Home)))
	testuser.Shell(t, attacker.Home, "chmod -R go= .")

	old.Coffer(cli.ExitOK, "target", "add", kept)
	show := clitest.MakeOffline(t, stolen)
	const password = "violet-umbrella-acorn-cactus-kettle"
	var replaced keys.ReplaceKeyResult
	out := old.Coffer(cli.ExitOK, "key", "replace", "--json", "--password-file", old.Write("password", password))
	testfiles.Must(t, json.Unmarshal([]byte(out), &replaced))
	old.Coffer(cli.ExitTemporary, "backup")
	show()
	attacker.Write("Recipes/cake.md", "poison")
	attacker.Coffer(cli.ExitOK, "backup")

	found := clitest.NewInProcessUser(t)
	answer := found.MustRecover(replaced.Card, []string{"unconfirmed"}, "--password-file", found.Write("new", password))
	found.WantTestFile()
	if !slices.Contains(answer.Targets, "kept") {
		t.Errorf("the settings are the attacker's: they name %q", answer.Targets)
	}
}

// An attacker adds their own backend to the vault's metadata. It claims that their backup is older than the theft.
func TestRecoverIgnoresAddressOfAttacker(t *testing.T) {
	need.Slow(t)
	v, old := testvault.New(t, 1), clitest.NewInProcessUser(t)
	disk, his := clitest.NewFolder(t, "disk"), clitest.NewFolder(t, "his")
	card := old.SetUp(v, disk)
	clitest.Backdate(t, disk)

	old.Coffer(cli.ExitOK, "target", "add", his)
	old.Write("Recipes/cake.md", "poison")
	old.Coffer(cli.ExitOK, "backup")
	clitest.Backdate(t, his)
	m, err := machine.Open(filepath.Join(old.Home, ".config/coffer/coffer.toml"), machine.Options{})
	testfiles.Must(t, err)

	// From another machine, the folder is reachable only as a share.
	local := []keyring.MetadataTarget{{Path: his}}
	share := []keyring.MetadataTarget{{Name: "his", Path: "/" + his}}
	testfiles.Must(t, keyring.UpdateMetadata(t.Context(), m.VaultClient(), local, share, nil))

	found := clitest.NewInProcessUser(t)
	found.MustRecover(card, []string{"unconfirmed"}, "--as-of", "yesterday")
	found.WantTestFile()
}

func TestRecoverDamagedSnapshot(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("january")
	old.SaveLetter("june")
	old.RemoveParity("target")
	testuser.Shell(t, old.Home, "printf XXXX | dd of=$(echo target/repo/*/snapshots/"+old.BackupIDs("target")[0]+"*) bs=1 seek=200 conv=notrunc")

	wantRecoveryFails(old, "a newer backup", cli.ExitDamaged)
	wantRecoveryFails(old, "a newer backup", cli.ExitDamaged, "--no-files")
}

// The machine is lost before its first backup is complete.
func TestRecoverUnfinishedBackup(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.Write("letter", "dear")
	m := old.Open()
	ctx, target, folder := t.Context(), m.Targets()[0], m.Settings.Folders[0]
	complete, _, err := target.Backup(ctx, folder, m.BackupOptions(folder))
	testfiles.Must(t, err)

	// An interrupted backup leaves a checkpoint like this one, but its timing would depend on luck.
	repo, err := target.Repositories().Active(ctx)
	testfiles.Must(t, err)
	publisher, err := repo.NewPublisher(ctx)
	testfiles.Must(t, err)
	checkpoint := &snapshot.Snapshot{
		Time: publisher.Start(time.Time{}), End: time.Now(), Incomplete: true,
		Host: complete.Host, Source: complete.Source, Path: complete.Path, Root: complete.Root, Settings: complete.Settings,
	}
	testfiles.Must(t, publisher.Save(ctx, checkpoint))
	old.Coffer(cli.ExitOK, "forget", "--yes", complete.ID)

	wantRecoveryFails(old, "did not finish", cli.ExitIncomplete)
}

func TestRecoverSourcesWithoutBackup(t *testing.T) {
	old, folder := clitest.NewSetUpUser(t), clitest.NewFolder(t, "photos")
	old.Coffer(cli.ExitOK, "add", folder)
	old.Append(".config/coffer/coffer.toml", "\n[[folder]]\npath = '/dumps/shop.sql'\ncommand = ['false']\n")
	old.Coffer(cli.ExitOK, "backup", old.Home)

	wantRecoveryFails(old, "! "+folder+" was not restored", cli.ExitIncomplete)
	wantRecoveryFails(old, "! /dumps/shop.sql was not restored", cli.ExitIncomplete)
}

func TestRecoverWithoutFiles(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.AddSecondTarget()
	old.SaveLetter("dear")
	args := []string{"recover", "--yes", "--no-files", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	got := clitest.NewUser(t).Coffer(cli.ExitOK, args...)
	if !strings.Contains(got, "✓ Your settings are back.") || !strings.Contains(got, "coffer restore PATH") || strings.Count(got, "✓") != 1 {
		t.Errorf("got %s", got)
	}

	clitest.MakeOffline(t, old.Path("second"))
	wantRecoveryFails(old, `! "second" is offline and may have newer backups.`, cli.ExitIncomplete, "--no-files")
}

// After a new host name, an unchanged folder has a backup under both names, and the former name is no rival.
func TestRenamedMachine(t *testing.T) {
	p := clitest.WithPhotos(t)
	for _, name := range []string{"former", "present"} {
		p.Check(config.Edit(p.Open().File, func(u *config.Settings) { u.Host = name }))
		p.Coffer(cli.ExitOK, "backup")
	}

	for _, name := range []string{"former", "present"} {
		p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--from", name, "--to", p.Path(name))
		p.WantAlbum(name)
	}

	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.WantAlbum("")
}

// Comments and order survive commands, and a recovery from the second target.
func TestCommentsInSettings(t *testing.T) {
	need.Slow(t)
	const file = ".config/coffer/coffer.toml"
	p := clitest.NewSetUpUser(t)
	p.Append(file, "\n[log] # mine\nlevel = \"warn\"\n\n[keep]\nall = true\n")
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "exclude", "*.iso")
	p.Coffer(cli.ExitOK, "backup")

	next := clitest.NewUser(t)
	next.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("second"), "--paper-key", p.Home+".key")
	if got := next.Read(file); got != p.Read(file) || !strings.Contains(got, "[log] # mine") {
		t.Errorf("%s\nbecame\n%s", p.Read(file), got)
	}
}

// If a machine is recovered twice, the third machine still has the backups of the first one. Recovering leaves no
// temporary files.
func TestRecoverTwice(t *testing.T) {
	need.Slow(t)
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	first := clitest.NewSetUpUser(t)
	first.Write("cake.md", "one")
	first.Coffer(cli.ExitOK, "backup")
	last := first
	for range 2 {
		last = clitest.NewUser(t)
		last.Coffer(cli.ExitOK, "recover", "--yes", "--target", first.Path("target"), "--paper-key", first.Home+".key")
		last.Write("cake.md", "changed in "+last.Home)
		last.Coffer(cli.ExitOK, "backup")
	}
	last.WantTranscript("~/cake.md 3 versions, last today …", "find", "cake")
	if left, err := filepath.Glob(filepath.Join(temp, "coffer-*")); err != nil || len(left) > 0 {
		t.Errorf("files are left in the temporary folder: %q, %v", left, err)
	}
}

// A target that was unplugged for some time has old settings. A recovery from there must not miss the folders that were
// added meanwhile.
func TestRecoverFromOldTarget(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	second, added := old.Path("second"), filepath.Join(t.TempDir(), "added")
	if err := errors.Join(os.Mkdir(second, 0o700), os.Mkdir(added, 0o700)); err != nil {
		t.Fatal(err)
	}
	old.Coffer(cli.ExitOK, "target", "add", second)
	old.Coffer(cli.ExitOK, "backup")
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(added, "cake.md")
	if err := os.WriteFile(file, []byte("butter"), 0o600); err != nil {
		t.Fatal(err)
	}
	move(old.Path("target"), old.Path("away"))
	old.Coffer(cli.ExitOK, "add", added)
	old.Coffer(cli.ExitTemporary, "backup")
	move(old.Path("away"), old.Path("target"))
	args := []string{"recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	clitest.NewUser(t).Coffer(cli.ExitOK, args...)
	if got, err := os.ReadFile(file); err != nil || string(got) != "butter" {
		t.Errorf("got %q, %v", got, err)
	}
	move(second, old.Path("away"))
	if got := clitest.NewUser(t).Coffer(cli.ExitIncomplete, args...); !strings.Contains(got, `! "second" is offline and may have newer files.`) {
		t.Errorf("no warning that a newer backup may exist: %s", got)
	}
}

// If the clock of the new machine is wrong, all backups may seem to come from the future. The recovery must still find
// them.
func TestRecoverWithWrongClock(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.Write("cake.md", "one")
	t.Setenv("HOME", old.Home)
	m, err := machine.Open(old.Path(".config/coffer/coffer.toml"), machine.Options{})
	if err != nil {
		t.Fatal(err)
	}
	repo, err := m.Targets()[0].Repositories().Active(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = repo.Backup(t.Context(), backup.BackupOptions{Source: "~", Path: old.Home, Host: m.Settings.Host, Time: time.Now().AddDate(1, 0, 0)})
	if err != nil {
		t.Fatal(err)
	}
	p := clitest.NewUser(t)
	p.Coffer(cli.ExitOK, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	if got, err := os.ReadFile(p.Path("cake.md")); err != nil || string(got) != "one" {
		t.Errorf("got %q, %v", got, err)
	}
}

// A machine is lost after a folder was added. The target with the newest backups does not answer during the recovery.
// Afterwards, coffer says how to get the folder back, and that it is not backed up.
func TestRecoverWithoutNewestTarget(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	if err := os.Mkdir(old.Path("second"), 0o700); err != nil {
		t.Fatal(err)
	}
	old.Write("cake.md", "one")
	old.Coffer(cli.ExitOK, "target", "add", old.Path("second"))
	old.Coffer(cli.ExitOK, "backup")
	if err := os.Rename(old.Path("target"), old.Path("away")); err != nil {
		t.Fatal(err)
	}
	photos := filepath.Join(t.TempDir(), "photos")
	if err := errors.Join(os.Mkdir(photos, 0o700), os.WriteFile(filepath.Join(photos, "cat"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	old.Coffer(cli.ExitOK, "add", photos)
	old.Coffer(cli.ExitTemporary, "backup")
	if err := errors.Join(os.Rename(old.Path("away"), old.Path("target")), os.Rename(old.Path("second"), old.Path("away")), os.RemoveAll(photos)); err != nil {
		t.Fatal(err)
	}
	p := clitest.NewUser(t)
	if got := p.Coffer(cli.ExitIncomplete, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key"); !strings.Contains(got, "missing here: coffer history\n") {
		t.Errorf("got %s", got)
	}
	if err := os.Rename(old.Path("away"), old.Path("second")); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitOK, "history"); !strings.Contains(got, photos) {
		t.Errorf("got %s", got)
	}
	add := "To change this: coffer add " + photos + "\n"
	if got := p.Coffer(cli.ExitOK, "restore", photos); !strings.Contains(got, add) {
		t.Errorf("got %s", got)
	}
	p.Coffer(cli.ExitOK, "add", photos)
	if got := p.Coffer(cli.ExitOK, "restore", filepath.Join(photos, "cat")); strings.Contains(got, "coffer add") {
		t.Errorf("got %s", got)
	}
}

// A copy of a target on another disk may lack the hidden files. It contains all backups, and replaces the original.
func TestCopyWithoutHiddenFiles(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("cake.md", "one")
	p.Coffer(cli.ExitOK, "backup")
	remove := func() {
		t.Helper()
		if err := os.RemoveAll(p.Path("target/.coffer")); err != nil {
			t.Fatal(err)
		}
	}
	remove()
	p.Write("cake.md", "changed")
	p.Coffer(cli.ExitOK, "backup")
	remove()
	other := clitest.NewUser(t)
	other.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Home+".key")
	other.WantTranscript("~/cake.md 2 versions, last today …", "find", "cake")
}

// A target is recognised even if it has another path on the new machine.
func TestRecoverMovedTarget(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("cake.md", "butter")
	p.Coffer(cli.ExitOK, "backup")
	if err := os.Rename(p.Path("target"), p.Path("moved")); err != nil {
		t.Fatal(err)
	}
	other := clitest.NewUser(t)
	other.WantOutput("last saved", cli.ExitOK, "recover", "--yes", "--target", p.Path("moved"), "--paper-key", p.Home+".key")
	other.WantTranscript("target  folder  "+p.Path("moved"), "target")
}

// If only the settings are left, "coffer recover" says how to start again. The new state continues the old backups.
func TestLostState(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "dear")
	p.Coffer(cli.ExitOK, "backup")
	if err := os.RemoveAll(p.Path(".local/state")); err != nil {
		t.Fatal(err)
	}
	const do = "mv ~/.config/coffer/coffer.toml ~/.config/coffer/coffer.toml.old"
	if got := p.Coffer(cli.ExitFailed, "recover", "--paper-key", p.Home+".key"); !strings.Contains(got, do+"\n  coffer recover --no-files\n") {
		t.Fatalf("got %s", got)
	}
	if err := os.Rename(p.Path(".config/coffer/coffer.toml"), p.Path(".config/coffer/coffer.toml.old")); err != nil {
		t.Fatal(err)
	}
	p.Write("letter", "hello")
	p.Coffer(cli.ExitOK, "recover", "--no-files", "--target", p.Path("target"), "--paper-key", p.Home+".key")
	p.Coffer(cli.ExitOK, "backup")
	p.WantTranscript("today … 5 B\ntoday … 4 B", "find", p.Path("letter"))
}
