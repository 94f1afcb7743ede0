package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app"
	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

// snapshotOf writes files below ~/files, backs up, and returns the ID of the snapshot.
func (p *testUser) snapshotOf(files map[string]string) string {
	p.t.Helper()
	for name, content := range files {
		p.write("files/"+name, content)
	}
	p.run(exitOK, "backup")
	return p.backupIDs("target")[0]
}

// describeFiles returns the content and attributes of everything below ~/files.
func (p *testUser) describeFiles(skip ...string) map[string]string {
	return testfiles.Describe(p.t, p.path("files"), skip...)
}

// dryRun previews a restore, and checks that this changes nothing.
func (p *testUser) dryRun(status int, args ...string) catalog.Preview {
	p.t.Helper()
	before := p.describeFiles()
	out := p.run(status, append([]string{"restore", "--dry-run", "--json"}, args...)...)
	testfiles.WantEqual(p.t, p.describeFiles(), before)

	var result app.RestoreResult
	p.check(json.NewDecoder(strings.NewReader(out)).Decode(&result))
	return result.Previews[0]
}

// wantSet checks the paths of a set, relative to ~/files.
func (p *testUser) wantSet(what string, set catalog.FileSet, want ...string) {
	p.t.Helper()
	var got []string
	for _, path := range set.Paths {
		got = append(got, strings.TrimPrefix(path, p.path("files")+"/"))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) || set.Count != len(want) {
		p.t.Errorf("%s: got %d, %q; want %q", what, set.Count, got, want)
	}
}

func TestRestoreMissing(t *testing.T) {
	p := withFilesFolder(t)
	p.check(os.Mkdir(p.path("files/empty"), 0o750))
	p.check(os.Symlink("notes", p.path("files/link")))
	id := p.snapshotOf(map[string]string{"album/a": "A", "album/.hidden/b": "B", "trip": "T", "trip-journal": "J"})
	album := testfiles.Describe(t, p.path("files/album"))
	for _, name := range []string{"album", "empty", "link", "trip-journal"} {
		p.check(os.RemoveAll(p.path("files", name)))
	}
	p.write("files/notes", "newer")
	p.write("files/added", "later")
	deleted := p.describeFiles()

	args := []string{p.path("files"), "--at", id, "--missing"}
	preview := p.dryRun(exitOK, args...)
	p.wantSet("missing", preview.Missing, "album/.hidden/b", "album/a", "empty", "link", "trip-journal")
	p.wantSet("differing", preview.Differing, "notes")
	p.wantSet("extra", preview.Extra)

	out := p.run(exitOK, append([]string{"restore"}, args...)...)
	if !strings.Contains(out, "✓ 5 missing files are back") || !strings.Contains(out, "1 existing file is different") {
		t.Errorf("got %s", out)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, p.path("files/album")), album)
	p.wantFile("files/link", "newer")
	p.wantFile("files/added", "later")
	p.wantFile("files/trip-journal", "J")

	// Writing nothing is not a success, and leaves the first restore to be undone.
	p.wantGap("No file that ~/files had", exitIncomplete, append([]string{"restore"}, args...)...)
	p.run(exitOK, "restore", "--undo", "--force")
	testfiles.WantEqual(t, p.describeFiles(), deleted)

	// A path inside the source, in place and elsewhere.
	p.run(exitOK, "restore", p.path("files/album/.hidden/b"), "--at", id, "--missing")
	p.wantFile("files/album/.hidden/b", "B")
	p.write("out/album/a", "mine")
	p.wantOutput("1 missing file is back", exitOK, "restore", p.path("files/album"), "--at", id, "--missing", "--to", p.path("out"))
	p.wantFile("out/album/a", "mine")
	p.wantFile("out/album/.hidden/b", "B")
}

