package keys_test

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

	"coffer/app/cli"
	"coffer/app/targets"
	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

func TestReplaceKey(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	target, old := p.Path("target"), p.Home+".key"
	p.Write("photo", "smile")
	p.Write("letter", "dear")
	p.Coffer(cli.ExitOK, "backup", "--keep", "first")
	testuser.Shell(t, p.Home, "rm photo")
	p.SaveLetter("hello")
	other := p.MustRecover("hello", target, old)
	other.SaveLetter("hi")

	p.Coffer(cli.ExitUsage, "key", "replace")
	p.WantOutput("must not be in a backup", cli.ExitUsage, "key", "replace", "--paper-key", p.Path("new.key"))
	p.WantOutput("exists", cli.ExitFailed, "key", "replace", "--paper-key", t.TempDir()) // makes a key
	p.WantOutput("not in use yet", cli.ExitOK, "key")
	x := p.Terminal("key", "replace")
	x.ExpectMatch(`Make a new key\?(?s:.*)> `)
	x.SendLine("n")
	x.ExpectExit(cli.ExitOK)
	p.WantTranscript("paper key since …", "key")
	next := p.ReplaceKey()
	p.WantOutput("the key that is in use", cli.ExitOK, "key", "replace", "--paper-key", next)
	p.WantOutput("is an old paper key", cli.ExitFailed, "key", "try", "--paper-key", old)
	p.WantOutput("does not have the new key yet", cli.ExitOK, "forget", "--old-key", "--yes")
	p.WantOutput(`backed up to "target, new key"`, cli.ExitOK, "backup")
	if got := p.SaveLetter("goodbye"); strings.Contains(got, "key") {
		t.Errorf("after the first backup with the new key: %s", got)
	}
	p.WantTranscript("today … 7 B\ntoday … 5 B\ntoday … 4 B", "find", p.Path("letter"))
	p.WantTranscript("~/photo deleted today …", "find", "phot")
	p.Coffer(cli.ExitOK, "check")

	_, last := p.LastBackup("target")
	from := []string{"--from", catalog.LongName(last)} // the other machine is in use too
	heir := p.RecoverWithStatus(cli.ExitOK, "goodbye", target, next, from...)
	heir.Coffer(cli.ExitOK, "restore", heir.Path("photo"))
	clitest.NewUser(t).WantOutput("This key was replaced today", cli.ExitIncomplete, "recover", "--yes", "--no-files", "--target", target, "--paper-key", old)

	other.WantOutput("Your backups got a new key today", cli.ExitOK, "backup")
	p.Coffer(cli.ExitUsage, "forget", "--old-key")
	const result = `✓ … deleted from "target". …` + "\n○ Kept on … with the new key.\nIf that computer is gone and …\n○ Kept: 1 backup that you have named."
	if got := p.Coffer(cli.ExitOK, "forget", "--old-key", "--yes"); !testuser.Contains(got, result) {
		t.Errorf("got\n%s", got)
	}
	other.WantOutput("has the new key, too", cli.ExitOK, "recover", "--paper-key", next)
	other.WantOutput(`"target, new key"`, cli.ExitOK, "backup")
	other.WantOutput("already has this key", cli.ExitFailed, "recover", "--paper-key", old)
}

// A checkpoint lets the backup with the new key resume. It is useless once an even newer key exists.
func TestCheckpointOfAbandonedKeyIsDeleted(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.BackUpAt(time.Now())
	m := p.Open()
	target := m.Targets()[0]
	replaceKey := func() {
		next, err := m.Ring.Next()
		p.Check(errors.Join(err, m.Ring.UseNext(next, "laptop"), target.BackupKeys().Sync(t.Context())))
	}
	wantSnapshots := func(want ...int) {
		t.Helper()
		repos, err := target.Repositories().All(t.Context())
		p.Check(err)
		var got []int
		for _, repo := range repos {
			all, err := repo.Snapshots(t.Context())
			p.Check(err)
			got = append(got, len(all))
		}
		if !slices.Equal(got, want) {
			t.Errorf("from the newest key to the oldest, there are %v snapshots, want %v", got, want)
		}
	}

	replaceKey()
	repo, err := target.Repositories().Newest(t.Context())
	p.Check(err)
	complete, _, err := repo.Backup(t.Context(), backup.BackupOptions{Input: m.BackupInput(m.Settings.Folders[0]), SkipUnchanged: true})
	p.Check(err)
	publisher, err := repo.NewPublisher(t.Context())
	p.Check(err)
	checkpoint := *complete
	checkpoint.Incomplete = true
	p.Check(publisher.Replace(t.Context(), complete, &checkpoint))
	p.Check(target.BackupKeys().Sync(t.Context()))
	wantSnapshots(1, 1)

	replaceKey()
	wantSnapshots(0, 0, 1)
}

