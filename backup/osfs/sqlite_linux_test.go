package osfs

import (
	"bytes"
	"path/filepath"
	"testing"
	"time"

	"coffer/test/testsqlite"
)

// held returns an app that has a new database open, while HoldLog holds its log.
func held(t *testing.T) (d *Dir, db string, app *testsqlite.App) {
	db = filepath.Join(t.TempDir(), "db")
	app = testsqlite.Open(t, db, "pragma journal_mode=wal;"+testsqlite.Create)
	d, err := Open(filepath.Dir(db))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	t.Cleanup(d.HoldLog("db"))
	return d, db, app
}

// SQLite does not overwrite a log that is held, until the log has grown too much.
func TestHoldLog(t *testing.T) {
	defer func(n int64) { maxGrowth = n }(maxGrowth)
	maxGrowth = 5 << 20
	d, _, app := held(t)
	first, _ := d.ReadSmall("db-wal", 32)
	for n := 0; ; n++ {
		app.Do("pragma wal_checkpoint;" + testsqlite.Update)
		now, _ := d.ReadSmall("db-wal", 32)
		if overwritten := !bytes.Equal(first, now); (overwritten && n < 2) || n == 200 {
			t.Fatalf("overwritten: %t, after %d updates", overwritten, n)
		} else if overwritten {
			return
		}
		time.Sleep(time.Duration(n) * time.Millisecond)
	}
}

// Apps work as usual while their log is held, and lose no rows.
func TestHoldLogIsHarmless(t *testing.T) {
	_, _, app := held(t)
	if got := app.Do(".timeout 60000\npragma wal_checkpoint(truncate);"); got != "0|0|0" {
		t.Errorf("checkpoint: %s", got)
	}
	for name, before := range map[string]func(*testsqlite.App){
		"crash": (*testsqlite.App).Kill,
		"close": func(a *testsqlite.App) { a.Do(".filectrl persist_wal 1\npragma journal_size_limit=0;"); a.Close() }, // X-shm stays
		"leave": func(a *testsqlite.App) { a.Do("vacuum; pragma journal_mode=delete;") },
	} {
		_, db, app := held(t)
		before(app)
		testsqlite.Open(t, db, testsqlite.Update).Kill()
		if got := testsqlite.Query(t, db, testsqlite.Examine); got != "ok 3000|1" {
			t.Errorf("%s: %s", name, got)
		}
	}
}
