//go:build unix

package restore

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

// disks returns a folder that can exchange names. For root, it also returns two that cannot: one with hard links,
// and an exFAT disk without them.
func disks(t *testing.T) []string {
	if os.Geteuid() != 0 {
		return []string{t.TempDir()}
	}
	need.Disks(t)
	need.FUSE(t)
	need.Programs(t, "bindfs", "mkfs.exfat", "mount.exfat-fuse")
	testuser.LockDisks(t)
	dir := t.TempDir()
	testuser.Shell(t, dir, `mkdir disk real links; bindfs real links >/dev/null 2>&1
		truncate -s 16M image; mkfs.exfat image; mount -o loop -t exfat-fuse image disk >/dev/null 2>&1`)
	t.Cleanup(func() { testuser.Shell(t, dir, "umount --lazy disk links") })
	return []string{t.TempDir(), dir + "/links", dir + "/disk"}
}

// TestSaveAndKill saves a file as editors do, and kills the process, before each step of a restore and its Undo. The
// edit is never lost. Without an edit, Undo brings back the earlier state.
func TestSaveAndKill(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	f.write(map[string]string{"doc": "saved"})
	f.backup()
	defer func() { beforeMove = func() {} }()

	const never = 10 // more than the number of steps
	for _, disk := range disks(t) {
		for _, before := range []map[string]string{{"doc": "mine"}, {}} {
			for i := range (never + 1) * (never + 1) {
				save := i / (never + 1)
				kill := i % (never + 1)
				steps := 0
				saved := false
				f.dir = filepath.Join(disk, fmt.Sprint(len(before), i))
				must(t, errors.Join(os.RemoveAll(f.undoLog), os.Mkdir(f.dir, 0o755)))
				f.write(before)
				ended := make(chan bool)
				beforeMove = func() {
					if steps == save {
						f.write(map[string]string{"doc.new": "the edit"})
						saved = os.Rename(filepath.Join(f.dir, "doc.new"), filepath.Join(f.dir, "doc")) == nil
					}

					steps++
					if steps == kill+1 {
						close(ended)
						select {}
					}
				}
				go func() {
					if _, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir, UndoLog: f.undoLog}); err != nil {
						t.Error(err)
					}

					_, _ = Undo(f.undoLog) // fails after some edits
					close(ended)
				}()
				<-ended
				beforeMove = func() {}
				rep, _ := Undo(f.undoLog)
				got := f.files()
				maps.DeleteFunc(got, func(name, _ string) bool { return strings.Contains(name, ".fuse_hidden") }) // deleted, but still open
				ok := maps.Equal(got, before) && len(rep.Failed) == 0
				if saved {
					ok = slices.Contains(slices.Collect(maps.Values(got)), "the edit") && got["doc"] != ""
				}

				if !ok || steps > never {
					t.Fatal(disk, before, "save at", save, "kill at", kill, "of", steps, got, rep.Failed)
				}
			}
		}
	}
}

// Files and folders that appear during a restore are not overwritten, and Undo brings them back.
func TestNameIsTakenMeanwhile(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"new/a": "saved", "new/sub/b": "saved too"})
	f.backup()
	f.dir = t.TempDir()
	mine := map[string]string{"new/a": "mine", "new/sub/c": "mine too"}
	beforeMove = func() { beforeMove = func() {}; f.write(mine) } // before the first file gets its name
	f.restore()
	f.want(map[string]string{"new/a": "saved", "new/sub/b": "saved too", "new/sub/c": "mine too", "Replaced/TIME/new/a": "mine"})
	f.undo(0)
	f.want(mine)
}

func TestUsersFolderReplacedKeepsItsMode(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"letter": "saved"})
	f.backup()
	f.write(map[string]string{"letter": "edited", "Replaced/tyres": "in May"})
	own := filepath.Join(f.dir, Replaced)
	must(t, os.Chmod(own, 0o775))

	moved := f.restore().Replaced
	info, err := os.Stat(own)
	must(t, err)
	if len(moved) != 1 || info.Mode().Perm() != 0o775 {
		t.Errorf("after moving %v, the mode is %v", moved, info.Mode())
	}
}
