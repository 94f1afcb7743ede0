//go:build unix

package maintenance_test

import (
	"context"
	"path"
	"sync"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/maintenance"
	"coffer/upstream"
)

// notedListings is a backend that records the prefixes of its listings.
type notedListings struct {
	upstream.Backend
	prefixes sync.Map
}

func (b *notedListings) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	b.prefixes.Store(prefix, true)
	return b.Backend.List(ctx, prefix, after, fn)
}

// On a cloud drive, a listing of all packs costs a request for each of 256 folders.
func TestQuickCheckOfDriveListsOnlyUsedFolders(t *testing.T) {
	f := backuptest.NewFixture(t)
	f.WriteFiles()
	f.Backup()
	drive := &notedListings{Backend: backuptest.LateBackend{Backend: f.Backend}}
	f.Config.Backend = drive

	rep, err := f.Reopen().Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Problems) > 0 || rep.Packs != f.Count(backuptest.PackDir) {
		t.Fatalf("%+v, %v", rep, err)
	}
	if _, listed := drive.prefixes.Load(backuptest.PackDir); listed {
		t.Error("the check has listed all folders")
	}

	var lost string
	for name := range f.Objects() {
		if path.Dir(path.Dir(name))+"/" == backuptest.PackDir {
			lost = name
		}
	}
	must(t, f.Backend.Delete(t.Context(), lost))
	rep, err = f.Reopen().Check(t.Context(), maintenance.CheckOptions{})
	if err != nil || len(rep.Problems) != 1 || rep.Problems[0].Object != lost {
		t.Errorf("without %s: %+v, %v", lost, rep, err)
	}
}