// Without a time, the newest snapshot already lacks the deleted files, so the restore names one that has them.
func TestRestoreMissingSuggestsTime(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	files := make(map[string]string)
	for i := range 180 {
		files[fmt.Sprintf("%d/%d", i%3, i)] = fmt.Sprint(i)
	}
	p.snapshotOf(files)
	p.check(os.RemoveAll(p.path("files/0")))
	p.snapshotOf(nil)

	p.runHint(p.wantGap("were deleted", exitIncomplete, "restore", p.path("files"), "--missing"))
	p.wantFile("files/0/3", "3")
}

// Old files would hide newer commits and transactions, and a folder cannot come back without moving what has its name.
func TestRestoreMissingSkipsUnsafeFiles(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	for _, name := range []string{"files/app.db", "files/gone.db"} {
		testsqlite.Query(t, p.path(name), "pragma journal_mode=wal;"+testsqlite.Create)
	}
	app := testsqlite.Open(t, p.path("files/app.db"), testsqlite.Update)
	other := testsqlite.Open(t, p.path("files/gone.db"), testsqlite.Update)
	id := p.snapshotOf(map[string]string{
		"work/.git/HEAD": "head", "work/.git/refs/main": "old", "work/code": "code",
		"clone/.git/HEAD": "head", "moved/photo": "photo",
	})
	goneRows := testsqlite.Query(t, p.path("files/gone.db"), testsqlite.Examine)
	app.Close()
	other.Close()

	testsqlite.Query(t, p.path("files/app.db"), testsqlite.Update)
	rows := testsqlite.Query(t, p.path("files/app.db"), testsqlite.Examine)
	for _, name := range []string{"work/.git/refs", "work/code", "clone", "moved", "gone.db"} {
		p.check(os.RemoveAll(p.path("files", name)))
	}
	p.check(os.Symlink("work", p.path("files/moved")))
	git := testfiles.Describe(t, p.path("files/work/.git"))

	preview := p.dryRun(exitIncomplete, p.path("files"), "--at", id, "--missing")
	p.wantSet("skipped", preview.Skipped, "app.db-wal", "moved/photo", "work/.git/refs/main")

	for _, path := range []string{"files", "files/work/.git/refs/main"} {
		p.wantGap("not restored  ~/files/work/.git/refs/main", exitIncomplete, "restore", p.path(path), "--at", id, "--missing")
	}
	p.wantGap("~/files/app.db is a database", exitIncomplete, "restore", p.path("files/app.db-wal"), "--at", id, "--missing")

	testfiles.WantEqual(t, testfiles.Describe(t, p.path("files/work/.git")), git)
	p.wantFile("files/moved/code", "code")
	p.wantFile("files/clone/.git/HEAD", "head")
	for name, want := range map[string]string{"files/app.db": rows, "files/gone.db": goneRows} {
		if got := testsqlite.Query(t, p.path(name), testsqlite.Examine); got != want {
			t.Errorf("%s contains %q, want %q", name, got, want)
		}
	}
}

// An interrupted restore leaves its directories with a special mode. The next run completes them, even a .git.
func TestRestoreMissingResumes(t *testing.T) {
	p := withFilesFolder(t)
	id := p.snapshotOf(map[string]string{".git/HEAD": "head", ".git/config": "config", "done/a": "A"})
	want := p.describeFiles()
	p.check(os.Remove(p.path("files/.git/config")))
	for _, dir := range []string{"files/.git", "files/done"} {
		p.check(os.Chmod(p.path(dir), 0o700|os.ModeSticky))
	}

	p.run(exitOK, "restore", p.path("files"), "--at", id, "--missing")
	testfiles.WantEqual(t, p.describeFiles(), want)
}

