package main

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/app"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// makeOffline makes a folder unreachable until show is called.
func makeOffline(t *testing.T, dir string) (show func()) {
	t.Helper()
	testfiles.Must(t, os.Rename(dir, dir+".away"))
	return func() { testfiles.Must(t, os.Rename(dir+".away", dir)) }
}

// backdate makes all files in dir look as if they were stored three days ago.
func backdate(t *testing.T, dir string) {
	t.Helper()
	stored := time.Now().AddDate(0, 0, -3)
	testfiles.Must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Chtimes(path, stored, stored))
	}))
}

// newFolder returns an empty folder with this name.
func newFolder(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	testfiles.Must(t, os.Mkdir(dir, 0o700))
	return dir
}

// mustRecover recovers with a card and the usual password, and checks the kinds of the gaps.
func (c *inProcessUser) mustRecover(card string, gaps []string, flags ...string) app.RecoverResult {
	c.t.Helper()
	status := exitOK
	if len(gaps) > 0 {
		status = exitIncomplete
	}
	args := []string{"recover", "--json", "--card", c.write("card", card), "--password-file", c.write("password", vaultPassword)}
	out := c.coffer(status, append(args, flags...)...)

	var answer app.RecoverResult
	testfiles.Must(c.t, json.Unmarshal([]byte(out), &answer))
	var kinds []string
	for _, g := range answer.Gaps {
		kinds = append(kinds, string(g.Kind))
	}
	if answer.OK != (status == exitOK) || !slices.Equal(kinds, gaps) {
		c.t.Errorf("want the gaps %q, got %s", gaps, out)
	}
	return answer
}

// wantRecoveryFails checks that a recovery from the first target of old prints a text, and does not report success.
func wantRecoveryFails(old *testUser, want string, status int, flags ...string) {
	old.t.Helper()
	args := append([]string{"recover", "--yes", "--target", old.path("target"), "--paper-key", old.home + ".key"}, flags...)
	got := newTestUser(old.t).run(status, args...)
	if !strings.Contains(got, want) || strings.Contains(got, "✓") {
		old.t.Errorf("coffer recover %s prints\n%swant %q, and no check mark", strings.Join(flags, " "), got, want)
	}
}

// The first disk has been offline since the second one was added, so its settings do not name the second one.
func TestRecoverFromNewestDisk(t *testing.T) {
	need.Slow(t)
	offline, daily := testuser.PlugIn(t, "Drawer"), testuser.PlugInAnother(t, "Newer")
	old, key := newTestUser(t), filepath.Join(t.TempDir(), "key")
	old.run(exitOK, "setup", "--yes", "--target", offline.Path, "--paper-key", key)
	old.saveLetter("january")
	show := makeOffline(t, filepath.Join(offline.Path, "coffer"))
	old.run(exitOK, "target", "add", daily.Path)
	old.write("letter", "june")
	old.run(exitTemporary, "backup")
	show()

	p := newTestUser(t)
	p.wantOutput("✓ Your files are back.", exitOK, "recover", "--yes", "--paper-key", key)
	if got := p.Read("letter"); got != "june" {
		t.Errorf("the letter is that of %s", got)
	}
	p.wantTranscript("Drawer disk …\nNewer disk …", "target")
}

// The user names an old copy of a target. Its settings lead to the original.
func TestRecoverFromOldCopy(t *testing.T) {
	old, copied := newSetUpUser(t), t.TempDir()
	old.saveLetter("january")
	testfiles.Must(t, os.CopyFS(copied, os.DirFS(old.path("target"))))
	old.saveLetter("june")
	old.mustRecover("june", copied, old.home+".key").wantTranscript("target  folder  "+old.path("target"), "target")
}