// A machine is lost when only one of its folders has a backup with the new key. Both keys return the files of the
// last minute. Backups with the old key contain no access keys.
func TestLostWithNewKey(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	next := p.ReplaceKey()
	p.Write(".config/coffer/secrets/webhook.url", "changed after the theft")
	p.Write("letter", "last minute")
	m := p.Open()
	home, small := m.Settings.Folders[0], config.Folder{Name: "small", Path: t.TempDir()}
	_, _, err := m.Targets()[0].Backup(t.Context(), home, m.BackupOptions(home))
	if _, _, e := m.Targets()[0].BackupWithNewKey(t.Context(), small, m.BackupOptions(small)); err != nil || e != nil {
		t.Fatal(err, e)
	}
	n := p.RecoverWithStatus(cli.ExitIncomplete, "last minute", p.Path("target"), p.Home+".key")
	if found, _ := filepath.Glob(n.Path(".config/coffer/secrets/*")); len(found) > 0 {
		t.Errorf("the old key opens %s", found)
	}
	p.MustRecover("last minute", p.Path("target"), next)
	p.Coffer(cli.ExitOK, "backup")
	if _, err := os.Stat(p.MustRecover("last minute", p.Path("target"), next).Path(".config/coffer/secrets/webhook.url")); err != nil {
		t.Error(err)
	}
}

// An attacker with the old key makes a backup after the owner has replaced it. It is used only if the owner chooses it.
func TestTwoNewestBackups(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	next := p.ReplaceKey()
	p.SaveLetter("mine")
	attacker := p.RecoverWithStatus(cli.ExitIncomplete, "mine", p.Path("target"), p.Home+".key")
	testuser.Shell(t, p.Home, "cp .local/state/coffer/history "+attacker.Path(".local/state/coffer"))
	attacker.SaveLetter("forged")
	p.WantOutput("may be forged, so it is not listed", cli.ExitOK, "history")
	p.WantTranscript("mine", "restore", p.Path("letter"), "--to", "-")
	p.RecoverWithStatus(cli.ExitIncomplete, "mine", p.Path("target"), next)

	n := clitest.NewUser(t)
	x := n.Terminal("recover", "--target", p.Path("target"), "--paper-key", next)
	x.Converse(clitest.TitleWasStolen, "n")
	x.ExpectMatch(`two newest backups(?s:.*)> `)
	x.SendLine("2")
	x.ExpectMatch(`2  No`)
	x.SendLine("y")
	x.ExpectExit(cli.ExitOK)
	n.WantTranscript("forged", "restore", n.Path("letter"), "--to", "-")
	n.Coffer(cli.ExitOK, "backup")
	p.MustRecover("forged", p.Path("target"), next)
}

// A copy gets the newest key, so a restore would trust the copy of an attacker's backup.
func TestForgeryIsNotCopied(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	next := p.ReplaceKey()
	p.SaveLetter("mine")
	attacker := p.RecoverWithStatus(cli.ExitIncomplete, "mine", p.Path("target"), p.Home+".key")
	testuser.Shell(t, p.Home, "cp .local/state/coffer/history "+attacker.Path(".local/state/coffer"))
	attacker.SaveLetter("forged")

	p.WantOutput("Not copied: 1 backup", cli.ExitIncomplete, "target", "add", t.TempDir(), "--history")
	p.WantTranscript("mine", "restore", p.Path("letter"), "--to", "-")

	other := clitest.NewSetUpUser(t)
	other.WantOutput("Not copied: 1 backup", cli.ExitIncomplete, "import", p.Path("target"), "--paper-key", next, "--forgotten")
}

// An attacker with the old key deletes all backups with the new one. Then the recovery asks before it uses their settings.
func TestOnlyOldKeyLeft(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	next := p.ReplaceKey()
	p.SaveLetter("mine")
	testuser.Shell(t, p.Path("target"), "rm -r "+keyring.Folder(p.Open().Ring.Profile().Repository)+"snapshots")
	n, args := clitest.NewUser(t), []string{"recover", "--target", p.Path("target"), "--paper-key", next}
	x := n.Terminal(args...)
	x.Converse(clitest.TitleWasStolen, "n")
	x.ExpectMatch(`has an older key than yours(?s:.*)2  Yes`)
	x.SendLine("n")
	x.ExpectMatch("--as-of")
	x.ExpectExit(cli.ExitFailed)
	n.WantOutput("has an older key than yours", cli.ExitIncomplete, append(args, "--yes")...)
}

