//go:build unix

package restore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/backup/internal/scan"
	"coffer/backup/internal/store"
	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testsqlite"
	"coffer/test/testuser"
)

const inLog = "pragma journal_mode=wal; pragma wal_autocheckpoint=0;"

// newDatabase backs up the database "db". Its first update is only in its log. Then the app makes another update.
func newDatabase(t *testing.T) (f *fixture, db string, app *testsqlite.App) {
	f = newFixture(t)
	db = filepath.Join(f.dir, "db")
	testsqlite.Query(t, db, inLog+testsqlite.Create)
	app = testsqlite.Open(t, db, inLog+testsqlite.Update)
	f.backup()
	app.Do(testsqlite.Update)
	return f, db, app
}

// rows examines a copy of a database, because SQLite would change its files. It returns "" if there is no database.
func rows(t *testing.T, db string) string {
	if _, err := os.Stat(db); err != nil {
		return ""
	}
	dir := t.TempDir()
	testuser.Shell(t, dir, "cp '"+db+"'* .")
	return testsqlite.Query(t, filepath.Join(dir, "db"), testsqlite.Examine)
}

func wantRows(t *testing.T, db, want string) {
	t.Helper()
	if got := rows(t, db); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A database is restored, replaced and undone together with its logs, and counts as one file.
func TestDatabase(t *testing.T) {
	f, db, app := newDatabase(t)
	app.Kill()
	for _, paths := range [][]string{nil, {"db"}, {"db-wal"}, {"db", "db-wal"}} {
		if r := f.restore(func(o *Options) { o.Paths, o.Verify = paths, true }); r.Files != 1 || len(r.Replaced) != 1 {
			t.Errorf("%q: %+v", paths, r)
		}
		wantRows(t, db, "ok 3000|1")
		if r := f.restore(func(o *Options) { o.Paths = paths }); r.Unchanged != 1 || len(r.Replaced) > 0 {
			t.Errorf("again: %+v", r)
		}
		if r, err := Undo(f.undoLog); err != nil || len(r.Replaced) != 1 || len(r.Failed) > 0 {
			t.Errorf("undo: %+v, %v", r, err)
		}
		wantRows(t, db, "ok 3000|2")
	}

	// After an app has changed a restored database, Undo must not give it the old files.
	f.restore()
	testsqlite.Open(t, db, inLog+testsqlite.Update+testsqlite.Update).Kill()
	f.undo(1)
	wantRows(t, db, "ok 3000|3")
	f.restore(func(o *Options) { o.Discard = true })
	f.undo(2)
	wantRows(t, db, "ok 3000|1")
}

// An app has the database open during a restore, writes, and closes it. The backup has a log, or it has none.
func TestOpenDatabase(t *testing.T) {
	need.Slow(t)
	f, db, app := newDatabase(t)
	for _, exact := range []bool{false, true} {
		f.restore(func(o *Options) { o.Exact = exact })
		app.Do(testsqlite.Update)
		app.Close()
		wantRows(t, db, "ok 3000|1")
		testsqlite.Query(t, db, testsqlite.Examine)
		must(t, os.RemoveAll(filepath.Join(f.dir, Replaced)))
		f.backup()
		app = testsqlite.Open(t, db, inLog+testsqlite.Update)
	}
}

// A restore or an Undo that is killed leaves one of both databases, or none. Undo then brings the earlier one back.
func TestDatabaseKilled(t *testing.T) {
	need.Slow(t)
	f, db, app := newDatabase(t)
	app.Kill()
	defer func() { beforeMove = func() {} }()
	for kill, killed := 0, true; killed; kill++ {
		steps, ended := 0, make(chan bool)
		beforeMove = func() {
			steps++
			if steps > kill {
				ended <- true
				select {}
			}
		}
		go func() {
			f.restore()
			f.undo(0)
			ended <- false
		}()
		killed = <-ended
		beforeMove = func() {}
		if got := rows(t, db); got != "" && got != "ok 3000|1" && got != "ok 3000|2" {
			t.Errorf("killed at step %d: %q", kill, got)
		}
		_, _ = Undo(f.undoLog) // there may be nothing to undo
		wantRows(t, db, "ok 3000|2")
	}
}

// If the log cannot be restored, the database stays as it is.
func TestDatabaseWithLostLog(t *testing.T) {
	need.Slow(t)
	f, db, app := newDatabase(t)
	f.backup() // stores the longer log, but not the database
	app.Do(testsqlite.Update)
	must(t, f.st.Refresh(t.Context()))
	log, err := f.st.Child(t.Context(), f.saved.Root.Subtree, "db-wal")
	ids, err2 := f.st.FileIDs(t.Context(), &log)
	must(t, errors.Join(err, err2))
	at, _ := f.st.Lookup(ids[len(ids)-1])
	must(t, f.backend.Delete(t.Context(), store.PackName(at.Name)))
	r, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir})
	if err != nil || len(r.Failed) != 2 || len(f.files()) != 3 {
		t.Errorf("%+v, %v", r, err)
	}
	wantRows(t, db, "ok 3000|3")
}

