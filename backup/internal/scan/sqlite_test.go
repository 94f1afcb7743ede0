//go:build unix

package scan

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"coffer/backup/osfs"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testsqlite"
)

// busyDir calls write whenever a large part of the file "db" was read.
type busyDir struct {
	osDir
	write func()
}

type busyFile struct {
	*osfs.File
	write func()
}

func (d busyDir) File(name string) (tree.SourceFile, error) {
	f, err := d.handle.File(name)
	if name == "db" && err == nil {
		return busyFile{f, d.write}, nil
	}
	return d.osDir.File(name)
}

func (f busyFile) Read(b []byte) (int, error) {
	n, err := f.File.Read(b)
	if n == 1<<20 {
		f.write()
	}
	return n, err
}

// writeDuringRead calls write in the middle of the first attempts to read "db".
func (f *fixture) writeDuringRead(attempts int, write func()) func(*Options) {
	d, err := osfs.Open(f.src)
	must(f.T, err)
	f.Cleanup(func() { d.Close() })
	return func(o *Options) {
		o.Files = busyDir{osDir{d}, func() {
			attempts--
			if attempts >= 0 {
				write()
			}
		}}
	}
}

// examine opens the database "db" of a result. It returns "" if there is none.
func (f *fixture) examine(r *Result) string {
	f.Helper()
	dir, files := f.TempDir(), f.files(r)
	for name, content := range files {
		must(f.T, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	if _, ok := files["db"]; !ok {
		return ""
	}
	if _, ok := files["db-shm"]; ok {
		f.Error("db-shm was saved")
	}
	return testsqlite.Query(f.T, filepath.Join(dir, "db"), testsqlite.Examine)
}

func (f *fixture) wantRows(r *Result, want string, busy int) {
	f.Helper()
	if got := f.examine(r); got != want || len(r.Report.Busy) != busy || len(r.Report.Failed) > 0 {
		f.Errorf("got %q, want %q; %+v", got, want, r.Report)
	}
}

// An app changes a database with a log while it is read.
func TestDatabaseWithLog(t *testing.T) {
	need.Slow(t)
	f := newFixture(t)
	db := filepath.Join(f.src, "db")
	testsqlite.Query(t, db, "pragma journal_mode=wal; pragma wal_autocheckpoint=0;"+testsqlite.Create)
	var app *testsqlite.App
	f.wantRows(f.scan(f.writeDuringRead(1, func() { app = testsqlite.Open(t, db, "pragma wal_autocheckpoint=0;"+testsqlite.Update) })), "ok 3000|1", 0)

	// Pages move from the log to the database. This copy is consistent, but the database alone must not be used again.
	f.write("a", "")
	now := time.Now()
	must(t, os.Chtimes(db, now, now))
	f.wantRows(f.scan(f.writeDuringRead(1, func() { app.Do("pragma wal_checkpoint;") })), "ok 3000|1", 0)
	app.Do("pragma wal_checkpoint(truncate); update t set n = 1 where i = 1;")
	f.wantRows(f.scan(), "ok 3000|1", 0)

	// The log is overwritten during each attempt, unless it is held. Checkpoints of the backup are consistent, too.
	app.Do(testsqlite.Update + "pragma wal_checkpoint;")
	var drafts []*Result
	r := f.scan(f.writeDuringRead(databaseAttempts, func() { app.Do(testsqlite.Update + "pragma wal_checkpoint;") }), func(o *Options) {
		o.CheckpointInterval, o.Checkpoint = 10*time.Millisecond, func(_ context.Context, r *Result) error {
			if len(drafts) == 0 || drafts[len(drafts)-1].Root.Subtree != r.Root.Subtree {
				drafts = append(drafts, r)
			}
			return nil
		}
	})
	f.wantRows(r, "ok 3000|4", 0)
	for _, d := range drafts {
		if got := f.examine(d); got != "ok 3000|1" && got != "ok 3000|4" {
			t.Errorf("a checkpoint has %q", got)
		}
	}

	app.Do(testsqlite.Update)
	f.wantRows(f.scan(func(o *Options) { o.Touched = []string{db + "-wal"} }), "ok 3000|5", 0)
	app.Close()
	f.wantRows(f.scan(func(o *Options) { o.Touched = []string{filepath.Join(f.src, "a")} }), "ok 3000|5", 0)
	f.wantRows(f.scan(), "ok 3000|5", 0)
}

// The backup of a single database contains its log, also behind a symlink.
func TestSingleDatabase(t *testing.T) {
	f := newFixture(t)
	app := testsqlite.Open(t, filepath.Join(f.src, "real"), "pragma journal_mode=wal; pragma wal_autocheckpoint=0;"+testsqlite.Create)
	link := filepath.Join(t.TempDir(), "db")
	must(t, os.Symlink(filepath.Join(f.src, "real"), link))
	for _, want := range []string{"ok 3000|0", "ok 3000|1"} {
		time.Sleep(2 * racyWindow)
		f.wantRows(f.scan(func(o *Options) { o.Path = link }), want, 0)
		app.Do(testsqlite.Update)
	}
}

// If an app never rests, the last consistent version stays with its journal. If there is none, the last attempt is
// saved.
func TestBusyDatabase(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "sqlite3")
	f := newFixture(t)
	db := filepath.Join(f.src, "db")
	app := testsqlite.Open(t, db, testsqlite.Create)
	touch := func() { app.Do("update t set text = hex(randomblob(100)) where i = 1;") }
	r := f.scan(f.writeDuringRead(databaseAttempts, touch))
	if len(r.Report.Busy) != 1 || !r.Report.Busy[0].Version.IsZero() || !r.Partial || f.files(r)["db"] == "" {
		t.Errorf("without a consistent version: %+v", r.Report)
	}
	app.Do("pragma cache_size=10; begin;" + testsqlite.Update) // half of it is written
	f.wantRows(f.scan(), "ok 3000|0", 0)
	app.Do("commit;")
	if r = f.scan(f.writeDuringRead(databaseAttempts, touch)); len(r.Report.Busy) == 0 || r.Report.Busy[0].Version.IsZero() {
		t.Errorf("with a consistent version: %+v", r.Report)
	}
	f.wantRows(r, "ok 3000|0", 1)
	f.wantRows(f.scan(f.writeDuringRead(2, touch)), "ok 3000|1", 0)

	// The limit of the file size kills the app while it writes two databases.
	out, _ := exec.Command("prlimit", "--core=0", "--fsize=500000", "sqlite3", db, "attach '"+db+"2' as b; create table b.t(n);",
		"begin; insert into b.t values(1); update t set n = 7 where i in (1, 3000); commit;").CombinedOutput()
	f.wantRows(f.scan(), "ok 3000|1", 1)
	if len(out) > 0 {
		t.Errorf("sqlite3: %s", out)
	}
}

func TestConsistentCopy(t *testing.T) {
	const db, wal, journal = 0, 1, 2
	for _, tt := range []struct {
		name       string
		header     []byte
		change     func(*dbState)
		consistent bool
	}{
		{"written without a log", nil, func(s *dbState) { s.files[db].Mtime.Sec++ }, false},
		{"written with the old mtime", nil, func(s *dbState) { s.files[db].Ctime.Sec++ }, false},
		{"written with a log", osfs.Magic[osfs.WAL], func(s *dbState) { s.files[db].Mtime.Sec++ }, true},
		{"log reset", osfs.Magic[osfs.WAL], func(s *dbState) { s.header = append(slices.Clone(s.header), 1) }, false},
		{"log replaced", osfs.Magic[osfs.WAL], func(s *dbState) { s.files[wal].Inode++ }, false},
		{"journal written", osfs.Magic[osfs.WAL], func(s *dbState) { s.files[journal].Size++ }, false},
	} {
		before := dbState{header: tt.header}
		after := before
		tt.change(&after)
		if got := before.consistentWith(&after); got != tt.consistent {
			t.Errorf("%s: consistent = %t", tt.name, got)
		}
	}
}

// Files that only have the names of logs are ordinary files.
func TestNoDatabase(t *testing.T) {
	f := newFixture(t)
	want := map[string]string{"trip": "a", "trip-journal": "b", "trip-shm": "c", "alone-wal": string(osfs.Magic[osfs.WAL]), "db": string(osfs.Magic[""])}
	for name, content := range want {
		f.write(name, content)
	}
	f.write("db-wal/file", "d")
	want["db-wal"], want["db-wal/file"] = "/", "d"
	f.want(f.scan(), want)
}

// Any user can create a log that consists of a hole, and would take days to read.
func TestSparseLog(t *testing.T) {
	f := newFixture(t)
	f.write("db", string(osfs.Magic[""]))
	f.write("db-wal", "")
	must(t, os.Truncate(filepath.Join(f.src, "db-wal"), 1<<40))
	if r := f.scan(); len(r.Report.Failed)+len(r.Report.Busy) > 0 {
		t.Errorf("%+v", r.Report)
	}
}
