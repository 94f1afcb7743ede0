package restore_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/app/restore"
	"coffer/machine/catalog"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

// snapshotOf writes files below ~/files, backs up, and returns the ID of the snapshot.
func snapshotOf(p *clitest.User, files map[string]string) string {
	p.T.Helper()
	for name, content := range files {
		p.Write("files/"+name, content)
	}
	p.Coffer(cli.ExitOK, "backup")
	return p.BackupIDs("target")[0]
}

// describeFiles returns the content and attributes of everything below ~/files.
func describeFiles(p *clitest.User, skip ...string) map[string]string {
	return testfiles.Describe(p.T, p.Path("files"), skip...)
}

// dryRun previews a restore, and checks that this changes nothing.
func dryRun(p *clitest.User, status int, args ...string) catalog.Preview {
	p.T.Helper()
	before := describeFiles(p)
	out := p.Coffer(status, append([]string{"restore", "--dry-run", "--json"}, args...)...)
	testfiles.WantEqual(p.T, describeFiles(p), before)

	var result restore.RestoreResult
	p.Check(json.NewDecoder(strings.NewReader(out)).Decode(&result))
	return result.Previews[0]
}

func TestRestoreMissing(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Check(os.Mkdir(p.Path("files/empty"), 0o750))
	p.Check(os.Symlink("notes", p.Path("files/link")))
	id := snapshotOf(p, map[string]string{"album/a": "A", "album/.hidden/b": "B", "trip": "T", "trip-journal": "J"})
	album := testfiles.Describe(t, p.Path("files/album"))
	for _, name := range []string{"album", "empty", "link", "trip-journal"} {
		p.Check(os.RemoveAll(p.Path("files", name)))
	}
	p.Write("files/notes", "newer")
	p.Write("files/added", "later")
	deleted := describeFiles(p)

	args := []string{p.Path("files"), "--at", id, "--missing"}
	preview := dryRun(p, cli.ExitOK, args...)
	p.WantFileSet("missing", preview.Missing, "album/.hidden/b", "album/a", "empty", "link", "trip-journal")
	p.WantFileSet("differing", preview.Differing, "notes")
	p.WantFileSet("extra", preview.Extra)

	out := p.Coffer(cli.ExitOK, append([]string{"restore"}, args...)...)
	if !strings.Contains(out, "✓ 5 missing files are back") || !strings.Contains(out, "1 existing file is different") {
		t.Errorf("got %s", out)
	}
	testfiles.WantEqual(t, testfiles.Describe(t, p.Path("files/album")), album)
	p.WantFile("files/link", "newer")
	p.WantFile("files/added", "later")
	p.WantFile("files/trip-journal", "J")

	// Writing nothing is not a success, and leaves the first restore to be undone.
	p.WantGap("No file that ~/files had", cli.ExitIncomplete, append([]string{"restore"}, args...)...)
	p.Coffer(cli.ExitOK, "restore", "--undo", "--force")
	testfiles.WantEqual(t, describeFiles(p), deleted)

	// A path inside the source, in place and elsewhere.
	p.Coffer(cli.ExitOK, "restore", p.Path("files/album/.hidden/b"), "--at", id, "--missing")
	p.WantFile("files/album/.hidden/b", "B")
	p.Write("out/album/a", "mine")
	p.WantOutput("1 missing file is back", cli.ExitOK, "restore", p.Path("files/album"), "--at", id, "--missing", "--to", p.Path("out"))
	p.WantFile("out/album/a", "mine")
	p.WantFile("out/album/.hidden/b", "B")
}

// Without a time, the newest snapshot already lacks the deleted files, so the restore names one that has them.
func TestRestoreMissingSuggestsTime(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	files := make(map[string]string)
	for i := range 180 {
		files[fmt.Sprintf("%d/%d", i%3, i)] = fmt.Sprint(i)
	}
	snapshotOf(p, files)
	p.Check(os.RemoveAll(p.Path("files/0")))
	snapshotOf(p, nil)

	p.RunHint(p.WantGap("were deleted", cli.ExitIncomplete, "restore", p.Path("files"), "--missing"))
	p.WantFile("files/0/3", "3")
}

