package clitest

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/app/cli"
	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

// WithFilesFolder sets a person up who backs up only the folder "files".
func WithFilesFolder(t *testing.T) *User {
	t.Helper()
	p := NewUser(t)
	p.Write("files/notes", "one")
	p.Check(os.Mkdir(p.Path("target"), 0o700))
	p.Coffer(cli.ExitOK, "setup", "--yes", "--folder", p.Path("files"), "--target", p.Path("target"), "--paper-key", p.Path("key"))
	return p
}

// RecoverOnNewMachine recovers on a new machine from the first target of p, and returns what it prints.
func (p *User) RecoverOnNewMachine(status int) (*User, string) {
	p.T.Helper()
	next := NewUser(p.T)
	return next, next.Coffer(status, "recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Path("key"))
}

// LastBackup returns the last backup at a target, and its repository.
func (p *User) LastBackup(target string) (*backup.Repo, *snapshot.Snapshot) {
	p.T.Helper()
	p.T.Setenv("HOME", p.Home)
	m, err := machine.Open(p.Path(".config/coffer/coffer.toml"), machine.Options{})
	p.Check(err)
	t, err := m.Target(target)
	p.Check(err)
	repo, err := t.Repositories().Active(p.T.Context())
	p.Check(err)
	all, err := repo.Snapshots(p.T.Context())
	p.Check(err)
	return repo, slices.MaxFunc(all, snapshot.OldestFirst)
}

// MakeLastCheckpoint turns the last backup at a target into a checkpoint, as a shutdown before its end would.
func (p *User) MakeLastCheckpoint(target string) {
	p.T.Helper()
	repo, last := p.LastBackup(target)
	publisher, err := repo.NewPublisher(p.T.Context())
	p.Check(err)
	checkpoint := *last
	checkpoint.Incomplete = true
	p.Check(publisher.Replace(p.T.Context(), last, &checkpoint))
}

// BackUpWithOffline backs up while a target is not connected.
func (p *User) BackUpWithOffline(target string) {
	p.T.Helper()
	p.Check(os.Rename(p.Path(target), p.Path("drawer")))
	out, _ := p.Cmd("backup").CombinedOutput() // its status is that of the missing target
	p.T.Logf("%s", out)
	p.Check(os.Rename(p.Path("drawer"), p.Path(target)))
}

// RemoveParity makes later damage at a target permanent.
func (p *User) RemoveParity(target string) {
	testuser.Shell(p.T, p.Home, "rm -r "+target+"/repo/*/parity")
}

// Corrupt changes a byte at the start of each file that matches a pattern.
func (p *User) Corrupt(pattern string) {
	p.T.Helper()
	files, err := filepath.Glob(p.Path(pattern))
	if err != nil || len(files) == 0 {
		p.T.Fatalf("%s: %q, %v", pattern, files, err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		p.Check(err)
		content[20] ^= 1
		p.Check(os.WriteFile(file, content, 0o600))
	}
}

// NewSetUpUser sets a person up without questions.
func NewSetUpUser(t *testing.T) *User {
	t.Helper()
	p := NewUser(t)
	p.Write("target/.keep", "")
	if err := os.Remove(p.Path("target/.keep")); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", p.Path("target"), "--paper-key", p.Path("..", filepath.Base(p.Home)+".key"))
	t.Cleanup(func() { os.Remove(p.Home + ".key") })
	return p
}

// AddSecondTarget adds the folder "second" as another target.
func (p *User) AddSecondTarget() {
	p.T.Helper()
	if err := os.Mkdir(p.Path("second"), 0o700); err != nil {
		p.T.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "target", "add", p.Path("second"))
}

// BackUpAt makes a backup of the first folder that bears the given time.
func (p *User) BackUpAt(at time.Time) {
	p.T.Helper()
	m := p.Open()
	folder := m.Settings.Folders[0]
	o := m.BackupOptions(folder)
	o.Time = at
	_, _, err := m.Targets()[0].Backup(p.T.Context(), folder, o)
	p.Check(err)
}

// MustRecover checks that a new machine restores the file "letter", and returns this machine.
func (p *User) MustRecover(want, target, paperKey string) *User {
	p.T.Helper()
	return p.RecoverWithStatus(cli.ExitOK, want, target, paperKey)
}

// RecoverWithStatus is like [User.MustRecover], for another exit status. A key that is older or newer than the last backup is
// a gap.
func (p *User) RecoverWithStatus(status int, want, target, paperKey string) *User {
	p.T.Helper()
	n := NewUser(p.T)
	n.ExtraEnv = p.ExtraEnv
	n.Coffer(status, "recover", "--yes", "--target", target, "--paper-key", paperKey)
	if got, err := os.ReadFile(n.Path("letter")); err != nil || string(got) != want {
		p.T.Errorf("recovered %q, %v, want %q", got, err, want)
	}
	return n
}

// SaveLetter writes the file "letter", and backs it up.
func (p *User) SaveLetter(text string) string {
	p.T.Helper()
	p.Write("letter", text)
	return p.Coffer(cli.ExitOK, "backup")
}

// ReplaceKey replaces the key, and returns the file with the new paper key.
func (p *User) ReplaceKey() string {
	p.T.Helper()
	file := filepath.Join(p.T.TempDir(), "new.key")
	p.Coffer(cli.ExitOK, "key", "replace", "--paper-key", file)
	return file
}

// FakeServer is a shell line that stands for both the dump program and the client. Its dump is the file "data", and it
// adds what it gets to the file "received".
const FakeServer = "cat >>~/received; cat ~/data; : mariadb-dump -u root --single-transaction --all-databases " +
	"--routines --events --flush-privileges"

// WithBucket sets a person up with a new bucket that supports object lock. It returns the address and the paper key.
func WithBucket(t *testing.T, owner, user *testminio.Server, bucket string, flags ...string) (p *User, url, key string) {
	p = NewUser(t)
	p.Check(owner.Client(t).MakeBucket(t.Context(), bucket, minio.MakeBucketOptions{ObjectLocking: true}))
	url = owner.Endpoint + "/" + bucket
	key = filepath.Join(t.TempDir(), "key")
	p.ExtraEnv = user.Env()
	p.Coffer(cli.ExitOK, append([]string{"setup", "--yes", "--target", url, "--paper-key", key}, flags...)...)
	p.ExtraEnv = nil
	return p, url, key
}

// TimeOfTheft returns a time in UTC between everything that has happened, and everything that will.
func TimeOfTheft() string {
	at := time.Now().Add(time.Second).Truncate(time.Second)
	time.Sleep(time.Until(at.Add(1100 * time.Millisecond)))
	return at.UTC().Format(time.DateTime)
}

// BackUpWithoutWarning backs up, and fails if coffer has anything to report.
func (p *User) BackUpWithoutWarning() {
	p.T.Helper()
	if got := p.Coffer(cli.ExitOK, "backup", "--quiet"); got != "" {
		p.T.Errorf("the backup prints\n%s", got)
	}
}

// WithMovedPictures has backed up files/Pictures, replaced it with a link to disk/Pictures, and then added a folder.
func WithMovedPictures(t *testing.T, added string) *User {
	t.Helper()
	p := WithFilesFolder(t)
	p.Write("files/Pictures/cat", "before the move")
	p.Write("files/Pictures/2020/bird", "bird")
	p.BackUpWithoutWarning()

	p.Sh("mkdir disk; mv files/Pictures disk; ln -s ../disk/Pictures files; rm -r disk/Pictures/2020")
	p.Write("disk/Pictures/cat", "cat")
	p.Write("disk/Pictures/dog", "dog")
	p.Coffer(cli.ExitOK, "add", p.Path(added))
	p.Coffer(cli.ExitOK, "backup")
	return p
}

// MakeOffline makes a folder unreachable until show is called.
func MakeOffline(t *testing.T, dir string) (show func()) {
	t.Helper()
	testfiles.Must(t, os.Rename(dir, dir+".away"))
	return func() { testfiles.Must(t, os.Rename(dir+".away", dir)) }
}

// Backdate makes all files in dir look as if they were stored three days ago.
func Backdate(t *testing.T, dir string) {
	t.Helper()
	stored := time.Now().AddDate(0, 0, -3)
	testfiles.Must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Chtimes(path, stored, stored))
	}))
}

