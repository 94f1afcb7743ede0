//go:build unix

package restore

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

var state = testfiles.Describe

// sameState reports each difference between a folder and an earlier state.
func sameState(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	testfiles.WantEqual(t, state(t, dir), want)
}

func (f *fixture) undo(failed int) {
	f.Helper()
	if rep, err := Undo(f.undoLog); err != nil || len(rep.Failed) != failed {
		f.Errorf("undo: %v, %v; want %d failures", rep.Failed, err, failed)
	}
}

// setOldTime sets the time of a file to a day in 2001, without following a symlink.
func setOldTime(t *testing.T, p string) {
	t.Helper()
	ts := []unix.Timespec{{Sec: 1e9, Nsec: 5}, {Sec: 1e9, Nsec: 5}}
	must(t, unix.UtimesNanoAt(unix.AT_FDCWD, p, ts, unix.AT_SYMLINK_NOFOLLOW))
}

// If an undo fails for one file, it can run again. The second undo must not change the files that the first one brought
// back, although they look like restored files.
func TestUndoTwice(t *testing.T) {
	f := newFixture(t)
	link := filepath.Join(f.dir, "link")
	edited := filepath.Join(f.dir, "edited")
	equal := filepath.Join(f.dir, "equal")
	f.write(map[string]string{"edited": "saved", "equal": "saved"})
	must(t, os.Symlink("saved", link))
	setOldTime(t, link)
	setOldTime(t, equal)
	f.backup()
	must(t, os.Remove(link))
	must(t, os.Symlink("mine", link))
	f.write(map[string]string{"edited": "mine", "equal": "mines"})
	setOldTime(t, link)
	setOldTime(t, equal)
	before := state(t, f.dir)
	f.restore(func(o *Options) { o.Verify = true })
	f.write(map[string]string{"edited": "edited since"})
	for range 2 {
		f.undo(1)
		now := state(t, f.dir)
		if now["/link"] != before["/link"] || now["/equal"] != before["/equal"] {
			t.Errorf("%q\n%q", now["/link"], now["/equal"])
		}
	}
	must(t, os.Remove(edited))
	f.undo(0)
	sameState(t, f.dir, before)
}

// A second restore that changes nothing does not replace the undo log, even if there is a read-only folder. Root may
// write to such folders, so the test runs itself again as another user.
func TestUndoReadOnlyFolder(t *testing.T) {
	if !testuser.Isolate(t, "unshare", "--map-user=1000") {
		return
	}
	f := newFixture(t)
	f.write(map[string]string{"edited": "saved", "locked/file": "saved"})
	locked := filepath.Join(f.dir, "locked")
	must(t, os.Chmod(locked, 0o555))
	defer func() { must(t, os.Chmod(locked, 0o755)) }()
	f.backup()
	f.write(map[string]string{"edited": "mine"})
	before := state(t, f.dir)
	f.restore()
	f.restore()
	f.undo(0)
	sameState(t, f.dir, before)
}

// Only the mtime reveals an edit that keeps the size, as is usual for databases and disk images.
func TestUndoKeepsEditOfSameSize(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"doc": "saved"})
	setOldTime(t, filepath.Join(f.dir, "doc"))
	f.backup()
	f.dir = t.TempDir()
	f.restore()

	edited := map[string]string{"doc": "newer"}
	f.write(edited)
	f.undo(1)
	f.want(edited)
}

// Undo keeps a symlink that was changed since the restore.
func TestUndoKeepsNewSymlink(t *testing.T) {
	f := newFixture(t)
	link := filepath.Join(f.dir, "link")
	must(t, os.Symlink("saved", link))
	f.backup()
	must(t, os.Remove(link))
	f.restore()
	must(t, os.Remove(link))
	must(t, os.Symlink("new", link))
	f.undo(1)
	if to, err := os.Readlink(link); to != "new" {
		t.Errorf("the link leads to %q, %v", to, err)
	}
}

// Incomplete files have mode 0200. A restore does not mistake a user's file with this mode for an incomplete file.
func TestWriteOnlyFileIsKept(t *testing.T) {
	need.Root(t)
	f := newFixture(t)
	f.write(map[string]string{"drop": "saved", "second": "saved"})
	f.backup()
	f.write(map[string]string{"drop": "mine, and only here"})
	must(t, os.Chmod(filepath.Join(f.dir, "drop"), 0o200))
	before := state(t, f.dir)
	f.restore()
	f.want(map[string]string{"drop": "saved", "second": "saved", "Replaced/TIME/drop": "mine, and only here"})
	f.undo(0)
	sameState(t, f.dir, before)
}