// Old files would hide newer commits and transactions, and a folder cannot come back without moving what has its name.
func TestRestoreMissingSkipsUnsafeFiles(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	for _, name := range []string{"files/app.db", "files/gone.db"} {
		testsqlite.Query(t, p.Path(name), "pragma journal_mode=wal;"+testsqlite.Create)
	}
	app := testsqlite.Open(t, p.Path("files/app.db"), testsqlite.Update)
	other := testsqlite.Open(t, p.Path("files/gone.db"), testsqlite.Update)
	id := snapshotOf(p, map[string]string{
		"work/.git/HEAD": "head", "work/.git/refs/main": "old", "work/code": "code",
		"clone/.git/HEAD": "head", "moved/photo": "photo",
	})
	goneRows := testsqlite.Query(t, p.Path("files/gone.db"), testsqlite.Examine)
	app.Close()
	other.Close()

	testsqlite.Query(t, p.Path("files/app.db"), testsqlite.Update)
	rows := testsqlite.Query(t, p.Path("files/app.db"), testsqlite.Examine)
	for _, name := range []string{"work/.git/refs", "work/code", "clone", "moved", "gone.db"} {
		p.Check(os.RemoveAll(p.Path("files", name)))
	}
	p.Check(os.Symlink("work", p.Path("files/moved")))
	git := testfiles.Describe(t, p.Path("files/work/.git"))

	preview := dryRun(p, cli.ExitIncomplete, p.Path("files"), "--at", id, "--missing")
	p.WantFileSet("skipped", preview.Skipped, "app.db-wal", "moved/photo", "work/.git/refs/main")

	for _, path := range []string{"files", "files/work/.git/refs/main"} {
		p.WantGap("not restored  ~/files/work/.git/refs/main", cli.ExitIncomplete, "restore", p.Path(path), "--at", id, "--missing")
	}
	p.WantGap("~/files/app.db is a database", cli.ExitIncomplete, "restore", p.Path("files/app.db-wal"), "--at", id, "--missing")

	testfiles.WantEqual(t, testfiles.Describe(t, p.Path("files/work/.git")), git)
	p.WantFile("files/moved/code", "code")
	p.WantFile("files/clone/.git/HEAD", "head")
	for name, want := range map[string]string{"files/app.db": rows, "files/gone.db": goneRows} {
		if got := testsqlite.Query(t, p.Path(name), testsqlite.Examine); got != want {
			t.Errorf("%s contains %q, want %q", name, got, want)
		}
	}
}

// An interrupted restore leaves its directories with a special mode. The next run completes them, even a .git.
func TestRestoreMissingResumes(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	id := snapshotOf(p, map[string]string{".git/HEAD": "head", ".git/config": "config", "done/a": "A"})
	want := describeFiles(p)
	p.Check(os.Remove(p.Path("files/.git/config")))
	for _, dir := range []string{"files/.git", "files/done"} {
		p.Check(os.Chmod(p.Path(dir), 0o700|os.ModeSticky))
	}

	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--at", id, "--missing")
	testfiles.WantEqual(t, describeFiles(p), want)
}

func TestRestoreExactPreviewAndUndo(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	id := snapshotOf(p, map[string]string{"a": "A", "dir/b": "B", "same": "S"})
	good := describeFiles(p)

	// The attack keeps the size and mtime of one file.
	info, err := os.Stat(p.Path("files/notes"))
	p.Check(err)
	p.Write("files/notes", "xyz")
	p.Check(os.Chtimes(p.Path("files/notes"), info.ModTime(), info.ModTime()))
	p.Check(os.Rename(p.Path("files/dir/b"), p.Path("files/dir/b.locked")))
	p.Write("files/ransom/note", "pay")
	attacked := describeFiles(p)

	preview := dryRun(p, cli.ExitOK, p.Path("files"), "--at", id, "--exact")
	p.WantFileSet("missing", preview.Missing, "dir/b")
	p.WantFileSet("differing", preview.Differing, "notes")
	p.WantFileSet("extra", preview.Extra, "dir/b.locked", "ransom/note")
	p.WantOutput("move away     ~/files/ransom/note", cli.ExitOK, "restore", p.Path("files"), "--at", id, "--exact", "--dry-run")

	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--at", id, "--exact")
	testfiles.WantEqual(t, describeFiles(p, "/Replaced", "/Later work *"), good)
	p.Coffer(cli.ExitUsage, "restore", "--undo", "--dry-run")
	p.Coffer(cli.ExitOK, "restore", "--undo")
	testfiles.WantEqual(t, describeFiles(p), attacked)
}

