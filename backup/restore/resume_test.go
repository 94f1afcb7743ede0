//go:build unix

package restore_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/restore"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/upstream"
)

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
	video := backuptest.Random(1, 17<<20)
	f := backuptest.NewFixture(t)
	f.Write("video", video)
	s, _ := f.Backup()

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.Config.Backend = cancelingBackend{f.Backend, new(atomic.Int64), interrupt}
	o := restore.Options{To: t.TempDir()}
	if _, err := f.Reopen().Restore(ctx, s, o); !errors.Is(err, context.Canceled) {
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

	rep, err := f.Repo.Restore(t.Context(), s, o)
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
	video := backuptest.Random(1, 300<<10)
	sum := sha256.Sum256([]byte("video"))
	f := backuptest.NewFixture(t)
	f.Write("video", video)
	f.Write(fmt.Sprintf("%s%x", tree.TemporaryPrefix, sum[:8]), video[:100<<10])
	f.Backup()

	out, rep := f.Restore()
	restored, _ := os.ReadFile(filepath.Join(out, "video"))
	if all, _ := os.ReadDir(out); !bytes.Equal(restored, video) || len(all) != 1 || rep.Files != 1 || len(rep.Failed) > 0 {
		t.Errorf("the destination has %v, and the video %d bytes: %+v", all, len(restored), rep)
	}
}
