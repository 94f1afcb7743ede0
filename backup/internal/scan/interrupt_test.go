//go:build unix

package scan_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/internal/store"
	"coffer/backup/report"
	"coffer/test/need"
	"coffer/upstream"
)

// slowUplink takes a fifth of a second for each pack, and calls uploading first.
type slowUplink struct {
	upstream.Backend
	uploading func()
}

func (u slowUplink) Put(ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if strings.HasPrefix(name, store.PackDir) {
		u.uploading()
		time.Sleep(200 * time.Millisecond)
	}
	return u.Backend.Put(ctx, name, body, size, o)
}

// Ctrl-C leaves a checkpoint with the files that have arrived, and the next backup does not send them again.
func TestInterruptedBackupKeepsItsProgress(t *testing.T) {
	need.Slow(t)
	const files, size = 60, 400_000
	f := backuptest.NewFixture(t)
	for i := range files {
		f.Write(fmt.Sprintf("photo%02d", i), backuptest.Random(uint64(i), size))
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.Config.Format = store.DefaultFormat
	f.Config.Backend = slowUplink{f.Backend, sync.OnceFunc(interrupt)}

	o := backup.BackupOptions{Source: "src", Path: f.Src, Host: "host", StopTimeout: time.Hour}
	_, first, err := f.Reopen().Backup(ctx, o)
	if !errors.Is(err, report.ErrStopped) {
		t.Fatalf("got %v, want ErrStopped", err)
	}

	f.Config.Backend = f.Backend
	all, err := f.Reopen().Snapshots(t.Context())
	if err != nil || len(all) != 1 || !all[0].Incomplete {
		t.Fatalf("snapshots: %v, %v", all, err)
	}
	restorable := 0
	for i := range files {
		name := fmt.Sprintf("photo%02d", i)
		if _, err := f.Repo.Stat(t.Context(), all[0], name); err != nil {
			continue
		}
		restorable++
		if string(backuptest.ReadAll(t, f.Repo, all[0], name, 0, -1)) != string(backuptest.Random(uint64(i), size)) {
			t.Errorf("%s differs", name)
		}
	}
	if restorable == 0 || restorable == files {
		t.Errorf("the checkpoint has %d of %d files", restorable, files)
	}

	_, second := f.Backup()
	if sent := first.Uploaded + second.Uploaded; sent > files*size*11/10 {
		t.Errorf("%d bytes were sent for %d", sent, files*size)
	}
}

func TestProgressWithinLargeFile(t *testing.T) {
	need.Slow(t)
	const size = 1 << 20
	f := backuptest.NewFixture(t)
	f.Write("video", backuptest.Random(1, size))
	f.Config.Backend = slowUplink{f.Backend, func() {}}
	f.Reopen()

	var shown []int64
	f.Backup(func(o *backup.BackupOptions) { o.Progress = func(p report.Progress) { shown = append(shown, p.Bytes) } })
	if !slices.IsSorted(shown) || len(slices.Compact(slices.Clone(shown))) < 3 || shown[len(shown)-1] != size {
		t.Errorf("progress: %v", shown)
	}
}
