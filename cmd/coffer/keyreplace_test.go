package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/app"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// mustRecover checks that a new machine restores the file "letter", and returns this machine.
func (p *testUser) mustRecover(want, target, paperKey string) *testUser {
	p.t.Helper()
	return p.recoverWithStatus(exitOK, want, target, paperKey)
}

// recoverWithStatus is like [testUser.mustRecover], for another exit status. A key that is older or newer than the last backup is
// a gap.
func (p *testUser) recoverWithStatus(status int, want, target, paperKey string) *testUser {
	p.t.Helper()
	n := newTestUser(p.t)
	n.env = p.env
	n.run(status, "recover", "--yes", "--target", target, "--paper-key", paperKey)
	if got, err := os.ReadFile(n.path("letter")); err != nil || string(got) != want {
		p.t.Errorf("recovered %q, %v, want %q", got, err, want)
	}
	return n
}

// saveLetter writes the file "letter", and backs it up.
func (p *testUser) saveLetter(text string) string {
	p.t.Helper()
	p.write("letter", text)
	return p.run(exitOK, "backup")
}

// replaceKey replaces the key, and returns the file with the new paper key.
func (p *testUser) replaceKey() string {
	p.t.Helper()
	file := filepath.Join(p.t.TempDir(), "new.key")
	p.run(exitOK, "key", "replace", "--paper-key", file)
	return file
}

// wantOutput checks that a command prints a text.
func (p *testUser) wantOutput(want string, status int, args ...string) {
	p.t.Helper()
	if got := p.run(status, args...); !strings.Contains(got, want) {
		p.t.Errorf("coffer %s prints\n%swant %q", strings.Join(args, " "), got, want)
	}
}

// open opens the machine of p in this process.
func (p *testUser) open() *machine.Machine {
	p.t.Helper()
	for _, name := range []string{"XDG_STATE_HOME", "XDG_CACHE_HOME"} {
		p.t.Setenv(name, "")
	}
	p.t.Setenv("HOME", p.home)
	m, err := machine.Open(p.path(".config/coffer/coffer.toml"), machine.Options{})
	if err != nil {
		p.t.Fatal(err)
	}
	return m
}

func TestReplaceKey(t *testing.T) {
	p := newSetUpUser(t)
	target, old := p.path("target"), p.home+".key"
	p.write("photo", "smile")
	p.write("letter", "dear")
	p.run(exitOK, "backup", "--keep", "first")
	testuser.Shell(t, p.home, "rm photo")
	p.saveLetter("hello")
	other := p.mustRecover("hello", target, old)
	other.saveLetter("hi")

	p.run(exitUsage, "key", "replace")
	p.wantOutput("must not be in a backup", exitUsage, "key", "replace", "--paper-key", p.path("new.key"))
	p.wantOutput("exists", exitFailed, "key", "replace", "--paper-key", t.TempDir()) // makes a key
	p.wantOutput("not in use yet", exitOK, "key")
	x := p.startTerminal("key", "replace")
	x.ExpectMatch(`Make a new key\?(?s:.*)> `)
	x.SendLine("n")
	x.ExpectExit(exitOK)
	p.wantTranscript("paper key since …", "key")
	next := p.replaceKey()
	p.wantOutput("the key that is in use", exitOK, "key", "replace", "--paper-key", next)
	p.wantOutput("is an old paper key", exitFailed, "key", "try", "--paper-key", old)
	p.wantOutput("does not have the new key yet", exitOK, "forget", "--old-key", "--yes")
	p.wantOutput(`backed up to "target, new key"`, exitOK, "backup")
	if got := p.saveLetter("goodbye"); strings.Contains(got, "key") {
		t.Errorf("after the first backup with the new key: %s", got)
	}
	p.wantTranscript("today … 7 B\ntoday … 5 B\ntoday … 4 B", "find", p.path("letter"))
	p.wantTranscript("~/photo deleted today …", "find", "phot")
	p.run(exitOK, "check")

	heir := p.recoverWithStatus(exitIncomplete, "goodbye", target, next) // the other machine may have newer files
	heir.run(exitOK, "restore", heir.path("photo"))
	newTestUser(t).wantOutput("This key was replaced today", exitIncomplete, "recover", "--yes", "--no-files", "--target", target, "--paper-key", old)

	other.wantOutput("Your backups got a new key today", exitOK, "backup")
	p.run(exitUsage, "forget", "--old-key")
	const result = `✓ … deleted from "target". …` + "\n○ Kept on … with the new key.\nIf that computer is gone and …\n○ Kept: 1 backup that you have named."
	if got := p.run(exitOK, "forget", "--old-key", "--yes"); !testuser.Contains(got, result) {
		t.Errorf("got\n%s", got)
	}
	other.wantOutput("has the new key, too", exitOK, "recover", "--paper-key", next)
	other.wantOutput(`"target, new key"`, exitOK, "backup")
	other.wantOutput("already has this key", exitFailed, "recover", "--paper-key", old)
}