// A target that was added or removed is in the next backup, although no file has changed.
func TestRecoverChangedSettings(t *testing.T) {
	need.Slow(t)
	old, key := newTestUser(t), filepath.Join(t.TempDir(), "key")
	old.write("files/letter", "dear")
	first, second := newFolder(t, "first"), newFolder(t, "second")
	old.run(exitOK, "setup", "--yes", "--target", first, "--paper-key", key)
	old.run(exitOK, "add", old.path("files"))
	old.run(exitOK, "remove", old.home)
	old.run(exitOK, "backup")
	old.run(exitOK, "target", "add", second)
	for range 3 {
		old.run(exitOK, "backup")
	}
	if ids := old.backupIDs("first"); len(ids) != 2 {
		t.Errorf("there are %d backups, want one for each version of the settings", len(ids))
	}

	p := newTestUser(t)
	p.run(exitOK, "recover", "--yes", "--target", first, "--paper-key", key)
	p.wantOutput(second, exitOK, "target")
}

// A removed target leaves the vault's metadata. Until then, a recovery opens it, but prefers the newer backups.
func TestRemovedTarget(t *testing.T) {
	need.Slow(t)
	v, old := testvault.New(t, 1), newInProcessUser(t)
	first, second, third := newFolder(t, "first"), newFolder(t, "second"), newFolder(t, "third")
	card := old.setUp(v, first)

	// The settings at the first target never name the second one.
	old.coffer(exitOK, "target", "add", second)
	old.coffer(exitOK, "friends")
	v.Servers[0].Stop()
	old.coffer(exitOK, "target", "remove", "first")
	v.Servers[0].Start()
	old.write("Recipes/cake.md", "cream")
	old.coffer(exitOK, "backup")

	found := newInProcessUser(t)
	if got := found.mustRecover(card, nil).Targets; !slices.Equal(got, []string{"second"}) {
		t.Errorf("the new machine backs up to %q", got)
	}
	if got, err := os.ReadFile(filepath.Join(found.home, "Recipes/cake.md")); err != nil || string(got) != "cream" {
		t.Errorf("got %q, %v", got, err)
	}

	// While the metadata names the missing target, it may have newer backups. The next check removes it.
	makeOffline(t, first)
	newInProcessUser(t).mustRecover(card, []string{"offline"})
	old.coffer(exitOK, "friends")
	newInProcessUser(t).mustRecover(card, nil)

	// If the vault answers, no check is necessary.
	old.coffer(exitOK, "target", "add", third)
	old.coffer(exitOK, "target", "remove", "second")
	old.coffer(exitOK, "backup")
	makeOffline(t, second)
	newInProcessUser(t).mustRecover(card, nil)
}

// Two machines with one key share the metadata. Each removes only its own targets.
func TestMetadataKeepsTargetsOfOthers(t *testing.T) {
	need.Slow(t)
	v, old, other := testvault.New(t, 1), newInProcessUser(t), newInProcessUser(t)
	card := old.setUp(v, t.TempDir())
	other.mustRecover(card, nil)
	own := newFolder(t, "own")
	other.coffer(exitOK, "target", "add", own)
	other.coffer(exitOK, "friends")
	old.coffer(exitOK, "friends")

	makeOffline(t, own)
	newInProcessUser(t).mustRecover(card, []string{"offline"})
}

// An attacker has the old key and one target. Their later backups there must not win over the other target.
func TestRecoverPrefersNewestKey(t *testing.T) {
	need.Slow(t)
	v, old := testvault.New(t, 1), newInProcessUser(t)
	stolen, kept := newFolder(t, "stolen"), newFolder(t, "kept")
	old.setUp(v, stolen)
	attacker := newInProcessUser(t)
	testfiles.Must(t, os.CopyFS(attacker.home, os.DirFS(old.home)))
	testuser.Shell(t, attacker.home, "chmod -R go= .")

	old.coffer(exitOK, "target", "add", kept)
	show := makeOffline(t, stolen)
	const password = "violet-umbrella-forty-two"
	var replaced app.ReplaceKeyResult
	out := old.coffer(exitOK, "key", "replace", "--json", "--password-file", old.write("password", password))
	testfiles.Must(t, json.Unmarshal([]byte(out), &replaced))
	old.coffer(exitTemporary, "backup")
	show()
	attacker.write("Recipes/cake.md", "poison")
	attacker.coffer(exitOK, "backup")

	found := newInProcessUser(t)
	answer := found.mustRecover(replaced.Card, []string{"unconfirmed"}, "--password-file", found.write("new", password))
	found.wantTestFile()
	if !slices.Contains(answer.Targets, "kept") {
		t.Errorf("the settings are the attacker's: they name %q", answer.Targets)
	}
}

