//go:build unix

package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"golang.org/x/sys/unix"

	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// fixture is a folder and its backup. Restores write to the same folder.
type fixture struct {
	*testing.T
	config  store.Config
	st      *store.Store
	backend *slowBackend
	dir     string
	saved   *scan.Result
	undoLog string
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	disk, err := folder.Create(t.TempDir())
	must(t, err)
	backend := &slowBackend{Backend: disk}
	conf := store.Config{Backend: backend, Keys: seal.NewKey().Keys(seal.NewID()), Format: store.DefaultFormat}
	conf.Format.ChunksInMemory = 1 // each chunk is a batch
	f := &fixture{T: t, config: conf, backend: backend, dir: t.TempDir(), undoLog: filepath.Join(t.TempDir(), "last-restore")}
	f.openStore()
	return f
}

// openStore opens the store as a new process would.
func (f *fixture) openStore() {
	f.Helper()
	var err error
	f.st, err = store.Open(f.config)
	must(f.T, err)
	must(f.T, f.st.Refresh(f.Context()))
}

// slowBackend is a backend that calls a function before it reads a pack.
type slowBackend struct {
	upstream.Backend
	before func()
}

func (b *slowBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if b.before != nil && strings.HasPrefix(name, store.PackDir) {
		b.before()
	}
	return b.Backend.Get(ctx, name, off, n)
}

var must = testfiles.Must

func (f *fixture) write(files map[string]string) {
	for name, content := range files {
		testfiles.Write(f.T, f.dir, name, content)
	}
}

func (f *fixture) backup() {
	f.Helper()
	r, err := scan.Run(f.Context(), f.st, scan.Options{Path: f.dir, Log: zap.NewNop()})
	must(f.T, err)
	f.saved = r
}

func (f *fixture) restore(with ...func(*Options)) report.Report {
	f.Helper()
	s := Snapshot{Root: &f.saved.Root, Users: f.saved.Users, Groups: f.saved.Groups, TopDir: f.dir}
	o := Options{To: f.dir, UndoLog: f.undoLog}
	for _, fn := range with {
		fn(&o)
	}
	rep, err := Run(f.Context(), f.st, s, o)
	must(f.T, err)
	if len(rep.Failed)+len(rep.Warnings) > 0 {
		f.Errorf("failed %v, warnings %v", rep.Failed, rep.Warnings)
	}
	return rep
}

// files returns the contents of all files. The time in Replaced is "TIME".
func (f *fixture) files() map[string]string {
	f.Helper()
	out := make(map[string]string)
	must(f.T, filepath.WalkDir(f.dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(p)
		name := strings.Split(strings.TrimPrefix(p, f.dir+"/"), "/")
		if i := slices.Index(name, Replaced); i >= 0 && len(name) > i+1 {
			if _, err := time.Parse("2006-01-02 15.04", name[i+1][:16]); err != nil {
				f.Error(err)
			}
			name[i+1] = "TIME"
		}
		out[strings.Join(name, "/")] = string(b)
		return err
	}))
	return out
}

func (f *fixture) want(want map[string]string) {
	f.Helper()
	testfiles.WantEqual(f.T, f.files(), want)
}

// What a restore replaces moves to Replaced; undo brings everything back as it was.
func TestReplacedAndUndo(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"same": "same", "deep/er/cake": "saved", "gone/file": "saved", "was a file": "saved", "was a dir/x": "saved"})
	f.backup()
	must(t, os.RemoveAll(filepath.Join(f.dir, "gone")))
	must(t, os.Remove(filepath.Join(f.dir, "was a file")))
	must(t, os.RemoveAll(filepath.Join(f.dir, "was a dir")))
	before := map[string]string{"same": "same", "deep/er/cake": "mine", "was a file/precious": "mine", "was a dir": "mine", "new": "mine"}
	f.write(before)
	rep := f.restore()
	f.want(map[string]string{"same": "same", "deep/er/cake": "saved", "gone/file": "saved", "was a file": "saved", "was a dir/x": "saved", "new": "mine",
		"Replaced/TIME/deep/er/cake": "mine", "Replaced/TIME/was a file/precious": "mine", "Replaced/TIME/was a dir": "mine"})
	kept := rep.KeptIn.Folders()[0]
	if len(rep.Replaced) != 3 || rep.KeptIn[kept] != 3 || !strings.HasPrefix(kept, f.dir+"/Replaced/") {
		t.Errorf("%+v", rep)
	}
	undone, err := Undo(f.undoLog)
	if err != nil || len(undone.Failed) > 0 {
		t.Errorf("%v, %v", undone.Failed, err)
	}
	f.want(before)
	if _, err := os.Stat(filepath.Join(f.dir, "gone")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("undo left a folder that the restore had created: %v", err)
	}
	if _, err := Undo(f.undoLog); !errors.Is(err, ErrNoUndo) {
		t.Errorf("undone twice: %v", err)
	}
}