// databaseFiles returns files that pass for a database and its log, which are much cheaper than real ones.
func databaseFiles(version string) map[string]string {
	return map[string]string{"db": string(osfs.Magic[""]) + version, "db-wal": version}
}

// Wherever a restore is killed, it leaves no database next to the log of another version.
func TestDatabaseNeverMeetsOtherLog(t *testing.T) {
	f := newFixture(t)
	f.write(databaseFiles("saved"))
	f.backup()
	f.write(databaseFiles("mine"))

	beforeMove = func() {
		if now := f.files(); now["db"] != "" && now["db"] != databaseFiles(now["db-wal"])["db"] {
			t.Errorf("the database %q has the log %q", now["db"], now["db-wal"])
		}
	}
	defer func() { beforeMove = func() {} }()
	f.restore()

	want := databaseFiles("saved")
	for name, content := range databaseFiles("mine") {
		want["Replaced/TIME/"+name] = content
	}
	f.want(want)
}

func TestDiscardKeepsUpdatedDatabase(t *testing.T) {
	f := newFixture(t)
	f.write(databaseFiles("saved"))
	f.backup()
	f.write(databaseFiles("mine"))
	f.backend.before = func() {
		if _, err := os.Stat(filepath.Join(f.dir, tempName("db-wal"))); err == nil {
			f.write(map[string]string{"db-wal": "updated"})
		}
	}

	f.restore(discarding)
	if got := f.files(); got["Replaced/TIME/db-wal"] != "updated" || got["Replaced/TIME/db"] == "" {
		t.Errorf("the update is gone: %q", got)
	}
}

// Files that only have the names of logs are ordinary files.
func TestNoDatabase(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"trip": "", "trip-journal": "saved"})
	f.backup()
	f.write(map[string]string{"trip": "mine", "trip-journal": "diary", "trip-wal": "notes"})
	f.restore(func(o *Options) { o.Paths = []string{"trip"} })
	f.want(map[string]string{"trip": "", "trip-journal": "diary", "trip-wal": "notes", "Replaced/TIME/trip": "mine"})
}

// A database without its log lacks transactions, so it must not replace the existing one.
func TestDatabaseWithoutLogReplacesNothing(t *testing.T) {
	f := newFixture(t)
	f.write(databaseFiles("saved"))
	f.backup()
	f.write(databaseFiles("mine"))

	must(t, f.st.Refresh(t.Context()))
	files, err := f.st.Dir(t.Context(), f.saved.Root.Subtree)
	must(t, err)
	log := slices.IndexFunc(files, func(e tree.Entry) bool { return e.Name == "db-wal" })
	files[log].Content[0][0]++
	intake := scan.NewIntake(t.Context(), f.st)
	must(t, intake.Dir(&f.saved.Root, files))
	must(t, intake.Finish())

	rep, err := Run(t.Context(), f.st, Snapshot{Root: &f.saved.Root}, Options{To: f.dir})
	if err != nil || len(rep.Failed) == 0 {
		t.Errorf("failed %v, %v", rep.Failed, err)
	}
	f.want(databaseFiles("mine"))
}
