//go:build unix

package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// slowUplink takes a fifth of a second for each pack, and calls uploading first.
type slowUplink struct {
	upstream.Backend
	uploading func()
}

func (b slowUplink) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if strings.HasPrefix(name, store.PackDir) {
		b.uploading()
		time.Sleep(200 * time.Millisecond)
	}
	return b.Backend.Put(ctx, name, body, size, o)
}

// Ctrl-C leaves a checkpoint with the files that have arrived, and the next backup does not send them again.
func TestInterruptedBackupKeepsItsProgress(t *testing.T) {
	need.Slow(t)
	const files, size = 60, 400_000
	f := newFixture(t)
	for i := range files {
		f.write(fmt.Sprintf("photo%02d", i), random(uint64(i), size))
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.conf.Format = store.DefaultFormat
	f.conf.Backend = slowUplink{f.backend, sync.OnceFunc(interrupt)}

	o := BackupOptions{Source: "src", Path: f.src, Host: "host", StopTimeout: time.Hour}
	_, first, err := f.reopen().Backup(ctx, o)
	if !errors.Is(err, report.ErrStopped) {
		t.Fatalf("got %v, want ErrStopped", err)
	}

	f.conf.Backend = f.backend
	all, err := f.reopen().Snapshots(t.Context())
	if err != nil || len(all) != 1 || !all[0].Incomplete {
		t.Fatalf("snapshots: %v, %v", all, err)
	}
	restorable := 0
	for i := range files {
		name := fmt.Sprintf("photo%02d", i)
		if _, err := f.repo.Stat(t.Context(), all[0], name); err != nil {
			continue
		}
		restorable++
		if string(readAll(t, f.repo, all[0], name, 0, -1)) != string(random(uint64(i), size)) {
			t.Errorf("%s differs", name)
		}
	}
	if restorable == 0 || restorable == files {
		t.Errorf("the checkpoint has %d of %d files", restorable, files)
	}

	_, second := f.backup()
	if sent := first.Uploaded + second.Uploaded; sent > files*size*11/10 {
		t.Errorf("%d bytes were sent for %d", sent, files*size)
	}
}

func TestProgressWithinLargeFile(t *testing.T) {
	need.Slow(t)
	const size = 1 << 20
	f := newFixture(t)
	f.write("video", random(1, size))
	f.conf.Backend = slowUplink{f.backend, func() {}}
	f.reopen()

	var shown []int64
	f.backup(func(o *BackupOptions) { o.Progress = func(p report.Progress) { shown = append(shown, p.Bytes) } })
	if !slices.IsSorted(shown) || len(slices.Compact(slices.Clone(shown))) < 3 || shown[len(shown)-1] != size {
		t.Errorf("progress: %v", shown)
	}
}

// cancelingBackend cancels a restore once it has requested many packs.
type cancelingBackend struct {
	upstream.Backend
	packs  *atomic.Int64
	cancel func()
}

func (b cancelingBackend) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if strings.HasPrefix(name, store.PackDir) && b.packs.Add(1) == 200 {
		b.cancel()
	}
	return b.Backend.Get(ctx, name, off, n)
}

// An interrupted restore of a large file continues where it stopped, but does not trust what it finds.
func TestInterruptedRestoreResumes(t *testing.T) {
	need.Slow(t)
	video := random(1, 17<<20)
	f := newFixture(t)
	f.write("video", video)
	s, _ := f.backup()

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.conf.Backend = cancelingBackend{f.backend, new(atomic.Int64), interrupt}
	o := restore.Options{To: t.TempDir()}
	if _, err := f.reopen().Restore(ctx, s, o); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want a cancellation", err)
	}

	left, _ := filepath.Glob(filepath.Join(o.To, tree.TemporaryPrefix+"*"))
	if len(left) != 1 {
		t.Fatalf("temporary files: %q", left)
	}
	part, err := os.ReadFile(left[0])
	testfiles.Must(t, err)
	part[len(part)/2] ^= 1
	testfiles.Must(t, os.WriteFile(left[0], part, 0o600))

	rep, err := f.repo.Restore(t.Context(), s, o)
	if err != nil || len(rep.Failed) > 0 || rep.Read > int64(len(video))*2/3 || rep.Bytes != int64(len(video)) {
		t.Errorf("%+v, %v", rep, err)
	}
	restored, _ := os.ReadFile(filepath.Join(o.To, "video"))
	if all, _ := os.ReadDir(o.To); !bytes.Equal(restored, video) || len(all) != 1 {
		t.Errorf("the destination has %v, and the video %d bytes", all, len(restored))
	}
}

// A backup runs after an interrupted restore, and saves the temporary file along with the real one.
func TestRestoreSkipsSavedFragment(t *testing.T) {
	video := random(1, 300<<10)
	sum := sha256.Sum256([]byte("video"))
	f := newFixture(t)
	f.write("video", video)
	f.write(fmt.Sprintf("%s%x", tree.TemporaryPrefix, sum[:8]), video[:100<<10])
	f.backup()

	out, rep := f.restore()
	restored, _ := os.ReadFile(filepath.Join(out, "video"))
	if all, _ := os.ReadDir(out); !bytes.Equal(restored, video) || len(all) != 1 || rep.Files != 1 || len(rep.Failed) > 0 {
		t.Errorf("the destination has %v, and the video %d bytes: %+v", all, len(restored), rep)
	}
}