// A machine is lost when only one of its folders has a backup with the new key. Both keys return the files of the
// last minute. Backups with the old key contain no access keys.
func TestLostWithNewKey(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	next := p.replaceKey()
	p.write(".config/coffer/secrets/webhook.url", "changed after the theft")
	p.write("letter", "last minute")
	m := p.open()
	home, small := m.Settings.Folders[0], config.Folder{Name: "small", Path: t.TempDir()}
	_, _, err := m.Targets()[0].Backup(t.Context(), home, m.BackupOptions(home))
	if _, _, e := m.Targets()[0].BackupWithNewKey(t.Context(), small, m.BackupOptions(small)); err != nil || e != nil {
		t.Fatal(err, e)
	}
	n := p.recoverWithStatus(exitIncomplete, "last minute", p.path("target"), p.home+".key")
	if found, _ := filepath.Glob(n.path(".config/coffer/secrets/*")); len(found) > 0 {
		t.Errorf("the old key opens %s", found)
	}
	p.mustRecover("last minute", p.path("target"), next)
	p.run(exitOK, "backup")
	if _, err := os.Stat(p.mustRecover("last minute", p.path("target"), next).path(".config/coffer/secrets/webhook.url")); err != nil {
		t.Error(err)
	}
}

// An attacker with the old key makes a backup after the owner has replaced it. It is used only if the owner chooses it.
func TestTwoNewestBackups(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	next := p.replaceKey()
	p.saveLetter("mine")
	attacker := p.recoverWithStatus(exitIncomplete, "mine", p.path("target"), p.home+".key")
	testuser.Shell(t, p.home, "cp .local/state/coffer/history "+attacker.path(".local/state/coffer"))
	attacker.saveLetter("forged")
	p.wantOutput("may be forged, so it is not listed", exitOK, "history")
	p.wantTranscript("mine", "restore", p.path("letter"), "--to", "-")
	p.recoverWithStatus(exitIncomplete, "mine", p.path("target"), next)

	n := newTestUser(t)
	x := n.startTerminal("recover", "--target", p.path("target"), "--paper-key", next)
	x.Converse(titleWasStolen, "n")
	x.ExpectMatch(`two newest backups(?s:.*)> `)
	x.SendLine("2")
	x.ExpectMatch(`2  No`)
	x.SendLine("y")
	x.ExpectExit(exitOK)
	n.wantTranscript("forged", "restore", n.path("letter"), "--to", "-")
	n.run(exitOK, "backup")
	p.mustRecover("forged", p.path("target"), next)
}

// A copy gets the newest key, so a restore would trust the copy of an attacker's backup.
func TestForgeryIsNotCopied(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	next := p.replaceKey()
	p.saveLetter("mine")
	attacker := p.recoverWithStatus(exitIncomplete, "mine", p.path("target"), p.home+".key")
	testuser.Shell(t, p.home, "cp .local/state/coffer/history "+attacker.path(".local/state/coffer"))
	attacker.saveLetter("forged")

	p.wantOutput("Not copied: 1 backup", exitIncomplete, "target", "add", t.TempDir(), "--history")
	p.wantTranscript("mine", "restore", p.path("letter"), "--to", "-")

	other := newSetUpUser(t)
	other.wantOutput("Not copied: 1 backup", exitIncomplete, "import", p.path("target"), "--paper-key", next, "--forgotten")
}

// An attacker with the old key deletes all backups with the new one. Then the recovery asks before it uses their settings.
func TestOnlyOldKeyLeft(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	next := p.replaceKey()
	p.saveLetter("mine")
	testuser.Shell(t, p.path("target"), "rm -r "+keyring.Folder(p.open().Ring.Profile().Repository)+"snapshots")
	n, args := newTestUser(t), []string{"recover", "--target", p.path("target"), "--paper-key", next}
	x := n.startTerminal(args...)
	x.Converse(titleWasStolen, "n")
	x.ExpectMatch(`has an older key than yours(?s:.*)2  Yes`)
	x.SendLine("n")
	x.ExpectMatch("--as-of")
	x.ExpectExit(exitFailed)
	n.wantOutput("has an older key than yours", exitIncomplete, append(args, "--yes")...)
}