func TestRestoreExactPreviewAndUndo(t *testing.T) {
	p := withFilesFolder(t)
	id := p.snapshotOf(map[string]string{"a": "A", "dir/b": "B", "same": "S"})
	good := p.describeFiles()

	// The attack keeps the size and mtime of one file.
	info, err := os.Stat(p.path("files/notes"))
	p.check(err)
	p.write("files/notes", "xyz")
	p.check(os.Chtimes(p.path("files/notes"), info.ModTime(), info.ModTime()))
	p.check(os.Rename(p.path("files/dir/b"), p.path("files/dir/b.locked")))
	p.write("files/ransom/note", "pay")
	attacked := p.describeFiles()

	preview := p.dryRun(exitOK, p.path("files"), "--at", id, "--exact")
	p.wantSet("missing", preview.Missing, "dir/b")
	p.wantSet("differing", preview.Differing, "notes")
	p.wantSet("extra", preview.Extra, "dir/b.locked", "ransom/note")
	p.wantOutput("move away     ~/files/ransom/note", exitOK, "restore", p.path("files"), "--at", id, "--exact", "--dry-run")

	p.run(exitOK, "restore", p.path("files"), "--at", id, "--exact")
	testfiles.WantEqual(t, p.describeFiles("/Replaced"), good)
	p.run(exitUsage, "restore", "--undo", "--dry-run")
	p.run(exitOK, "restore", "--undo")
	testfiles.WantEqual(t, p.describeFiles(), attacked)
}

// Replaced is backed up, so a second rewind finds it in its snapshot, and must not try to move it into itself.
func TestRestoreExactTwice(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	id := p.snapshotOf(map[string]string{"a": "A"})
	for _, name := range []string{"first", "second"} {
		p.write("files/"+name, name)
		p.run(exitOK, "restore", p.path("files"), "--at", id, "--exact")
		id = p.snapshotOf(nil)
	}

	for _, name := range []string{"first", "second"} {
		if kept, _ := filepath.Glob(p.path("files/Replaced/*", name)); len(kept) != 1 {
			t.Errorf("%s is kept as %q", name, kept)
		}
	}
}

func TestRestoreExactRefusesOpenFiles(t *testing.T) {
	p := withFilesFolder(t)
	id := p.snapshotOf(map[string]string{"a/letter": "A", "b/letter": "B"})
	p.write("files/a/letter", "changed")

	file, err := os.Open(p.path("files/b/letter"))
	p.check(err)
	holder := exec.CommandContext(t.Context(), "sleep", "3600")
	holder.Stdin = file
	p.check(holder.Start())
	p.check(file.Close())
	t.Cleanup(func() { _ = holder.Wait() }) // it is killed when the test ends

	// A file that stays as it is may be open.
	p.dryRun(exitOK, p.path("files"), "--at", id, "--exact")

	p.check(os.WriteFile(p.path("files/b/letter"), []byte("changed"), 0o600))
	before := p.describeFiles()
	p.wantGap("sleep has letter open", exitIncomplete, "restore", p.path("files"), "--at", id, "--exact", "--dry-run")
	p.wantGap("sleep has letter open", exitFailed, "restore", p.path("files"), "--at", id, "--exact")
	p.wantGap("sleep has letter open", exitFailed, "restore", p.path("files/a"), p.path("files/b"), "--at", id, "--exact")
	testfiles.WantEqual(t, p.describeFiles(), before)

	p.wantOutput("sleep still uses letter", exitOK, "restore", p.path("files"), "--at", id, "--exact", "--force")
	p.wantFile("files/b/letter", "B")
}

func TestRestoreExactRefusesFullDisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := withFilesFolder(t)
	p.check(os.Mkdir(p.path("files/disk"), 0o700))
	p.check(testmount.Mount("tmpfs", p.path("files/disk"), "tmpfs", 0, "size=1m"))
	defer func() { p.check(testmount.Unmount(p.path("files/disk"), testmount.Detach)) }()

	// The disk has room for three of these files, so only one of the two can be restored next to its replacement.
	const size = 300 << 10
	good := strings.Repeat("g", size)
	id := p.snapshotOf(map[string]string{"disk/a": good, "disk/b": good})
	for _, name := range []string{"files/notes", "files/disk/a", "files/disk/b"} {
		p.write(name, strings.Repeat("x", size))
	}
	before := p.describeFiles()

	p.wantGap("the disk of ~/files/disk has only", exitFailed, "restore", p.path("files"), "--at", id, "--exact")
	p.wantGap("not enough space", exitFailed, "restore", p.path("files/disk/a"), p.path("files/disk/b"), "--at", id, "--exact")
	testfiles.WantEqual(t, p.describeFiles(), before)

	p.run(exitOK, "restore", p.path("files/disk/a"), "--at", id, "--exact", "--discard")
	p.run(exitOK, "restore", p.path("files"), "--at", id, "--exact")
	p.wantFile("files/disk/b", good)
}

