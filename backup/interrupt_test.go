//go:build unix

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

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

	o := BackupOptions{Source: "src", Path: f.src, Host: "host", Grace: time.Hour}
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
