package scan_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup"
	"coffer/backup/tree"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/upstream"
)

// packCounter counts the requests that read packs.
type packCounter struct {
	upstream.Backend
	reads atomic.Int64
}

func (c *packCounter) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.Contains(name, "packs/") {
		c.reads.Add(1)
	}
	return c.Backend.Get(ctx, name, off, n)
}

// Scans fetch the lists of ids of an unchanged database only once after the cache was deleted.
func TestUnchangedDatabaseNeedsNoPack(t *testing.T) {
	source := t.TempDir()
	database := make([]byte, 17<<20)
	copy(database, "SQLite format 3\x00")
	if err := os.WriteFile(filepath.Join(source, "large.db"), database, 0o600); err != nil {
		t.Fatal(err)
	}

	backend := &packCounter{Backend: testbackend.New()}
	keys := seal.NewKey().Keys(seal.NewID())
	for _, cache := range []string{t.TempDir(), t.TempDir()} {
		for scan := range 4 {
			repo, err := backup.Open(backup.Config{Backend: backend, Keys: keys, CacheDir: cache})
			if err != nil {
				t.Fatal(err)
			}

			backend.reads.Store(0)
			s, _, err := repo.Backup(t.Context(), backup.BackupOptions{Source: "docs", Path: source})
			if err != nil {
				t.Fatal(err)
			}
			if n := backend.reads.Load(); scan > 0 && n > 0 {
				t.Errorf("scan %d has read packs %d times", scan, n)
			}

			e, err := repo.Store.Child(t.Context(), s.Root.Subtree, "large.db")
			if err != nil || e.Flags&tree.Indirect == 0 {
				t.Fatalf("the database has no lists: %v", err)
			}
		}
	}
}
