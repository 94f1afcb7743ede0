//go:build unix

package store_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// countingBackend counts the packs that are read.
type countingBackend struct {
	upstream.Backend
	packs atomic.Int64
}

func (c *countingBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, store.PackDir) {
		c.packs.Add(1)
	}
	return c.Backend.Get(ctx, name, off, n)
}

// Listing all snapshots reads each directory from the backend only once, even in several processes.
func TestDirectoriesAreCached(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	for i := range 12 {
		f.Write("dir1/edit", []byte{byte(i)})
		f.Backup()
	}
	count := &countingBackend{Backend: f.Backend}
	f.Config.Backend, f.Config.CacheDir = count, t.TempDir() // of another machine
	for _, cached := range []bool{false, true} {
		r := f.Reopen()
		all, err := r.Snapshots(t.Context())
		must(t, err)
		changes := 0
		for i, s := range all[1:] {
			must(t, r.Diff(t.Context(), all[i], s, "/", func(c snapshot.Change) error {
				if c.Path == "/dir1/edit" {
					changes++
				}
				return nil
			}))
		}
		if n := count.packs.Swap(0); changes != 11 || cached != (n == 0) {
			t.Errorf("cached %v: %d changes, %d packs read", cached, changes, n)
		}
	}
}

// Concurrent readers of the small files in one segment fetch it no more often than a single reader.
func TestConcurrentReadersShareSegment(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", []byte("content"))
	s, _ := f.Backup()
	count := &countingBackend{Backend: f.Backend}
	f.Config.Backend = count

	fetches := func(readers int) int64 {
		r := f.Reopen()
		var files []io.Reader
		for range readers {
			file, err := r.ReadFile(t.Context(), s, "file")
			must(t, err)
			files = append(files, file)
		}

		count.packs.Store(0)
		var group errgroup.Group
		for _, file := range files {
			group.Go(func() error {
				_, err := io.ReadAll(file)
				return err
			})
		}
		must(t, group.Wait())
		return count.packs.Load()
	}
	if one, many := fetches(1), fetches(32); one == 0 || many > one {
		t.Errorf("32 readers make %d requests, and one makes %d", many, one)
	}
}

// A process that opened the repository long ago still reads all files after several prunes. Each prune copies chunks to
// other packs.
func TestReadAfterPrunes(t *testing.T) {
	need.Slow(t)
	f := backuptest.NewFixture(t)
	const files = 1048
	name := func(i int) string { return fmt.Sprintf("%04d", i) }
	content := func(i int) []byte { return backuptest.Random(uint64(i)+7000, 300) }
	for i := range files {
		f.Write(name(i), content(i))
	}
	f.Settle()
	var all []*snapshot.Snapshot
	for step := 1; step <= 32; step *= 4 { // each snapshot has a quarter of the files of the previous one
		for i := range files {
			if i%step != 0 {
				must(t, os.RemoveAll(filepath.Join(f.Src, name(i))))
			}
		}
		s, _ := f.Backup()
		all = append(all, s)
	}
	reader := f.Repo
	last := all[len(all)-1]
	for prunes, s := range all[:len(all)-1] {
		_, err := f.Reopen().Forget(t.Context(), snapshot.ForgetOptions{IDs: []string{s.ID}})
		must(t, err)
		f.Prune(backuptest.PruneNow)
		for i := prunes * 16; i < files; i += 32 {
			if string(backuptest.ReadAll(t, reader, last, name(i), 0, -1)) != string(content(i)) {
				t.Errorf("file %d is wrong after %d prunes", i, prunes+1)
			}
		}
	}
}

func TestSpansMustAddUpToSize(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.Write("file", []byte("saved"))
	s, _ := f.Backup()
	file, err := f.Repo.Store.Child(t.Context(), s.Root.Subtree, "file")
	testfiles.Must(t, err)

	for _, e := range []tree.Entry{{Size: 4}, {Size: 6}, {Size: 5, Holes: []tree.Hole{{Off: 2, Len: 1}}}} {
		e.Content = file.Content
		if _, err := f.Repo.Store.Spans(t.Context(), &e); !errors.Is(err, report.ErrCorrupt) {
			t.Errorf("size %d, holes %v: got %v, want ErrCorrupt", e.Size, e.Holes, err)
		}
	}
}
