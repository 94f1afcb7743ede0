package restore_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// bucketUser is a user with a bucket whose objects "a", "b" and "dir/c" are in the backup with the ID good.
type bucketUser struct {
	*clitest.User
	app  *clitest.Bucket
	good string
}

var goodObjects = map[string]string{"a": "first", "b": "second", "dir/c": "third"}

func newBucketUser(t *testing.T) *bucketUser {
	p := new(bucketUser)
	p.User, p.app = clitest.WithGateway(t)
	for key, content := range goodObjects {
		p.app.Put(key, content)
	}
	p.good = p.backUp()
	return p
}

// backUp backs up the bucket, and returns the ID of the backup.
func (p *bucketUser) backUp() string {
	return regexp.MustCompile(`"backup": *"(\w+)"`).FindStringSubmatch(p.Coffer(cli.ExitOK, "backup", "/s3/app", "--json"))[1]
}

// spoil overwrites "a", deletes "b" and adds "note", and returns the resulting objects.
func (p *bucketUser) spoil() map[string]string {
	p.app.Put("a", "garbage")
	p.app.Delete("b")
	p.app.Put("note", "pay")
	return p.app.Contents()
}

func (p *bucketUser) wantObjects(want map[string]string) {
	p.T.Helper()
	if got := p.app.Contents(); !maps.Equal(got, want) {
		p.T.Fatalf("the bucket contains %q, want %q", got, want)
	}
}

// follow runs the command that follows the text lead in a command's output.
func (p *bucketUser) follow(output, lead string) string {
	p.T.Helper()
	match := regexp.MustCompile(lead + `: coffer (.*)`).FindStringSubmatch(output)
	if match == nil {
		p.T.Fatalf("no advice %q in\n%s", lead, output)
	}
	return p.Coffer(cli.ExitOK, strings.Fields(match[1])...)
}

// A rewind keeps what it replaces, even if the bucket's backups are off and another operation holds the maintenance lock.
func TestBucketRewind(t *testing.T) {
	p := newBucketUser(t)
	p.Coffer(cli.ExitOK, "s3", "add", "app", "--no-backup")
	spoiled := p.spoil()
	clitest.LockMaintenance(t, p.Open())

	rewind := []string{"restore", "/s3/app", "--at", p.good, "--exact"}
	p.WantOutput("1 object would be added, 1 replaced and 1 deleted", cli.ExitOK, append(rewind, "--dry-run")...)
	p.wantObjects(spoiled)

	out := p.Coffer(cli.ExitOK, rewind...)
	p.wantObjects(goodObjects)
	p.WantOutput("is already as it was", cli.ExitOK, rewind...)
	p.WantOutput("choose one with --at", cli.ExitUsage, "restore", "/s3/app", "--exact")
	if p.Settings().BacksUpBucket("app") {
		t.Error("the restore has turned the backups on")
	}

	p.follow(out, "To go back to it")
	p.wantObjects(spoiled)
}

// The backup that precedes a rewind is the newest one until the next backup, but its garbage comes back only on request.
func TestBucketRestoreAfterRewind(t *testing.T) {
	p := newBucketUser(t)
	p.Coffer(cli.ExitOK, "s3", "add", "app", "--no-backup")
	p.spoil()
	p.Coffer(cli.ExitOK, "restore", "/s3/app", "--at", p.good, "--exact")

	p.app.Delete("a")
	p.WantOutput("choose one with --at", cli.ExitUsage, "restore", "/s3/app/a")
	p.WantOutput("choose one with --at", cli.ExitUsage, "restore", "/s3/app")
	p.Coffer(cli.ExitOK, "restore", "/s3/app/a", "--at", p.good)
	p.wantObjects(goodObjects)

	p.Coffer(cli.ExitOK, "s3", "add", "app", "--backup")
	p.backUp()
	p.Coffer(cli.ExitOK, "restore", "/s3/app/note")
	if got := p.app.Contents()["note"]; got != "pay" {
		t.Errorf("the object that the rewind has deleted contains %q", got)
	}
}

// Without a time, a restore overwrites nothing, and never claims that an object is back which is not.
func TestBucketRestoreOnlyAdds(t *testing.T) {
	p := newBucketUser(t)
	want := p.spoil()
	p.WantOutput("Nothing was restored", cli.ExitIncomplete, "restore", "/s3/app/a")

	want["b"] = "second"
	out := p.Coffer(cli.ExitIncomplete, "restore", "/s3/app")
	p.wantObjects(want)

	p.app.Delete("b")
	p.WantOutput("1 missing file is back", cli.ExitOK, "restore", "/s3/app", "--at", p.good, "--missing")
	p.wantObjects(want)

	p.app.Put("b", "")
	p.WantOutput("1 object is empty now", cli.ExitIncomplete, "restore", "/s3/app", "--at", p.good, "--missing")

	want["a"] = "first"
	p.follow(out, "stop the application and run")
	p.wantObjects(want)
}

// After the next backup, coffer leads from the bucket to a deleted object, and to the version before an overwrite.
func TestBucketRestoreOfOneObject(t *testing.T) {
	p := newBucketUser(t)
	want := p.spoil()
	p.backUp()

	out, _ := p.Cmd("restore", "/s3/app").CombinedOutput()
	if strings.Contains(string(out), "✓") || !strings.Contains(p.follow(string(out), "before that backup"), "/s3/app/b") {
		t.Errorf("a restore that cannot help prints\n%s", out)
	}

	p.Coffer(cli.ExitOK, "restore", "/s3/app/b")
	p.Coffer(cli.ExitOK, "restore", "/s3/app/a", "--previous")
	want["a"], want["b"] = "first", "second"
	p.wantObjects(want)
}