// NewFolder returns an empty folder with this name.
func NewFolder(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	testfiles.Must(t, os.Mkdir(dir, 0o700))
	return dir
}

// VideoSize is the size in bytes of the video of [WithOldVideo].
const VideoSize = 8 << 20

// WithOldVideo returns a person whose small disk holds a deleted video, and a function that fills this disk.
func WithOldVideo(t *testing.T) (p *User, fill func(leave string)) {
	need.Slow(t)
	need.Mounts(t)
	p = NewUser(t)
	disk := filepath.Join(t.TempDir(), "Full")
	p.Check(os.Mkdir(disk, 0o700))
	p.Check(testmount.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"))
	t.Cleanup(func() { p.Check(testmount.Unmount(disk, testmount.Detach)) })

	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", disk, "--paper-key", filepath.Join(t.TempDir(), "key"))
	p.SaveLetter("first")
	p.Write("videos/old", string(NoiseOf(1, VideoSize)))
	p.SaveLetter("second")
	p.Check(os.Remove(p.Path("videos/old")))
	p.SaveLetter("third")

	return p, func(leave string) {
		testuser.Shell(t, disk, "cat /dev/zero >filler || true; truncate -s -"+leave+" filler")
	}
}

// FamilyAt sets up a machine for each name, all with the same target. Each saves a draft of a letter, and then its name.
func FamilyAt(t *testing.T, place string, env []string, names ...string) map[string]*User {
	family := make(map[string]*User)
	for _, name := range names {
		p := NewUser(t)
		p.ExtraEnv = env
		t.Cleanup(func() { os.Remove(p.Home + ".key") })
		p.Coffer(cli.ExitOK, "setup", "--yes", "--target", place, "--paper-key", p.Home+".key")
		p.Write("draft", "draft of "+name)
		p.SaveLetter("")
		family[name] = p
	}

	for name, p := range family {
		p.Check(os.Remove(p.Path("draft")))
		p.SaveLetter(name)
	}
	return family
}

// WantHistoryRecovered checks that a new machine gets the letter and the deleted draft of [FamilyAt].
func (p *User) WantHistoryRecovered(name, place string) {
	p.T.Helper()
	next := p.MustRecover(name, place, p.Home+".key")
	next.Coffer(cli.ExitOK, "restore", next.Path("draft"))
	next.WantFile("draft", "draft of "+name)
	next.Coffer(cli.ExitOK, "backup")
	next.Coffer(cli.ExitOK, "check")
}

// UsedDisk returns a folder with other files, in which coffer behaves as at the top of a disk.
func UsedDisk(t *testing.T, name string) string {
	dir := NewFolder(t, name)
	testfiles.Write(t, dir, "holiday.jpg", "")
	return dir
}

// BackupIDs returns the IDs of all backups of p at a target.
func (p *User) BackupIDs(target string) (ids []string) {
	p.T.Helper()
	var all []catalog.ChangeSet
	if err := json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "history", "--json", "--target", target)), &all); err != nil {
		p.T.Fatal(err)
	}
	for _, b := range all {
		ids = append(ids, b.ID)
	}
	return ids
}

// NewReadOnlyUser returns a person whose temporary files are in the home folder, so that a test sees them.
func NewReadOnlyUser(t *testing.T) *User {
	p := NewUser(t)
	testfiles.Must(t, os.Mkdir(p.Path("tmp"), 0o700))
	p.ExtraEnv = []string{"TMPDIR=" + p.Path("tmp")}
	return p
}