// Undo undoes all restores of a command, also where only modes and times changed. A later restore that changes nothing
// does not replace the undo log.
func TestUndoCommand(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "saved", "b": "saved", "dir/same": "same"})
	f.backup()
	f.write(map[string]string{"a": "mine", "b": "mine"})
	then := time.Unix(1e9, 0)
	must(t, os.Chmod(filepath.Join(f.dir, "dir/same"), 0o600))
	must(t, os.Chmod(filepath.Join(f.dir, "dir"), 0o700))
	for _, name := range []string{"dir/same", "dir"} {
		must(t, os.Chtimes(filepath.Join(f.dir, name), then, then))
	}

	for _, step := range []struct {
		path, command string
		more          bool
	}{{"a", "1", true}, {"b", "1", true}, {"dir", "1", false}, {"dir", "2", false}, {"a", "", false}} {
		f.restore(func(o *Options) {
			o.Paths = []string{step.path}
			o.Command = step.command
			o.MoreFollow = step.more
		})
	}

	if info, err := os.Stat(filepath.Join(f.dir, "dir/same")); err != nil || info.Mode() != 0o644 || info.ModTime().Equal(then) {
		t.Errorf("restored: %+v, %v", info, err)
	}
	rep, err := Undo(f.undoLog)
	if err != nil || len(rep.Failed) > 0 {
		t.Errorf("%+v, %v", rep.Failed, err)
	}
	f.want(map[string]string{"a": "mine", "b": "mine", "dir/same": "same"})
	for name, mode := range map[string]fs.FileMode{"dir/same": 0o600, "dir": fs.ModeDir | 0o700} {
		if info, err := os.Stat(filepath.Join(f.dir, name)); err != nil || info.Mode() != mode || !info.ModTime().Equal(then) {
			t.Errorf("%s: %v, %v, %v", name, info.Mode(), info.ModTime(), err)
		}
	}
}

// After the backup, the file b was replaced by a hard link to a. A restore separates the files, and only changes the
// mode of b. Undo links them again.
func TestHardLinkedSinceBackup(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "equal", "b": "equal"})
	a, b := filepath.Join(f.dir, "a"), filepath.Join(f.dir, "b")
	must(t, os.Chmod(b, 0o600))
	must(t, os.Symlink("a", filepath.Join(f.dir, "symlink")))
	f.backup()
	must(t, os.Remove(b))
	must(t, os.Link(a, b))
	check := func(mode fs.FileMode, linked bool) {
		t.Helper()
		first, err := os.Stat(a)
		must(t, err)
		second, err := os.Stat(b)
		must(t, err)
		if first.Mode() != 0o644 || second.Mode() != mode || os.SameFile(first, second) != linked {
			t.Errorf("modes %v and %v; the same file: %v", first.Mode(), second.Mode(), os.SameFile(first, second))
		}
	}
	f.restore()
	check(0o600, false)
	if rep, err := Undo(f.undoLog); err != nil || len(rep.Failed) > 0 {
		t.Errorf("%v, %v", rep.Failed, err)
	}
	check(0o644, true)
	if to, err := os.Readlink(filepath.Join(f.dir, "symlink")); err != nil || to != "a" {
		t.Errorf("the symlink: %q, %v", to, err)
	}
}