// Undo brings back the owners, modes, times and extended attributes of files and folders that stay.
func TestUndoAttributes(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"file": "same", "dir/file": "same", "dir/changed": "saved"})
	f.backup()
	f.write(map[string]string{"dir/changed": "mine"})
	acl := []byte("\x02\x00\x00\x00\x01\x00\x06\x00\xff\xff\xff\xff\x02\x00\x04\x00\x01\x00\x00\x00\x04\x00\x00\x00\xff\xff\xff\xff\x10\x00\x04\x00\xff\xff\xff\xff\x20\x00\x04\x00\xff\xff\xff\xff")
	for _, name := range []string{"file", "dir"} {
		p := filepath.Join(f.dir, name)
		info, err := os.Stat(p)
		must(t, err)
		must(t, unix.Setxattr(p, "system.posix_acl_access", acl, 0))
		if os.Geteuid() == 0 {
			must(t, os.Chown(p, 0, 34))
		}
		must(t, os.Chmod(p, info.Mode()))
	}
	before := state(t, f.dir)
	f.restore()
	f.undo(0)
	sameState(t, f.dir, before)
}

// Undo reports a temporary file that it cannot remove, also if it then resets the attributes of the folder.
func TestUndoReportsTemporaryFile(t *testing.T) {
	f := newFixture(t)
	dir := filepath.Join(f.dir, "dir")
	f.write(map[string]string{"dir/file": "saved"})
	f.backup()
	must(t, os.Chmod(dir, 0o711))
	before := state(t, f.dir)
	f.restore()

	// Not even root can remove a folder that is not empty.
	obstacle := filepath.Join("dir", tempName("file"), "obstacle")
	f.write(map[string]string{obstacle: "x"})
	f.undo(1)

	must(t, os.Remove(filepath.Join(f.dir, obstacle)))
	f.undo(0)
	sameState(t, f.dir, before)
}

// edits changes a backed up folder in every way that a restore can reverse.
func (f *fixture) edits() {
	for _, name := range []string{"lost", "deep/lost", "was a file", "was a folder", "link", "other name"} {
		must(f.T, os.RemoveAll(filepath.Join(f.dir, name)))
	}
	f.write(map[string]string{"changed": "mine", "deep/changed": "mine", "new/file": "mine", "was a file/mine": "mine"})
	must(f.T, os.Symlink("mine", filepath.Join(f.dir, "link")))
	must(f.T, os.Link(filepath.Join(f.dir, "changed"), filepath.Join(f.dir, "other name")))
	must(f.T, os.Chmod(filepath.Join(f.dir, "same"), 0o600))
	must(f.T, os.Chmod(filepath.Join(f.dir, "deep"), 0o500))
	f.Cleanup(func() { os.Chmod(filepath.Join(f.dir, "deep"), 0o700) })
	f.write(map[string]string{"was a folder": "mine"})
}

// TestKilledRestore simulates a SIGKILL before each file: the restore stops and never continues. Undo brings everything
// back, at once or after the same command ran again.
func TestKilledRestore(t *testing.T) {
	need.Slow(t)
	for _, again := range []bool{false, true} {
		for files, killed := 0, true; killed; files++ {
			f := newFixture(t)
			f.write(map[string]string{"same": "same", "changed": "saved 1", "lost": "saved 2", "deep/changed": "saved 3", "deep/lost": "saved 4",
				"other name": "saved 5", "was a file": "saved 6", "was a folder/saved": "saved 7"})
			must(t, os.Symlink("saved", filepath.Join(f.dir, "link")))
			f.backup()
			f.edits()
			before := state(t, f.dir)
			command := func(o *Options) { o.Command, o.Exact = "the same", true }
			stopped, done := make(chan bool), make(chan bool)
			left := files
			f.backend.before = func() {
				left--
				if left < 0 {
					close(stopped)
					select {}
				}
			}
			go func() { f.restore(command); close(done) }()
			select {
			case <-stopped:
			case <-done:
				killed = false
			}
			f.backend.before = nil
			if again && killed {
				f.openStore() // the killed restore never finishes its download
				f.restore(command)
				if got, err := os.ReadFile(filepath.Join(f.dir, "deep/lost")); string(got) != "saved 4" {
					t.Errorf("restored %q, %v", got, err)
				}
			}
			if rep, err := Undo(f.undoLog); (err != nil && !errors.Is(err, ErrNoUndo)) || len(rep.Failed) > 0 {
				t.Errorf("undo: %v, %v", rep.Failed, err)
			}
			sameState(t, f.dir, before)
			if t.Failed() {
				t.Fatalf("restore interrupted after %d files; restarted: %v", files, again)
			}
		}
	}
}

