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

// RecoverOnNewMachine recovers on a new machine from the first target of u, and returns what it prints.
func (u *User) RecoverOnNewMachine(status int) (*User, string) {
	u.T.Helper()
	next := NewUser(u.T)
	return next, next.Coffer(status, "recover", "--yes", "--target", u.Path("target"), "--paper-key", u.Path("key"))
}

// LastBackup returns the last backup at a target, and its repository.
func (u *User) LastBackup(target string) (*backup.Repo, *snapshot.Snapshot) {
	u.T.Helper()
	u.T.Setenv("HOME", u.Home)
	m, err := machine.Open(u.Path(".config/coffer/coffer.toml"), machine.Options{})
	u.Check(err)
	t, err := m.Target(target)
	u.Check(err)
	repo, err := t.Repositories().Active(u.T.Context())
	u.Check(err)
	all, err := repo.Snapshots(u.T.Context())
	u.Check(err)
	return repo, slices.MaxFunc(all, snapshot.OldestFirst)
}

// MakeLastCheckpoint turns the last backup at a target into a checkpoint, as a shutdown before its end would.
func (u *User) MakeLastCheckpoint(target string) {
	u.T.Helper()
	repo, last := u.LastBackup(target)
	publisher, err := repo.NewPublisher(u.T.Context())
	u.Check(err)
	checkpoint := *last
	checkpoint.Incomplete = true
	u.Check(publisher.Replace(u.T.Context(), last, &checkpoint))
}

// BackUpWithOffline backs up while a target is not connected.
func (u *User) BackUpWithOffline(target string) {
	u.T.Helper()
	u.Check(os.Rename(u.Path(target), u.Path("drawer")))
	out, _ := u.Cmd("backup").CombinedOutput() // its status is that of the missing target
	u.T.Logf("%s", out)
	u.Check(os.Rename(u.Path("drawer"), u.Path(target)))
}

// RemoveParity makes later damage at a target permanent.
func (u *User) RemoveParity(target string) {
	testuser.Shell(u.T, u.Home, "rm -r "+target+"/repo/*/parity")
}

// Corrupt changes a byte at the start of each file that matches a pattern.
func (u *User) Corrupt(pattern string) {
	u.T.Helper()
	files, err := filepath.Glob(u.Path(pattern))
	if err != nil || len(files) == 0 {
		u.T.Fatalf("%s: %q, %v", pattern, files, err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		u.Check(err)
		content[20] ^= 1
		u.Check(os.WriteFile(file, content, 0o600))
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
func (u *User) AddSecondTarget() {
	u.T.Helper()
	if err := os.Mkdir(u.Path("second"), 0o700); err != nil {
		u.T.Fatal(err)
	}
	u.Coffer(cli.ExitOK, "target", "add", u.Path("second"))
}

// BackUpAt makes a backup of the first folder that bears the given time.
func (u *User) BackUpAt(at time.Time) {
	u.T.Helper()
	m := u.Open()
	folder := m.Settings.Folders[0]
	o := m.BackupOptions(folder)
	o.Time = at
	_, _, err := m.Targets()[0].Backup(u.T.Context(), folder, o)
	u.Check(err)
}

// MustRecover checks that a new machine restores the file "letter", and returns this machine.
func (u *User) MustRecover(want, target, paperKey string) *User {
	u.T.Helper()
	return u.RecoverWithStatus(cli.ExitOK, want, target, paperKey)
}

// RecoverWithStatus is like [User.MustRecover], for another exit status. A key that is older or newer than the last backup is
// a gap.
func (u *User) RecoverWithStatus(status int, want, target, paperKey string, flags ...string) *User {
	u.T.Helper()
	n := NewUser(u.T)
	n.ExtraEnv = u.ExtraEnv
	n.Coffer(status, append([]string{"recover", "--yes", "--target", target, "--paper-key", paperKey}, flags...)...)
	if got, err := os.ReadFile(n.Path("letter")); err != nil || string(got) != want {
		u.T.Errorf("recovered %q, %v, want %q", got, err, want)
	}
	return n
}

// SaveLetter writes the file "letter", and backs it up.
func (u *User) SaveLetter(text string) string {
	u.T.Helper()
	u.Write("letter", text)
	return u.Coffer(cli.ExitOK, "backup")
}

// ReplaceKey replaces the key, and returns the file with the new paper key.
func (u *User) ReplaceKey() string {
	u.T.Helper()
	file := filepath.Join(u.T.TempDir(), "new.key")
	u.Coffer(cli.ExitOK, "key", "replace", "--paper-key", file)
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
func (u *User) BackUpWithoutWarning() {
	u.T.Helper()
	if got := u.Coffer(cli.ExitOK, "backup", "--quiet"); got != "" {
		u.T.Errorf("the backup prints\n%s", got)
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

// NewDisk is like [NewFolder], but the folder is not on the disk of the home folders, so that coffer stores the card there.
func NewDisk(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(testfiles.OtherDisk(t), name)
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
func (u *User) WantHistoryRecovered(name, place string) {
	u.T.Helper()
	next := u.MustRecover(name, place, u.Home+".key")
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

// BackupIDs returns the IDs of all backups of u at a target.
func (u *User) BackupIDs(target string) (ids []string) {
	u.T.Helper()
	var all []catalog.ChangeSet
	if err := json.Unmarshal([]byte(u.Coffer(cli.ExitOK, "history", "--json", "--target", target)), &all); err != nil {
		u.T.Fatal(err)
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