// A disk with room for one copy keeps the old key. Backups continue, and the new key opens them.
func TestReplaceKeyOnSmallDisk(t *testing.T) {
	need.Slow(t)
	disk, p, keys := testuser.PlugIn(t, "Small").Path, clitest.NewUser(t), t.TempDir()
	large := make([]byte, 20<<20)
	rand.Read(large)
	p.Write("large", string(large))
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", disk, "--paper-key", filepath.Join(keys, "old"))
	p.SaveLetter("dear")
	next := filepath.Join(keys, "next")
	p.WantOutput("has no room, so it keeps the old key", cli.ExitOK, "key", "replace", "--paper-key", next)
	p.SaveLetter("hello")
	var checks targets.CheckResult
	if err := json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "check", "--json")), &checks); err != nil || len(checks.Targets) != 2 || checks.Targets[0].Report.Packs+checks.Targets[0].Report.Unindexed > 0 {
		t.Errorf("the new key uses space: %+v, %v", checks, err)
	}
	p.RecoverWithStatus(cli.ExitIncomplete, "hello", disk, next)
}

// A new key works on a bucket, and on a cloud drive, where folders must exist before the first write.
func TestReplaceKeyRemotely(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "/usr/bin/rclone")
	minio := testminio.Start(t)
	env := []string{"AWS_ACCESS_KEY_ID=" + minio.Access, "AWS_SECRET_ACCESS_KEY=" + minio.Secret, "RCLONE_CONFIG_DRIVE_TYPE=local"}
	for _, target := range []string{minio.Bucket(t, "replace"), "rclone:drive:" + t.TempDir()} {
		p, old := clitest.NewUser(t), filepath.Join(t.TempDir(), "old")
		p.ExtraEnv = env
		p.Coffer(cli.ExitOK, "setup", "--yes", "--target", target, "--paper-key", old)
		p.SaveLetter("dear")
		next := p.ReplaceKey()
		p.SaveLetter("hello")
		p.SaveLetter("goodbye")
		p.RecoverWithStatus(cli.ExitIncomplete, "hello", target, old)
		p.Coffer(cli.ExitOK, "forget", "--old-key", "--yes", "--now")
		p.MustRecover("goodbye", target, next)
	}
}

// With object lock, a prune also extends the locks of the backups with the old key. They can still be forgotten.
func TestOldBackupsStayLocked(t *testing.T) {
	need.Slow(t)
	ctx, server, p, old := t.Context(), testminio.Start(t), clitest.NewUser(t), filepath.Join(t.TempDir(), "old")
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	attacker, err := minio.New(strings.TrimPrefix(server.Endpoint, "http://"), &minio.Options{Creds: credentials.NewStaticV4(server.Access, server.Secret, "")})
	must(err)
	must(attacker.MakeBucket(ctx, "locked", minio.MakeBucketOptions{ObjectLocking: true}))
	p.ExtraEnv = server.Env()
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", server.Endpoint+"/locked", "--paper-key", old)
	p.SaveLetter("dear")
	versions := minio.ListObjectsOptions{Prefix: keyring.Folder(p.Open().Ring.Profile().Repository), Recursive: true, WithVersions: true}
	next := p.ReplaceKey()
	p.SaveLetter("hello")
	all := slices.Collect(attacker.ListObjectsIter(ctx, "locked", versions))
	for _, o := range all { // make them three days old, and without a lock
		body, info, _, err := minio.Core{Client: attacker}.GetObject(ctx, "locked", o.Key, minio.GetObjectOptions{})
		must(err)
		aged := minio.PutObjectOptions{UserMetadata: info.UserMetadata, Internal: minio.AdvancedPutOptions{SourceMTime: time.Now().AddDate(0, 0, -3)}}
		_, err = attacker.PutObject(ctx, "locked", o.Key, body, info.Size, aged)
		must(errors.Join(err, body.Close(), attacker.RemoveObject(ctx, "locked", o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID})))
	}
	must(config.Edit(p.Open().File, func(u *config.Settings) { u.Targets[0].Lock = config.Lock{Mode: "governance", Days: 2} }))
	p.Coffer(cli.ExitOK, "forget", "--now")
	kept := 0
	for o := range attacker.ListObjectsIter(ctx, "locked", versions) {
		if attacker.RemoveObject(ctx, "locked", o.Key, minio.RemoveObjectOptions{VersionID: o.VersionID}) != nil {
			kept++
		}
	}
	if kept < len(all) || len(all) < 5 {
		t.Errorf("%d of %d old objects are locked", kept, len(all))
	}
	p.RecoverWithStatus(cli.ExitIncomplete, "hello", server.Endpoint+"/locked", old)
	p.WantOutput("2 backups deleted", cli.ExitOK, "forget", "--old-key", "--yes", "--now")
	p.MustRecover("hello", server.Endpoint+"/locked", next)
}