// A second restore changes nothing, not even the time of the target. The restore tries there whether the file system
// stores a name such as "a:b".
func TestRestoreTwice(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a:b": "saved"})
	setOldTime(t, f.dir)
	f.backup()
	to := filepath.Join(t.TempDir(), "copy")
	f.restore(func(o *Options) { o.To = to })
	before := state(t, to)
	f.restore(func(o *Options) { o.To = to })
	sameState(t, to, before)
}

// Undo removes the folder for replaced files if the restore was killed before it moved a file there.
func TestUndoEmptyReplaced(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"dir/file": "mine"})
	before := state(t, f.dir)
	x := &restorer{saved: &Snapshot{}, options: &Options{To: f.dir, UndoLog: f.undoLog}, started: time.Now()}
	must(t, x.open())
	dir := x.makeDir(x.top, &tree.Entry{Name: "dir", Type: tree.Dir}, "dir", false)
	_, err := dir.replaced.open(x, dir)
	must(t, err)
	f.undo(0)
	sameState(t, f.dir, before)
}

// Undo removes what a restore to a new folder made, also in folders that are read-only for their owner.
func TestUndoNewFolder(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"mod/file": "saved"})
	must(t, os.Chmod(filepath.Join(f.dir, "mod"), 0o555))
	defer os.Chmod(filepath.Join(f.dir, "mod"), 0o755)
	f.backup()
	to := t.TempDir()
	before := state(t, to)
	f.restore(func(o *Options) { o.To = filepath.Join(to, "new/folder") })
	f.undo(0)
	delete(before, "")
	now := state(t, to)
	delete(now, "")
	if !maps.Equal(now, before) {
		t.Errorf("left are %q", now)
	}
}

// A second restore runs while the first one is not complete. Undo reverses only the second one.
func TestUndoTwoAtOnce(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "saved", "b": "saved too"})
	f.backup()
	to, second := t.TempDir(), false
	f.backend.before = func() {
		if all, _ := os.ReadDir(to); len(all) > 0 && !second {
			second = true
			f.write(map[string]string{"b": "mine"})
			f.restore()
		}
	}
	f.restore(func(o *Options) { o.To = to })
	f.undo(0)
	f.want(map[string]string{"a": "saved", "b": "mine"})
	if all, err := os.ReadDir(to); len(all) != 2 {
		t.Errorf("undo changed the folder of another restore: %v, %v", all, err)
	}
}

// If the undo log does not fit on its disk, the files come back nevertheless. The restore says that it cannot be undone,
// and undo changes nothing.
func TestUndoWithoutLog(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	for i := range 50 {
		f.write(map[string]string{fmt.Sprintf("file %d", i): "saved"})
	}
	f.backup()
	disk, to := t.TempDir(), t.TempDir()
	must(t, testmount.Mount("tmpfs", disk, "tmpfs", 0, "size=4k"))
	defer func() { must(t, testmount.Unmount(disk, testmount.Detach)) }()
	rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: to, UndoLog: filepath.Join(disk, "record")})
	if err != nil || rep.Files != 50 || len(rep.Failed) > 0 || !strings.Contains(rep.NoUndo, "no space left") {
		t.Errorf("%d files, failed %+v, %v", rep.Files, rep.Failed, err)
	}
	if _, err := Undo(filepath.Join(disk, "record")); !errors.Is(err, ErrNoUndo) {
		t.Error(err)
	}
}

