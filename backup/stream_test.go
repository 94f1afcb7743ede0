//go:build unix

package backup_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// A stream of any length can be saved and read, and is deduplicated. If it breaks off, there is no
// snapshot.
func TestBackupStream(t *testing.T) {
	f := backuptest.NewFixture(t)
	for _, size := range []int{0, 1, 1 << 10, 1<<10 + 1, 200 << 10} {
		want := backuptest.Random(uint64(size), size)
		s, rep, err := f.Repo.BackupStream(t.Context(), backup.BackupOptions{Source: "dump.sql", Host: "host", Tags: []string{"db"}}, iotest.HalfReader(bytes.NewReader(want)))
		if err != nil {
			t.Fatal(err)
		}
		if got := backuptest.ReadAll(t, f.Reopen(), s, "/dump.sql", 0, -1); !bytes.Equal(got, want) || rep.Bytes != int64(size) {
			t.Errorf("%d bytes: %d came back, report %d", size, len(got), rep.Bytes)
		}
	}
	again, rep, err := f.Repo.BackupStream(t.Context(), backup.BackupOptions{Source: "dump.sql", Host: "host"}, bytes.NewReader(backuptest.Random(200<<10, 200<<10)))
	if err != nil || rep.Added > 4<<10 || again.Parent == "" {
		t.Errorf("the same data again: %d bytes added, parent %q, %v", rep.Added, again.Parent, err)
	}
	for _, broken := range []error{errors.New("the command failed"), io.ErrUnexpectedEOF, fmt.Errorf("connection closed: %w", io.EOF)} {
		_, _, err = f.Repo.BackupStream(t.Context(), backup.BackupOptions{Source: "dump.sql", Host: "host"}, io.MultiReader(strings.NewReader("half"), iotest.ErrReader(broken)))
		if !errors.Is(err, broken) {
			t.Errorf("error %v, want that of the stream: %v", err, broken)
		}
	}
	all, err := f.Repo.Snapshots(t.Context())
	if err != nil || len(all) != 6 {
		t.Errorf("%d snapshots, %v; want 6", len(all), err)
	}
	for _, name := range []string{"", ".", "..", "a\x00"} {
		if _, _, err := f.Repo.BackupStream(t.Context(), backup.BackupOptions{Source: name}, strings.NewReader("x")); err == nil {
			t.Errorf("%q is the name of a file", name)
		}
	}
	if rep, err := f.Repo.Check(t.Context(), maintenance.CheckOptions{ReadData: true}); err != nil || len(rep.Problems) > 0 {
		t.Errorf("check: %+v, %v", rep.Problems, err)
	}
}

// If the backup is stopped, there is no snapshot.
func TestBackupStreamStopped(t *testing.T) {
	f := backuptest.NewFixture(t)
	d := &backuptest.CrashingBackend{Backend: f.Backend}
	f.Config.Backend = d
	d.Left.Store(1)
	f.Reopen()
	d.Left.Store(5)
	if _, _, err := f.Repo.BackupStream(t.Context(), backup.BackupOptions{Source: "x"}, bytes.NewReader(backuptest.Random(1, 300<<10))); err == nil {
		t.Error("stored in a bucket that does not answer")
	}
	n := 0
	if err := f.Backend.List(t.Context(), store.SnapshotDir, "", func(upstream.Info) error { n++; return nil }); err != nil || n != 0 {
		t.Errorf("%d snapshots, %v", n, err)
	}
}

// A dump that has shrunk sharply probably comes from an empty database, and must not become the newest version.
func TestShrunkStreamIsRefused(t *testing.T) {
	f := backuptest.NewFixture(t)
	save := func(source string, size int, allow bool) (*snapshot.Snapshot, error) {
		o := backup.BackupOptions{Source: source, AllowUnmounted: allow}
		s, _, err := f.Repo.BackupStream(t.Context(), o, bytes.NewReader(make([]byte, size)))
		return s, err
	}
	wantLimit := func(limit int) *snapshot.Snapshot {
		t.Helper()
		before := f.Count(store.SnapshotDir)
		var shrunk *backup.ShrunkError
		if _, err := save("dump", limit-1, false); !errors.As(err, &shrunk) || f.Count(store.SnapshotDir) != before {
			t.Errorf("%d bytes: got %v, want a ShrunkError and no snapshot", limit-1, err)
		}
		s, err := save("dump", limit, false)
		must(t, err)
		return s
	}

	_, err := save("dump", 10_000, false)
	must(t, err)
	_, err = save("other", 1, false)
	must(t, err)
	last := wantLimit(1000)

	// A new machine's limit is 99%.
	must(t, snapshot.BecomeSuccessor(f.Config.StateDir, last, time.Time{}))
	f.Reopen()
	wantLimit(990)
	_, err = save("dump", 0, true)
	must(t, err)
}