func TestForgettingOldKeyWarnsOfRecentHistory(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("draft", "only under the old key")
	p.BackUpAt(time.Now().Add(-2 * time.Hour))
	p.Check(os.Remove(p.Path("draft")))
	p.ReplaceKey()
	p.SaveLetter("hello")
	p.WantOutput("1 file no longer on this computer (22 B): ~/draft", cli.ExitOK, "forget", "--old-key", "--dry-run")
}

// A machine whose key file is damaged says how to get the key back.
func TestDamagedKeyFile(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write(".local/state/coffer/backup.key", "")
	if got := p.Coffer(cli.ExitFailed, "backup"); !strings.Contains(got, "Rename this file, then recover the key: coffer recover") {
		t.Errorf("got %s", got)
	}
	if err := os.Rename(p.Path(".local/state/coffer/backup.key"), p.Path("damaged")); err != nil {
		t.Fatal(err)
	}
	p.WantOutput("coffer recover --no-files", cli.ExitFailed, "recover") // TestLostState continues from here
}

// An attacker with the old key plants objects that look newer. The backups with the new key work as before.
func TestNewerObjectsOfAttacker(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	save := func(text string) {
		p.Write("files/letter", text)
		p.Coffer(cli.ExitOK, "backup")
	}
	save("with the old key")
	old, last := p.LastBackup("target")
	paper := p.ReplaceKey()

	plant := func(novelty backuptest.FormatChange) {
		_, err := backuptest.WriteNewer(t.Context(), old, last, novelty)
		p.Check(err)
	}
	plant(backuptest.ReadVersion)
	save("with the new key")
	const refusal = `"target, old key" has backups from a newer coffer. Nothing was deleted.`
	p.WantOutput(refusal, cli.ExitFailed, "forget", "--old-key", "--yes")

	for _, novelty := range backuptest.FormatChanges {
		plant(novelty)
	}
	save("later")
	p.WantOutput("was left alone", cli.ExitOK, "forget", "--now")
	p.WantOutput(`"target" is intact`, cli.ExitIncomplete, "check", "--repair")
	p.WantOutput(ask.CheckMark, cli.ExitOK, "restore", p.Path("files"), "--to", p.Path("out"))

	next := clitest.NewUser(t)
	next.Coffer(cli.ExitOK, "recover", "--yes", "--target", p.Path("target"), "--paper-key", paper)
	next.WantFile("files/letter", "later")
}

// No backup contains an access key, and one with a key that may be stolen contains no secret at all.
func TestSecretsInBackups(t *testing.T) {
	const secrets = ".config/coffer/" + machine.SecretsFolder + "/"
	accessKeys := []string{secrets + "removed.access-key", secrets + "removed.secret-key", "aws-id", "aws-secret"}
	p := clitest.NewSetUpUser(t)
	for _, name := range append(accessKeys, secrets+"webhook") {
		p.Write(name, "secret")
	}
	m := p.Open()
	m.Settings.Targets[0].AccessKeyFile = p.Path("aws-id")
	m.Settings.Targets[0].SecretKeyFile = p.Path("aws-secret")
	home, target := m.Settings.Folders[0], m.Targets()[0]

	check := func(when string, newKey, withSecrets bool) {
		t.Helper()
		backUp, open := target.Backup, target.Repositories().Active
		if newKey {
			backUp, open = target.BackupWithNewKey, target.Repositories().Newest
		}
		s, _, err := backUp(t.Context(), home, m.BackupOptions(home))
		p.Check(err)
		repo, err := open(t.Context())
		p.Check(err)

		var saved machine.SavedSettings
		p.Check(json.Unmarshal(s.Settings, &saved))
		for _, name := range append(accessKeys, secrets+"webhook") {
			want := withSecrets && !slices.Contains(accessKeys, name)
			_, err := repo.Stat(t.Context(), s, "/"+name)
			_, inSettings := saved.Secrets[filepath.Base(name)]
			if (err == nil) != want || inSettings != want {
				t.Errorf("%s: %s is in the files: %t, in the settings: %t", when, name, err == nil, inSettings)
			}
		}
	}
	check("with the only key", false, true)

	next, err := m.Ring.Next()
	p.Check(err)
	check("while the key is being replaced", false, false)

	p.Check(m.Ring.UseNext(next, "laptop"))
	check("with the old key", false, false)
	check("with the new key", true, true)
}