// The paths of one command share the backup that precedes it.
func TestBucketIsSavedOnce(t *testing.T) {
	p := newBucketUser(t)
	p.app.Put("a", "garbage")
	p.app.Put("dir/c", "garbage")
	out := p.Coffer(cli.ExitOK, "restore", "/s3/app/a", "/s3/app/dir", "--at", p.good)
	p.wantObjects(goodObjects)
	if saved := regexp.MustCompile(`coffer forget \w+`).FindAllString(out, -1); len(saved) != 2 || saved[0] != saved[1] {
		t.Errorf("the restore prints\n%s", out)
	}
}

func TestBucketRestoreRefuses(t *testing.T) {
	p := newBucketUser(t)
	spoiled := p.spoil()
	rewind := []string{"restore", "/s3/app", "--at", p.good, "--exact"}
	p.WantOutput("only for folders", cli.ExitUsage, append(rewind, "--discard", "--yes")...)
	p.WantOutput("only for folders", cli.ExitUsage, append(rewind, "--make-room")...)
	p.WantOutput("not a bucket", cli.ExitUsage, append(rewind, "--to", "/s3/other")...)

	// With this exclusion, the backup fails because the bucket seems to have become empty.
	settings, err := os.ReadFile(p.Path(".config/coffer/coffer.toml"))
	p.Check(err)
	p.Write(".config/coffer/coffer.toml", strings.Replace(string(settings), "bucket = 'app'", "bucket = 'app'\nexclude = ['*']", 1))
	p.WantOutput("Nothing was changed, because the bucket could not be backed up", cli.ExitFailed, rewind...)
	p.wantObjects(spoiled)
}

// An undo must not take an earlier restore of files for the last one.
func TestBucketUndo(t *testing.T) {
	p := newBucketUser(t)
	p.Write("files/letter", "old")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/letter", "new")
	p.Coffer(cli.ExitOK, "restore", p.Path("files/letter"))

	spoiled := p.spoil()
	p.Coffer(cli.ExitOK, "restore", "/s3/app", "--at", p.good, "--exact")
	p.follow(p.Coffer(cli.ExitFailed, "restore", "--undo"), "To get back what it has replaced")
	p.wantObjects(spoiled)
	p.WantFile("files/letter", "old")

	p.Write("files/letter", "newer")
	p.Coffer(cli.ExitOK, "restore", p.Path("files/letter"))
	p.Coffer(cli.ExitOK, "restore", "--undo")
	p.WantFile("files/letter", "newer")
}

// The restore of a deleted bucket creates it, which starts its backups again. They must not save it half restored.
func TestNoBackupDuringBucketRestore(t *testing.T) {
	need.Slow(t)
	p := newBucketUser(t)
	for i := range 100 {
		p.app.Put(fmt.Sprint(i), "content")
	}
	p.backUp()
	want := p.app.Contents()

	unlock, err := p.Open().LockBucketForRestore(t.Context(), "app")
	p.Check(err)
	p.WantOutput("/s3/app is being restored", cli.ExitFailed, "backup", "/s3/app")
	unlock()

	for key := range want {
		p.app.Delete(key)
	}
	p.Check(p.app.RemoveBucket(t.Context(), p.app.Name))
	p.Coffer(cli.ExitOK, "pause", "off")
	p.Coffer(cli.ExitOK, "restore", "/s3/app")
	p.wantObjects(want)

	p.Coffer(cli.ExitOK, "backup", "/s3/app")
	if history := p.Coffer(cli.ExitOK, "history", "/s3/app"); strings.Contains(history, "deleted") {
		t.Errorf("a backup has only part of the bucket:\n%s", history)
	}
}

// A bucket gets the alerts of a folder, and their advice works.
func TestBucketAlerts(t *testing.T) {
	p := newBucketUser(t)
	key := func(i int) string { return fmt.Sprintf("letters/%d.txt", i) }
	for i := range 60 {
		p.app.Put(key(i), strings.Repeat(fmt.Sprintln("Dear", i), 400))
	}
	want := p.app.Contents()
	p.backUp()

	for i := range 58 {
		p.app.Delete(key(i))
	}
	p.follow(p.Coffer(cli.ExitOK, "backup", "/s3/app"), "still missing")
	p.wantObjects(want)
	p.backUp()

	for i := range 60 {
		p.app.Put(key(i), string(clitest.NoiseOf(uint64(i), 3000)))
	}
	p.backUp()

	// Deleting a bucket normally ends its backups, but an attacker must not close the alert that way.
	for name := range want {
		p.app.Delete(name)
	}
	p.Check(p.app.RemoveBucket(t.Context(), p.app.Name))
	status := p.Coffer(cli.ExitFailed, "status")
	if out := p.follow(status, "rewind"); !strings.Contains(status, "access keys") || !strings.Contains(out, "reminder") {
		t.Errorf("the status is\n%s\nand the rewind prints\n%s", status, out)
	}
	p.wantObjects(want)
}