// If a file with two names changes during a backup, the names may have different contents in the snapshot.
func TestLinkedFileChangedBetweenNames(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "first"})
	must(t, os.Link(filepath.Join(f.dir, "a"), filepath.Join(f.dir, "b")))
	f.backup()
	f.write(map[string]string{"b": "later"})
	o := scan.Options{Path: f.dir, Log: zap.NewNop(), Parent: &f.saved.Root, Touched: []string{filepath.Join(f.dir, "b")}}
	r, err := scan.Run(f.Context(), f.st, o)
	must(t, err)
	f.saved = r
	f.dir = t.TempDir()
	f.restore()
	f.want(map[string]string{"a": "first", "b": "later"})
}

// If a disk that is mounted below the target loses data, the restore fails. This disk is larger than the space that its
// image may use.
func TestMountedDiskLosesData(t *testing.T) {
	need.Slow(t)
	need.Disks(t)
	f := newFixture(t)
	large := make([]byte, 8<<20)
	for i := range large {
		large[i] = byte(rand.Uint32())
	}
	f.write(map[string]string{"disk/large": string(large)})
	f.backup()
	f.dir = t.TempDir()
	testuser.Shell(t, f.dir, `mkdir disk thin; mount -t tmpfs -o size=3m none thin; truncate -s 16M thin/image
		mkfs.ext4 -q -O ^has_journal thin/image; mount -o loop thin/image disk`)
	defer testuser.Shell(t, f.dir, "umount --lazy disk thin") // the loop device may hold its image for a moment
	s := Snapshot{Root: &f.saved.Root, TopDir: f.dir}
	if rep, err := Run(t.Context(), f.st, s, Options{To: f.dir}); err == nil {
		t.Errorf("the restore reported success: %+v", rep)
	}
}

// Undo undoes the last restore that changed something, even if the same restore ran again several times.
func TestUndoAfterEqualRestores(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "saved"})
	f.backup()
	f.write(map[string]string{"a": "mine"})
	for range 3 {
		f.restore(func(o *Options) { o.Exact = true })
	}
	if rep, err := Undo(f.undoLog); err != nil || len(rep.Failed) > 0 {
		t.Errorf("%v, %v", rep.Failed, err)
	}
	f.want(map[string]string{"a": "mine"})
}

// Undo never removes what has changed since the restore.
func TestUndoKeepsChanges(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "saved", "b": "saved"})
	f.backup()
	must(t, os.Remove(filepath.Join(f.dir, "b")))
	f.write(map[string]string{"a": "mine"})
	f.restore()
	f.write(map[string]string{"a": "edited since", "b": "edited since"})
	rep, err := Undo(f.undoLog)
	if err != nil || len(rep.Failed) != 2 {
		t.Errorf("%v, %v", rep.Failed, err)
	}
	f.want(map[string]string{"a": "edited since", "b": "edited since", "Replaced/TIME/a": "mine"})
}

// Exact moves away files that the snapshot lacks, except coffer's own files and those that earlier restores replaced.
// Discard deletes only files that another version replaces.
func TestExactAndDiscard(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"kept": "saved", "dir/kept": "saved", "config": "saved"})
	f.backup()
	id := f.st.TargetID()
	before := map[string]string{"kept": "mine", "dir/kept": "saved", "dir/new": "mine", "dir2/new": "mine", "config": "newer", "state/key": "secret",
		"backups/coffer.json": fmt.Sprintf(`{"id":"%s"}`, id), "backups/repo/pack": "x"}
	f.write(before)
	own := func(o *Options) { o.OwnPaths = []string{f.dir + "/config", f.dir + "/state", f.dir + "/absent"} }
	rep := f.restore(own, func(o *Options) { o.Exact, o.Discard = true, true })
	want := map[string]string{"kept": "saved", "dir/kept": "saved", "config": "newer", "state/key": "secret",
		"backups/coffer.json": before["backups/coffer.json"], "backups/repo/pack": "x", "Replaced/TIME/dir/new": "mine", "Replaced/TIME/dir2/new": "mine"}
	f.want(want)
	kept := rep.KeptIn.Folders()[0]
	if want := []report.Move{{From: f.dir + "/dir2", To: kept + "/dir2"}, {From: f.dir + "/dir/new", To: kept + "/dir/new"}}; !slices.Equal(rep.Replaced, want) {
		t.Errorf("moved %q", rep.Replaced)
	}
	f.restore(own, func(o *Options) { o.Exact = true })
	f.want(want)
	if rep, err := Undo(f.undoLog); err != nil || len(rep.Failed) != 1 || rep.Failed[0].Path != f.dir+"/kept" {
		t.Errorf("undo must name the file whose earlier version was discarded: %v, %v", rep.Failed, err)
	}
	delete(want, "Replaced/TIME/dir/new")
	delete(want, "Replaced/TIME/dir2/new")
	want["dir/new"], want["dir2/new"] = "mine", "mine" // what was discarded does not come back
	f.want(want)
}

