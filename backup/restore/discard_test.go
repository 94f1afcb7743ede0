//go:build unix

package restore

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testsqlite"
)

func discarding(o *Options) { o.Discard = true }

// TestSaveDuringDiscard saves a file before each step of a restore with Discard. The restore never deletes the edit,
// and it always deletes the file that nobody has saved again.
func TestSaveDuringDiscard(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"doc": "saved"})
	f.backup()
	defer func() { beforeMove = func() {} }()

	// The store keeps the directory in memory now, so each restore compares the file before it reads a pack.
	f.restore()

	editors := map[string]func(){
		"in place": func() { f.write(map[string]string{"doc": "the edit"}) },
		"by rename": func() {
			f.write(map[string]string{"doc.new": "the edit"})
			must(t, os.Rename(filepath.Join(f.dir, "doc.new"), filepath.Join(f.dir, "doc")))
		},
	}
	for _, disk := range disks(t) {
		for how, save := range editors {
			for moment := 0; ; moment++ {
				f.dir = filepath.Join(disk, fmt.Sprint(how, moment))
				f.write(map[string]string{"doc": "mine"})
				saved := restoreWhileSaving(f, moment, save)

				got := f.files()
				maps.DeleteFunc(got, func(name, _ string) bool { return strings.Contains(name, ".fuse_hidden") })
				if !saved {
					if !maps.Equal(got, map[string]string{"doc": "saved"}) {
						t.Errorf("%s without an edit: %q", disk, got)
					}
					break
				}
				if got["doc"] != "the edit" && !maps.Equal(got, map[string]string{"doc": "saved", "Replaced/TIME/doc": "the edit"}) {
					t.Errorf("%s, saved %s at step %d: %q", disk, how, moment, got)
				}
				if got["doc"] == "saved" {
					f.undo(0)
					f.want(map[string]string{"doc": "the edit"})
				}
			}
		}
	}
}

// Only the mtime reveals an edit in place that keeps the size.
func TestDiscardKeepsEditOfSameSize(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"doc": "saved"})
	f.backup()
	f.write(map[string]string{"doc": "mine"})
	setOldTime(t, filepath.Join(f.dir, "doc"))
	beforeMove = sync.OnceFunc(func() { f.write(map[string]string{"doc": "edit"}) })
	defer func() { beforeMove = func() {} }()

	f.restore(discarding)
	f.want(map[string]string{"doc": "saved", "Replaced/TIME/doc": "edit"})
}

// restoreWhileSaving restores with Discard, and calls save before a step. A step is the read of a pack, or a move. It
// reports whether the restore had so many steps.
func restoreWhileSaving(f *fixture, moment int, save func()) (saved bool) {
	steps := 0
	step := func() {
		if steps == moment {
			save()
		}
		steps++
	}
	beforeMove = step
	f.backend.before = step

	_, err := Run(f.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir, UndoLog: f.undoLog, Discard: true})
	must(f.T, err)
	beforeMove = func() {}
	f.backend.before = nil
	return steps > moment
}

// If an app changes a database while the restore reads the backup, Discard keeps all files of this database.
func TestUpdateDuringDiscard(t *testing.T) {
	need.Slow(t)
	f, db, app := newDatabase(t)
	updated := false
	f.backend.before = func() {
		temps, _ := filepath.Glob(filepath.Join(f.dir, tree.TemporaryPrefix+"*"))
		if len(temps) > 0 && !updated {
			updated = true
			app.Do(testsqlite.Update)
		}
	}

	rep := f.restore(discarding)
	app.Kill()
	wantRows(t, db, "ok 3000|1")
	if len(rep.Replaced) != 1 {
		t.Fatalf("the updated database is gone: %q", slices.Collect(maps.Keys(f.files())))
	}
	wantRows(t, rep.Replaced[0].To, "ok 3000|3")
}
