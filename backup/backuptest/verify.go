package backuptest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/choose"
	"coffer/backup/maintenance"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/test/testfiles"
)

// ReadAll returns n bytes of a file in s, starting at off. If n is negative, it reads to the end.
func ReadAll(tb testing.TB, r *backup.Repo, s *snapshot.Snapshot, name string, off, n int64) []byte {
	tb.Helper()
	rc, err := r.ReadFile(context.Background(), s, name)
	if err != nil {
		tb.Fatal(err)
	}
	if n < 0 {
		n = rc.Size() - off
	}
	b, err := io.ReadAll(io.NewSectionReader(rc, off, n))
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

// VerifyRestore checks the repository and compares its latest snapshot with the folder want, on a machine that has
// only the key.
func (f *Fixture) VerifyRestore(want string) {
	f.TB.Helper()
	conf := f.Config
	conf.Backend = f.Backend
	conf.CacheDir = ""
	conf.StateDir = ""
	fresh := &Fixture{TB: f.TB, Config: conf}

	r := fresh.Reopen()
	rep, err := r.Check(context.Background(), maintenance.CheckOptions{ReadData: true})
	if err != nil || len(rep.Problems)+len(rep.Rollbacks) > 0 {
		f.TB.Fatalf("check: %+v, %v", rep, err)
	}
	out, got := fresh.Restore()
	if len(got.Failed) > 0 {
		f.TB.Fatalf("restore: %v", got.Failed)
	}
	WantSame(f.TB, out, want)
	os.RemoveAll(out)
}

// Latest returns the current backup of a source, or of the last saved source if source is empty. If snapshots are
// missing, it also returns an ErrRollback.
func Latest(ctx context.Context, r *backup.Repo, source string) (*snapshot.Snapshot, error) {
	all, err := r.Snapshots(ctx)
	var backups []choose.Backup
	for _, s := range all {
		if source == "" || s.Source == source {
			backups = append(backups, choose.Backup{Snapshot: s})
		}
	}
	if len(backups) == 0 {
		return nil, cmp.Or(err, snapshot.ErrNoSnapshot)
	}

	if !errors.Is(err, snapshot.ErrRollback) {
		err = nil
	}
	return choose.Current(backups, time.Time{})[0].Snapshot, err
}

// WithID returns the snapshot whose ID begins with id.
func WithID(ctx context.Context, r *backup.Repo, id string) (*snapshot.Snapshot, error) {
	all, err := r.Snapshots(ctx)
	i := slices.IndexFunc(all, func(s *snapshot.Snapshot) bool { return strings.HasPrefix(s.ID, id) })
	if i < 0 {
		return nil, cmp.Or(err, snapshot.ErrNoSnapshot)
	}
	return all[i], nil
}

// Describe returns the files below dir, without those that restores have replaced.
func Describe(tb testing.TB, dir string) map[string]string {
	return testfiles.Describe(tb, dir, "", "/"+restore.Replaced)
}

// WantSame fails the test unless two folders have the same files, contents and attributes.
func WantSame(tb testing.TB, got, want string) {
	tb.Helper()
	testfiles.WantEqual(tb, Describe(tb, got), Describe(tb, want))
}

// VerifyContent fails the test if a file in dir differs from the one in the source. Files may be missing.
func (f *Fixture) VerifyContent(dir, what string) {
	f.TB.Helper()
	testfiles.Must(f.TB, filepath.WalkDir(dir, func(p string, d os.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		rel, _ := filepath.Rel(dir, p)
		got, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		if want, err := os.ReadFile(filepath.Join(f.Src, rel)); err != nil || !bytes.Equal(got, want) {
			f.TB.Errorf("%s: %s: wrong bytes (%v)", what, rel, err)
		}
		return nil
	}))
}