// withFullDisk returns a person whose files fill more than half of a disk and have been encrypted, the original files, and
// the command that rewinds them.
func withFullDisk(t *testing.T) (p *testUser, good map[string]string, rewind []string) {
	p = withFilesFolder(t)
	p.check(os.Mkdir(p.path("files/disk"), 0o700))
	p.check(testmount.Mount("tmpfs", p.path("files/disk"), "tmpfs", 0, "size=3m"))
	t.Cleanup(func() { p.check(testmount.Unmount(p.path("files/disk"), testmount.Detach)) })

	good = make(map[string]string)
	for i := range 9 {
		good[fmt.Sprint("disk/", i)] = strings.Repeat(fmt.Sprint(i), lockedSize)
	}
	id := p.snapshotOf(good)
	for i := range 9 {
		p.check(os.Remove(p.path("files/disk", fmt.Sprint(i))))
		p.write(fmt.Sprint("files/disk/", i, ".locked"), string(noiseOf(uint64(i), lockedSize)))
	}
	return p, good, []string{"restore", p.path("files"), "--at", id, "--exact"}
}

const lockedSize = 200 << 10

// Renamed files fill two thirds of the disk. The refusal suggests a rewind that deletes only what the backup holds.
func TestRewindMakesRoom(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good, rewind := withFullDisk(t)
	p.wantGap("--discard", exitFailed, append(rewind, "--make-room")...)

	p.write("files/disk/saved", "new work")
	p.run(exitOK, "backup")
	p.write("files/disk/unsaved", string(noiseOf(9, lockedSize)))
	p.runHint(p.wantGap("--make-room", exitFailed, rewind...))
	for name, text := range good {
		p.wantFile("files/"+name, text)
	}
	if kept, _ := filepath.Glob(p.path("files/disk/Replaced/*/*saved")); len(kept) != 2 {
		t.Errorf("of the new files, Replaced has %q", kept)
	}
	p.run(exitFailed, "restore", "--undo")
}

func TestMakeRoomKeepsFilesWhoseBackupIsDamaged(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, _, rewind := withFullDisk(t)
	p.run(exitOK, "backup")
	p.removeParity("target")
	p.Sh(`find target/repo -type f -size +1M -exec shred --exact -n 0 --zero {} +`)

	out, err := p.command(append(rewind, "--make-room")...).CombinedOutput()
	if kept := strings.Count(p.Sh("find files/disk"), ".locked\n"); kept != 9 || err == nil {
		t.Errorf("%d of 9 files are left: %v\n%s", kept, err, out)
	}
	if !strings.Contains(string(out), "was kept, because its backup cannot be read") {
		t.Errorf("the damage is not reported:\n%s", out)
	}
}

// Suggested commands name a snapshot by its ID, so that they cannot fall back to an earlier one.
func TestRestoreFromExpiredSnapshot(t *testing.T) {
	p := withFilesFolder(t)
	p.snapshotOf(map[string]string{"a": "first"})
	id := p.snapshotOf(map[string]string{"a": "second"})
	p.check(os.Remove(p.path("files/a")))
	p.snapshotOf(nil)
	p.run(exitOK, "forget", "--yes", id)

	before := p.describeFiles()
	for _, mode := range []string{"--missing", "--exact"} {
		p.wantGap(id[:8], exitUsage, "restore", p.path("files"), "--at", id[:8], mode)
	}
	testfiles.WantEqual(t, p.describeFiles(), before)
}