// Moving a cloud-only file out of its folder could delete the only copy, because backups do not contain it.
func TestExactProtectsCloudOnlyFiles(t *testing.T) {
	r := &restorer{options: &Options{Exact: true}}
	for _, inCloud := range []bool{false, true} {
		if got := r.protectsEntry(&tree.Entry{Type: tree.File, InCloud: inCloud}, "photo"); got != inCloud {
			t.Errorf("in the cloud: %t, protected: %t", inCloud, got)
		}
	}
}

// A restored file does not displace a folder of the same name that contains coffer's own files.
func TestFolderWithOwnFilesIsNotReplaced(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"data": "saved"})
	f.backup()
	f.dir = t.TempDir()
	before := map[string]string{"data/state/key": "secret"}
	f.write(before)

	o := Options{To: f.dir, OwnPaths: []string{filepath.Join(f.dir, "data/state")}}
	rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, o)
	if err != nil || len(rep.Failed) != 1 {
		t.Errorf("failed %v, %v; want one failure", rep.Failed, err)
	}
	f.want(before)
}

// The user may have moved the state folder, and left a symlink in its place.
func TestOwnFolderBehindSymlink(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"letter": "saved"})
	f.backup()
	f.write(map[string]string{"disk/state/key": "secret"})
	link := filepath.Join(t.TempDir(), "state")
	must(t, os.Symlink(filepath.Join(f.dir, "disk/state"), link))

	f.restore(func(o *Options) {
		o.OwnPaths = []string{link}
		o.Exact = true
	})
	f.want(map[string]string{"letter": "saved", "disk/state/key": "secret"})
}

// If a restore replaces files on another file system, it keeps them in a folder there.
func TestReplacedStaysOnItsDisk(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	disk := filepath.Join(f.dir, "media/disk")
	must(t, os.MkdirAll(disk, 0o755))
	must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, ""))
	defer func() { must(t, testmount.Unmount(disk, testmount.Detach)) }()
	f.write(map[string]string{"media/disk/dir/film": "saved", "here": "saved"})
	f.backup()
	before := map[string]string{"media/disk/dir/film": "mine", "here": "mine"}
	f.write(before)
	f.restore()
	f.want(map[string]string{"media/disk/dir/film": "saved", "here": "saved", "media/disk/Replaced/TIME/dir/film": "mine", "Replaced/TIME/here": "mine"})
	_, err := Undo(f.undoLog)
	must(t, err)
	f.want(before)
}

// Owners are found by name, because their numbers may belong to other users on this machine.
func TestOwnersByName(t *testing.T) {
	here := map[string]uint32{"anna": 4002, "stranger": 4001}
	m := idMap{kind: "user", names: map[uint32]string{4001: "anna", 4002: "ben", 4003: "carla"}, known: make(map[uint32]uint32),
		name: func(id uint32) string {
			for n, i := range here {
				if i == id {
					return n
				}
			}
			return ""
		},
		id: func(name string) (uint32, bool) { id, ok := here[name]; return id, ok }}
	for id, want := range map[uint32]uint32{4001: 4002, 4002: ^uint32(0), 4003: 4003, 4004: 4004} {
		if got := m.find(id); got != want {
			t.Errorf("%d (%s) becomes %d, want %d", id, m.names[id], got, want)
		}
	}
}