// Replaced is backed up, so a second rewind finds it in its snapshot, and must not try to move it into itself.
func TestRestoreExactTwice(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	id := snapshotOf(p, map[string]string{"a": "A"})
	for _, name := range []string{"first", "second"} {
		p.Write("files/"+name, name)
		p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--at", id, "--exact")
		id = snapshotOf(p, nil)
	}

	for _, name := range []string{"first", "second"} {
		if kept, _ := filepath.Glob(p.Path("files/Later work*", name)); len(kept) != 1 {
			t.Errorf("%s is kept as %q", name, kept)
		}
	}
}

func TestRestoreExactRefusesOpenFiles(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	id := snapshotOf(p, map[string]string{"a/letter": "A", "b/letter": "B"})
	p.Write("files/a/letter", "changed")

	file, err := os.Open(p.Path("files/b/letter"))
	p.Check(err)
	holder := exec.CommandContext(t.Context(), "sleep", "3600")
	holder.Stdin = file
	p.Check(holder.Start())
	p.Check(file.Close())
	t.Cleanup(func() { _ = holder.Wait() }) // it is killed when the test ends

	// A file that stays as it is may be open.
	dryRun(p, cli.ExitOK, p.Path("files"), "--at", id, "--exact")

	p.Check(os.WriteFile(p.Path("files/b/letter"), []byte("changed"), 0o600))
	before := describeFiles(p)
	p.WantGap("sleep has letter open", cli.ExitIncomplete, "restore", p.Path("files"), "--at", id, "--exact", "--dry-run")
	p.WantGap("sleep has letter open", cli.ExitFailed, "restore", p.Path("files"), "--at", id, "--exact")
	p.WantGap("sleep has letter open", cli.ExitFailed, "restore", p.Path("files/a"), p.Path("files/b"), "--at", id, "--exact")
	testfiles.WantEqual(t, describeFiles(p), before)

	p.WantOutput("sleep still uses letter", cli.ExitOK, "restore", p.Path("files"), "--at", id, "--exact", "--force")
	p.WantFile("files/b/letter", "B")
}

func TestRestoreExactRefusesFullDisk(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p := clitest.WithFilesFolder(t)
	p.Check(os.Mkdir(p.Path("files/disk"), 0o700))
	p.Check(testmount.Mount("tmpfs", p.Path("files/disk"), "tmpfs", 0, "size=1m"))
	defer func() { p.Check(testmount.Unmount(p.Path("files/disk"), testmount.Detach)) }()

	// The disk has room for three of these files, so only one of the two can be restored next to its replacement.
	const size = 300 << 10
	good := strings.Repeat("g", size)
	id := snapshotOf(p, map[string]string{"disk/a": good, "disk/b": good})
	for _, name := range []string{"files/notes", "files/disk/a", "files/disk/b"} {
		p.Write(name, strings.Repeat("x", size))
	}
	before := describeFiles(p)

	p.WantGap("the disk of ~/files/disk has only", cli.ExitFailed, "restore", p.Path("files"), "--at", id, "--exact")
	p.WantGap("not enough space", cli.ExitFailed, "restore", p.Path("files/disk/a"), p.Path("files/disk/b"), "--at", id, "--exact")
	testfiles.WantEqual(t, describeFiles(p), before)

	p.Coffer(cli.ExitOK, "restore", p.Path("files/disk/a"), "--at", id, "--exact", "--discard", "--yes")
	p.Coffer(cli.ExitOK, "restore", p.Path("files"), "--at", id, "--exact")
	p.WantFile("files/disk/b", good)
}

