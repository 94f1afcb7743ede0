//go:build unix

package backup

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"coffer/backup/internal/store"
	"coffer/backup/maintenance"
	"coffer/backup/snapshot"
	"coffer/upstream"
)

// lockingBackend records which objects are locked. upstream/s3/lock_test.go tests a real server.
type lockingBackend struct {
	upstream.Backend
	mu       sync.Mutex
	extended map[string]time.Time
	err      error
}

func (b *lockingBackend) Locker() upstream.Locker { return b }

func (b *lockingBackend) Extend(_ context.Context, name string, written time.Time) (bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.extended[name] = written
	return true, b.err
}

// TestRelock: a prune extends the locks of needed packs, but not of packs that it has marked for
// deletion.
func TestRelock(t *testing.T) {
	f := newFixture(t)
	f.fill()
	f.settle()
	f.backup()
	b := &lockingBackend{Backend: f.backend, extended: make(map[string]time.Time)}
	f.conf.Backend = b
	f.reopen()
	f.prune()
	total := f.count("")
	if len(b.extended) != total {
		t.Errorf("%d of %d objects were locked", len(b.extended), total)
	}
	f.write("large", random(77, 100)) // its old content is not needed any more
	f.settle()
	f.backup()
	_, err := f.repo.Forget(t.Context(), snapshot.ForgetOptions{Keep: snapshot.Keep{Last: 1}})
	must(t, err)
	clear(b.extended)
	f.age(25 * time.Hour)
	marked := f.prune()
	if marked.Marked == 0 {
		t.Fatal("nothing was marked")
	}
	packs := 0
	for name := range b.extended {
		if len(name) > len(store.PackDir) && name[:len(store.PackDir)] == store.PackDir {
			packs++
		}
	}
	if want := f.count(store.PackDir) - marked.Marked; packs != want {
		t.Errorf("%d packs were locked again, want %d", packs, want)
	}
	if tombstones := f.count(store.TombstoneDir); tombstones != 2 {
		t.Errorf("%d tombstones", tombstones)
	}
	b.err = errors.New("hidden by a thief")
	if _, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{}); !errors.Is(err, b.err) {
		t.Errorf("the prune does not report a failed lock: %v", err)
	}
	b.err = nil
	clear(b.extended)
	f.put(store.TombstoneDir+"0123456789abcdef0123456789abcdef", []byte("from a thief"))
	if _, err := f.repo.Prune(t.Context(), maintenance.PruneOptions{}); err == nil || len(b.extended) == 0 {
		t.Errorf("a prune that must fail extends %d locks: %v", len(b.extended), err)
	}
}

func TestRelockSkipsDeletedObjects(t *testing.T) {
	f := newFixture(t)
	f.write("letter", []byte("dear"))
	f.backup()
	b := &lockingBackend{Backend: f.backend, extended: make(map[string]time.Time), err: upstream.ErrNotExist}
	f.conf.Backend = b
	if err := f.reopen().Relock(t.Context()); err != nil || len(b.extended) != f.count("") {
		t.Errorf("%d of %d objects were tried: %v", len(b.extended), f.count(""), err)
	}
}