// A restored ACL gives access to the users with the same names, not to those with the same numbers.
func TestACLByName(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"diary": "private"})
	acl := func(id byte) []byte { // the owner, user id, the group, the mask, others
		return []byte("\x02\x00\x00\x00\x01\x00\x06\x00\xff\xff\xff\xff\x02\x00\x04\x00" + string(id) + "\x00\x00\x00" +
			"\x04\x00\x00\x00\xff\xff\xff\xff\x10\x00\x04\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff")
	}
	p := filepath.Join(f.dir, "diary")
	must(t, unix.Setxattr(p, "system.posix_acl_access", acl(1), 0)) // daemon; bin is 2
	f.backup()
	if f.saved.Users[1] != "daemon" {
		t.Errorf("the name of a user in an ACL is not kept: %v", f.saved.Users)
	}
	f.saved.Users = map[uint32]string{1: "bin"} // as if another machine had given bin this number
	must(t, os.Remove(p))
	f.restore()
	got := make([]byte, 100)
	n, err := unix.Getxattr(p, "system.posix_acl_access", got)
	if err != nil || string(got[:n]) != string(acl(2)) {
		t.Errorf("the ACL is %q, %v", got[:max(n, 0)], err)
	}
}

// If a file has very many holes, a backup stores the short ones as zeros. A restore makes holes of these zeros, so that
// they take no space.
func TestZerosOfSparseFile(t *testing.T) {
	f := newFixture(t)
	p := filepath.Join(f.dir, "image")
	must(t, os.WriteFile(p, append(make([]byte, 8<<20), "data"...), 0o644))
	must(t, os.Truncate(p, 16<<20))
	f.backup()
	must(t, os.Remove(p))
	f.restore(func(o *Options) { o.Verify = true })
	if got := used(t, p); got > 64<<10 {
		t.Errorf("the restored file takes %d bytes on the disk", got)
	}
}

func used(t *testing.T, p string) int64 {
	var st syscall.Stat_t
	must(t, syscall.Stat(p, &st))
	return st.Blocks * 512
}

// File systems store only a part of a time. A file with such a time has not changed.
func TestSameTime(t *testing.T) {
	set := tree.Time{Sec: 1001, Nsec: 987_654_321}
	for _, tc := range []struct {
		now  tree.Time
		want bool
	}{
		{set, true},
		{tree.Time{Sec: 1001, Nsec: 987_654_300}, true}, // NTFS
		{tree.Time{Sec: 1001, Nsec: 980_000_000}, true}, // exFAT
		{tree.Time{Sec: 1001}, true},
		{tree.Time{Sec: 1000}, true}, // FAT
		{tree.Time{Sec: 1002}, true},
		{tree.Time{Sec: 1001, Nsec: 987_654_322}, false},
		{tree.Time{Sec: 1001, Nsec: 970_000_000}, false},
		{tree.Time{Sec: 1004}, false},
	} {
		if sameTime(set, tc.now) != tc.want {
			t.Errorf("set to %v, now %v: want %v", set, tc.now, tc.want)
		}
	}
}

// Each segment of a pack is read once, however the pack is split.
func TestSplitPack(t *testing.T) {
	for n := 1; n < 9; n++ {
		p := &packWrites{}
		for i := range 20 {
			p.list = append(p.list, chunkWrite{Segment: uint32(i * 7 % 20 / 3), off: int64(i)})
		}
		seen, segments := make(map[int64]bool), make(map[uint32]int)
		parts := p.split(n)
		for i, part := range parts {
			for _, w := range part {
				if at, ok := segments[w.Segment]; ok && at != i {
					t.Errorf("%d parts: segment %d is in parts %d and %d", n, w.Segment, at, i)
				}
				seen[w.off], segments[w.Segment] = true, i
			}
		}
		if len(seen) != 20 || len(parts) > n || (n > 1 && len(parts) < 2) {
			t.Errorf("%d parts wanted: got %d with %d chunks", n, len(parts), len(seen))
		}
	}
}