func TestDiscardListsFilesAndAsks(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	id := snapshotOf(p, map[string]string{"thesis": "chapter 1"})
	p.Write("files/thesis", "chapter 1 and 2")
	rewind := []string{"restore", "~/files", "--at", id, "--exact", "--discard"}

	p.WantOutput("delete        ~/files/thesis", cli.ExitUsage, rewind...)
	p.Terminal(rewind...).Converse("Delete these files?", "n").Expect("Interrupted")
	p.WantFile("files/thesis", "chapter 1 and 2")

	p.Terminal(rewind...).Converse("Delete these files?", "y").Expect("✓")
	p.WantFile("files/thesis", "chapter 1")
}

// withFullDisk returns a person whose files fill more than half of a disk and have been encrypted, the original files, and
// the command that rewinds them.
func withFullDisk(t *testing.T) (p *clitest.User, good map[string]string, rewind []string) {
	p = clitest.WithFilesFolder(t)
	p.Check(os.Mkdir(p.Path("files/disk"), 0o700))
	p.Check(testmount.Mount("tmpfs", p.Path("files/disk"), "tmpfs", 0, "size=3m"))
	t.Cleanup(func() { p.Check(testmount.Unmount(p.Path("files/disk"), testmount.Detach)) })

	good = make(map[string]string)
	for i := range 9 {
		good[fmt.Sprint("disk/", i)] = strings.Repeat(fmt.Sprint(i), lockedSize)
	}
	id := snapshotOf(p, good)
	for i := range 9 {
		p.Check(os.Remove(p.Path("files/disk", fmt.Sprint(i))))
		p.Write(fmt.Sprint("files/disk/", i, ".locked"), string(clitest.NoiseOf(uint64(i), lockedSize)))
	}
	return p, good, []string{"restore", p.Path("files"), "--at", id, "--exact"}
}

const lockedSize = 200 << 10

// Renamed files fill two thirds of the disk. The refusal suggests a rewind that deletes only what the backup holds.
func TestRewindMakesRoom(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, good, rewind := withFullDisk(t)
	p.WantGap("--discard", cli.ExitFailed, append(rewind, "--make-room")...)

	p.Write("files/disk/saved", "new work")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("files/disk/unsaved", string(clitest.NoiseOf(9, lockedSize)))
	p.RunHint(p.WantGap("--make-room", cli.ExitFailed, rewind...))
	for name, text := range good {
		p.WantFile("files/"+name, text)
	}
	for _, pattern := range []string{"Replaced/*/unsaved", "Later work */saved"} {
		if kept, _ := filepath.Glob(p.Path("files/disk", pattern)); len(kept) != 1 {
			t.Errorf("%s matches %q", pattern, kept)
		}
	}
	p.Coffer(cli.ExitFailed, "restore", "--undo")
}

func TestMakeRoomKeepsFilesWhoseBackupIsDamaged(t *testing.T) {
	need.Slow(t)
	if !testuser.Isolate(t) {
		return
	}
	p, _, rewind := withFullDisk(t)
	p.Coffer(cli.ExitOK, "backup")
	p.RemoveParity("target")
	p.Sh(`find target/repo -type f -size +1M -exec shred --exact -n 0 --zero {} +`)

	out, err := p.Cmd(append(rewind, "--make-room")...).CombinedOutput()
	if kept := strings.Count(p.Sh("find files/disk"), ".locked\n"); kept != 9 || err == nil {
		t.Errorf("%d of 9 files are left: %v\n%s", kept, err, out)
	}
	if !strings.Contains(string(out), "was kept, because its backup cannot be read") {
		t.Errorf("the damage is not reported:\n%s", out)
	}
}

// Suggested commands name a snapshot by its ID, so that they cannot fall back to an earlier one.
func TestRestoreFromExpiredSnapshot(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	snapshotOf(p, map[string]string{"a": "first"})
	id := snapshotOf(p, map[string]string{"a": "second"})
	p.Check(os.Remove(p.Path("files/a")))
	snapshotOf(p, nil)
	p.Coffer(cli.ExitOK, "forget", "--yes", id)

	before := describeFiles(p)
	for _, mode := range []string{"--missing", "--exact"} {
		p.WantGap(id[:8], cli.ExitUsage, "restore", p.Path("files"), "--at", id[:8], mode)
	}
	testfiles.WantEqual(t, describeFiles(p), before)
}