// A folder that is mounted from the same disk keeps its replaced files, because they cannot move out of it.
func TestReplacedInBindMount(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	f := newFixture(t)
	f.write(map[string]string{"mounted/dir/file": "saved", "mounted/lost": "saved"})
	dir := filepath.Join(f.dir, "mounted")
	must(t, testmount.Mount(dir, dir, "", testmount.Bind, ""))
	defer func() { must(t, testmount.Unmount(dir, testmount.Detach)) }()
	f.backup()
	must(t, os.Remove(filepath.Join(dir, "lost")))
	f.write(map[string]string{"mounted/dir/file": "mine"})
	before := state(t, f.dir)
	f.restore()
	f.want(map[string]string{"mounted/dir/file": "saved", "mounted/lost": "saved", "mounted/Replaced/TIME/dir/file": "mine"})
	f.undo(0)
	sameState(t, f.dir, before)
}

// If a file cannot move to Replaced, it stays, and the restore does not say that it moved.
func TestReplacedCannotBeMade(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "saved", "dir/b": "saved"})
	f.backup()
	must(t, os.RemoveAll(filepath.Join(f.dir, "dir")))
	f.write(map[string]string{"a": "mine", "dir": "a file", "new": "mine", Replaced: "a file"})
	before := state(t, f.dir)
	rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir, UndoLog: f.undoLog, Exact: true})
	if err != nil || len(rep.Failed) != 3 || len(rep.Replaced) > 0 {
		t.Errorf("failed %v, replaced %v, %v", rep.Failed, rep.Replaced, err)
	}
	f.undo(0)
	sameState(t, f.dir, before)
}

// A restore with Exact moves only some files out of a folder. Undo brings back the time of the folder, even if the
// folder is read-only.
func TestUndoPartlyCleared(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"a": "saved"})
	f.backup()
	f.write(map[string]string{"new/film": "left out of backups", "new/text": "mine"})
	dir := filepath.Join(f.dir, "new")
	must(t, os.Chmod(dir, 0o500))
	t.Cleanup(func() { os.Chmod(dir, 0o700) })
	setOldTime(t, dir)
	before := state(t, f.dir)
	f.restore(func(o *Options) {
		o.Exact, o.Excluded = true, func(path string, _ bool, _ int64) bool { return path == "new/film" }
	})
	f.want(map[string]string{"a": "saved", "new/film": "left out of backups", "Replaced/TIME/new/text": "mine"})
	f.undo(0)
	sameState(t, f.dir, before)
}

// A program saves a restored file after Undo has examined it, but before Undo moves it away.
func TestUndoKeepsLastMomentEdit(t *testing.T) {
	for _, existing := range []map[string]string{nil, {"doc": "mine"}} {
		f := newFixture(t)
		f.write(map[string]string{"doc": "saved"})
		f.backup()
		f.dir = t.TempDir()
		f.write(existing)
		f.restore()

		want := f.files()
		want["doc"] = "edited since"
		beforeMove = func() {
			beforeMove = func() {}
			f.write(map[string]string{"doc": want["doc"]})
		}
		f.undo(1)
		beforeMove = func() {}
		f.want(want)
	}
}

// If the user has deleted Replaced, Undo would remove the restored files without bringing back the earlier ones.
func TestMissingOriginals(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"photos/cat": "saved"})
	f.backup()
	f.dir = t.TempDir()
	f.write(map[string]string{"photos.locked": "encrypted"})
	f.restore(func(o *Options) { o.Exact = true })

	must(t, os.RemoveAll(filepath.Join(f.dir, Replaced)))
	missing, err := MissingOriginals(f.undoLog)
	if err != nil || len(missing) != 1 || filepath.Base(missing[0]) != "photos.locked" {
		t.Errorf("got %q, %v", missing, err)
	}
}

func TestUndoKeepsFileWhoseOriginalIsGone(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"doc": "saved"})
	f.backup()
	f.write(map[string]string{"doc": "mine"})
	f.restore()

	must(t, os.RemoveAll(filepath.Join(f.dir, Replaced)))
	f.undo(1)
	f.want(map[string]string{"doc": "saved"})
}

// The old mtime would hide the edit from programs that compare times.
func TestUndoLeavesAttributesOfEditedFile(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"file": "same"})
	f.backup()
	must(t, os.Chmod(filepath.Join(f.dir, "file"), 0o700))
	f.restore()
	f.write(map[string]string{"file": "edited since"})
	before := state(t, f.dir)
	f.undo(1)
	sameState(t, f.dir, before)
}