func TestVerifyReportsWrongContent(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"doc": "saved"})
	f.backup()
	f.dir = t.TempDir()
	beforeMove = func() { f.write(map[string]string{tempName("doc"): "wrong"}) }
	defer func() { beforeMove = func() {} }()

	rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir, Verify: true})
	if err != nil || len(rep.Failed) != 1 || !strings.Contains(fmt.Sprint(rep.Failed), "do not match the backup") {
		t.Errorf("failed %v, %v; want a mismatch", rep.Failed, err)
	}
}

// The temporary file may be left from another version, which had data where this one has a hole.
func TestResumeLeavesNoDataInHoles(t *testing.T) {
	const size = 4 << 20
	f := newFixture(t)
	f.write(map[string]string{"image": "data"})
	must(t, os.Truncate(filepath.Join(f.dir, "image"), size))
	f.backup()
	want := f.files()

	f.dir = t.TempDir()
	f.write(map[string]string{tempName("image"): strings.Repeat("x", size)})
	f.restore(func(o *Options) { o.Resume = true })
	if f.files()["image"] != want["image"] {
		t.Error("the restored file differs from the saved one")
	}
}

func TestResumeVerifiesTemporaryFile(t *testing.T) {
	f := newFixture(t)
	want := map[string]string{"changed": "saved", "longer": "saved"}
	f.write(want)
	f.backup()

	f.dir = t.TempDir()
	f.write(map[string]string{tempName("changed"): "wrong", tempName("longer"): "saved, and more"})
	f.restore(func(o *Options) { o.Resume = true })
	f.want(want)
}

// Even without Options.Resume, a large file reuses the chunks of its temporary file, but only those that are intact.
func TestLargeFileVerifiesTemporaryFile(t *testing.T) {
	f := newFixture(t)
	writeSparse := func(name, start string) {
		f.write(map[string]string{name: start})
		file, err := os.OpenFile(filepath.Join(f.dir, name), os.O_WRONLY, 0)
		must(t, err)
		_, err = file.WriteAt([]byte("end"), resumeSize)
		must(t, errors.Join(err, file.Close()))
	}
	writeSparse("video", "saved")
	f.backup()

	f.dir = t.TempDir()
	writeSparse(tempName("video"), "wrong")
	f.restore()
	if got := f.files(); len(got) != 1 || !strings.HasPrefix(got["video"], "saved") {
		t.Errorf("%d files, and the video starts with %.5q", len(got), got["video"])
	}
}

func TestQuarantineRestrictsMode(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"bin/program": "saved"})
	must(t, os.Chmod(filepath.Join(f.dir, "bin/program"), 0o755|os.ModeSetuid))
	f.backup()

	f.dir = t.TempDir()
	f.restore(func(o *Options) { o.Quarantine = true })
	info, err := os.Stat(filepath.Join(f.dir, "bin/program"))
	must(t, err)
	if info.Mode() != 0o600 {
		t.Errorf("the mode is %v", info.Mode())
	}
}

// When root restores a folder to a place that other users can enter, the folder itself must shut them out.
func TestPrivateRestrictsTopFolder(t *testing.T) {
	need.Root(t)
	f := newFixture(t)
	must(t, os.Chmod(f.dir, 0o755))
	f.backup()

	// t.TempDir is inside a private folder.
	parent, err := os.MkdirTemp("/tmp", "")
	must(t, err)
	defer os.RemoveAll(parent)
	for parentMode, want := range map[os.FileMode]os.FileMode{0o700: 0o755, 0o710: 0o700, 0o701: 0o700} {
		must(t, os.Chmod(parent, parentMode))
		f.dir = filepath.Join(parent, parentMode.String())
		f.restore(func(o *Options) { o.Private = true })
		info, err := os.Stat(f.dir)
		must(t, err)
		if got := info.Mode().Perm(); got != want {
			t.Errorf("in a folder with mode %v: got %v, want %v", parentMode, got, want)
		}
	}
}