// An attacker adds their own backend to the vault's metadata. It claims that their backup is older than the theft.
func TestRecoverIgnoresAddressOfAttacker(t *testing.T) {
	need.Slow(t)
	v, old := testvault.New(t, 1), newInProcessUser(t)
	disk, his := newFolder(t, "disk"), newFolder(t, "his")
	card := old.setUp(v, disk)
	backdate(t, disk)

	old.coffer(exitOK, "target", "add", his)
	old.write("Recipes/cake.md", "poison")
	old.coffer(exitOK, "backup")
	backdate(t, his)
	m, err := machine.Open(filepath.Join(old.home, ".config/coffer/coffer.toml"), machine.Options{})
	testfiles.Must(t, err)

	// From another machine, the folder is reachable only as a share.
	local := []keyring.MetadataTarget{{Path: his}}
	share := []keyring.MetadataTarget{{Name: "his", Path: "/" + his}}
	testfiles.Must(t, keyring.UpdateMetadata(t.Context(), m.VaultClient(), local, share, nil))

	found := newInProcessUser(t)
	found.mustRecover(card, []string{"unconfirmed"}, "--as-of", "yesterday")
	found.wantTestFile()
}

func TestRecoverDamagedSnapshot(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("january")
	old.saveLetter("june")
	old.removeParity("target")
	testuser.Shell(t, old.home, "printf XXXX | dd of=$(echo target/repo/*/snapshots/"+old.backupIDs("target")[0]+"*) bs=1 seek=200 conv=notrunc")

	wantRecoveryFails(old, "a newer backup", exitDamaged)
	wantRecoveryFails(old, "a newer backup", exitDamaged, "--no-files")
}

// The machine is lost before its first backup is complete.
func TestRecoverUnfinishedBackup(t *testing.T) {
	old := newSetUpUser(t)
	old.write("letter", "dear")
	m := old.open()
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
	old.run(exitOK, "forget", "--yes", complete.ID)

	wantRecoveryFails(old, "did not finish", exitIncomplete)
}

func TestRecoverSourcesWithoutBackup(t *testing.T) {
	old, folder := newSetUpUser(t), newFolder(t, "photos")
	old.run(exitOK, "add", folder)
	old.Append(".config/coffer/coffer.toml", "\n[[folder]]\npath = '/dumps/shop.sql'\ncommand = ['false']\n")
	old.run(exitOK, "backup", old.home)

	wantRecoveryFails(old, "! "+folder+" was not restored", exitIncomplete)
	wantRecoveryFails(old, "! /dumps/shop.sql was not restored", exitIncomplete)
}

func TestRecoverWithoutFiles(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.addSecondTarget()
	old.saveLetter("dear")
	args := []string{"recover", "--yes", "--no-files", "--target", old.path("target"), "--paper-key", old.home + ".key"}
	got := newTestUser(t).run(exitOK, args...)
	if !strings.Contains(got, "✓ Your settings are back.") || !strings.Contains(got, "coffer restore PATH") || strings.Count(got, "✓") != 1 {
		t.Errorf("got %s", got)
	}

	makeOffline(t, old.path("second"))
	wantRecoveryFails(old, `! "second" is offline and may have newer backups.`, exitIncomplete, "--no-files")
}

// After a new host name, an unchanged folder has a backup under both names, and the former name is no rival.
func TestRenamedMachine(t *testing.T) {
	p := withPhotos(t)
	for _, name := range []string{"former", "present"} {
		p.check(config.Edit(p.open().File, func(u *config.Settings) { u.Host = name }))
		p.run(exitOK, "backup")
	}

	for _, name := range []string{"former", "present"} {
		p.run(exitOK, "restore", p.path("files"), "--from", name, "--to", p.path(name))
		p.wantAlbum(name)
	}

	next, _ := p.recoverOnNewMachine(exitOK)
	next.wantAlbum("")
}