// A disk with room for one copy keeps the old key. Backups continue, and the new key opens them.
func TestReplaceKeyOnSmallDisk(t *testing.T) {
	need.Slow(t)
	disk, p, keys := testuser.PlugIn(t, "Small").Path, newTestUser(t), t.TempDir()
	large := make([]byte, 20<<20)
	rand.Read(large)
	p.write("large", string(large))
	p.run(exitOK, "setup", "--yes", "--target", disk, "--paper-key", filepath.Join(keys, "old"))
	p.saveLetter("dear")
	next := filepath.Join(keys, "next")
	p.wantOutput("has no room, so it keeps the old key", exitOK, "key", "replace", "--paper-key", next)
	p.saveLetter("hello")
	var checks app.CheckResult
	if err := json.Unmarshal([]byte(p.run(exitOK, "check", "--json")), &checks); err != nil || len(checks.Targets) != 2 || checks.Targets[0].Report.Packs+checks.Targets[0].Report.Unindexed > 0 {
		t.Errorf("the new key uses space: %+v, %v", checks, err)
	}
	p.recoverWithStatus(exitIncomplete, "hello", disk, next)
}

// A new key works on a bucket, and on a cloud drive, where folders must exist before the first write.
func TestReplaceKeyRemotely(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	minio := testminio.Start(t)
	env := []string{"AWS_ACCESS_KEY_ID=" + minio.Access, "AWS_SECRET_ACCESS_KEY=" + minio.Secret, "RCLONE_CONFIG_DRIVE_TYPE=local"}
	for _, target := range []string{minio.Endpoint + "/replace", "rclone:drive:" + t.TempDir()} {
		p, old := newTestUser(t), filepath.Join(t.TempDir(), "old")
		p.env = env
		p.run(exitOK, "setup", "--yes", "--target", target, "--paper-key", old)
		p.saveLetter("dear")
		next := p.replaceKey()
		p.saveLetter("hello")
		p.saveLetter("goodbye")
		p.recoverWithStatus(exitIncomplete, "hello", target, old)
		p.run(exitOK, "forget", "--old-key", "--yes", "--now")
		p.mustRecover("goodbye", target, next)
	}
}

// With object lock, a prune also extends the locks of the backups with the old key. They can still be forgotten.
func TestOldBackupsStayLocked(t *testing.T) {
	need.Slow(t)
	ctx, server, p, old := t.Context(), testminio.Start(t), newTestUser(t), filepath.Join(t.TempDir(), "old")
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	attacker, err := minio.New(strings.TrimPrefix(server.Endpoint, "http://"), &minio.Options{Creds: credentials.NewStaticV4(server.Access, server.Secret, "")})
	must(err)
	must(attacker.MakeBucket(ctx, "locked", minio.MakeBucketOptions{ObjectLocking: true}))
	p.env = server.Env()
	p.run(exitOK, "setup", "--yes", "--target", server.Endpoint+"/locked", "--paper-key", old)
	p.saveLetter("dear")
	versions := minio.ListObjectsOptions{Prefix: keyring.Folder(p.open().Ring.Profile().Repository), Recursive: true, WithVersions: true}
	next := p.replaceKey()
	p.saveLetter("hello")
	all := slices.Collect(attacker.ListObjectsIter(ctx, "locked", versions))
	for _, o := range all { // make them three days old, and without a lock
		body, info, _, err := minio.Core{Client: attacker}.GetObject(ctx, "locked", o.Key, minio.GetObjectOptions{})
		must(err)
		aged := minio.PutObjectOptions{UserMetadata: info.UserMetadata, Internal: minio.AdvancedPutOptions{SourceMTime: time.Now().AddDate(0, 0, -3)}}
		_, err = attacker.PutObject(ctx, "locked", o.Key, body, info.Size, aged)
		must(errors.Join(err, body.Close(), attacker.RemoveObject(ctx, "locked", o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID})))
	}
	must(config.Edit(p.open().File, func(u *config.Settings) { u.Targets[0].Lock = config.Lock{Mode: "governance", Days: 2} }))
	p.run(exitOK, "forget", "--now")
	kept := 0
	for o := range attacker.ListObjectsIter(ctx, "locked", versions) {
		if attacker.RemoveObject(ctx, "locked", o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}) != nil {
			kept++
		}
	}
	if kept < len(all) || len(all) < 5 {
		t.Errorf("%d of %d old objects are locked", kept, len(all))
	}
	p.recoverWithStatus(exitIncomplete, "hello", server.Endpoint+"/locked", old)
	p.wantOutput("2 backups deleted", exitOK, "forget", "--old-key", "--yes", "--now")
	p.mustRecover("hello", server.Endpoint+"/locked", next)
}

func TestForgettingOldKeyWarnsOfRecentHistory(t *testing.T) {
	p := newSetUpUser(t)
	p.write("draft", "only under the old key")
	p.backUpAt(time.Now().Add(-2 * time.Hour))
	p.check(os.Remove(p.path("draft")))
	p.replaceKey()
	p.saveLetter("hello")
	p.wantOutput("1 file no longer on this computer (22 B): ~/draft", exitOK, "forget", "--old-key", "--dry-run")
}
