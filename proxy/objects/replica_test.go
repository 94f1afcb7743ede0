package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/proxy/internal/index"
	"coffer/test/backendtest"
	"coffer/test/faulty"
	"coffer/upstream"
)

// newReplicatedStore returns a store with a bucket, in the first epoch.
func newReplicatedStore(t *testing.T, versioning string) *testStore {
	s := newStore(t)
	s.openInEpoch(s.config.Dir, 1, 1)
	s.bucket("bucket", versioning)
	return s
}

// loseMachine replaces the gateway by one without an index, and gives the old one no chance to store anything.
func (s *testStore) loseMachine() {
	s.t.Helper()
	s.must(s.release())
	s.must(os.RemoveAll(filepath.Join(s.config.Dir, "index")))
	next := s.epoch.number + 1
	s.config.Epoch = func(context.Context) (uint64, uint64, error) { return next, next, nil }
	s.open()
}

func (s *testStore) replicaFiles() []string {
	return backendtest.List(s.t, s.faults, s.prefix()+replicaFolder, "")
}

// Neither the first comparison nor a takeover opens an unchanged file, but a later change to one is noticed.
func TestUnchangedFilesAreNotOpened(t *testing.T) {
	s := newReplicatedStore(t, "")
	for i := range 8 {
		s.must(s.put(fmt.Sprint(i), nil))
	}
	s.must(s.complete("parts", s.startUpload("parts")))
	want := s.describeAll()
	expectRequests := func(what string, want int) {
		t.Helper()
		if n := s.faults.Calls(faulty.Head) + s.faults.Calls(faulty.Get); n > want {
			t.Errorf("%s sends %d requests, want at most %d", what, n, want)
		}
		s.faults.Reset()
	}

	const forSettings, forBase = 2, 1
	s.faults.Reset()
	s.Maintain(t.Context())
	expectRequests("the first comparison", forSettings)
	s.loseMachine()
	expectRequests("a takeover", forSettings+forBase)
	s.Maintain(t.Context())
	expectRequests("the next comparison", forSettings)
	if got := s.describeAll(); got != want {
		t.Errorf("the new gateway has\n%s\nwant\n%s", got, want)
	}

	data, _ := backendtest.Get(t, s.faults, s.fileOf("0", ""), 0, -1)
	backendtest.Put(t, s.faults, s.fileOf("0", ""), data, upstream.PutOptions{})
	s.must(s.Compare(t.Context(), nil))
	s.expect("without an envelope", "0 1 2 3 4 5 6 7 parts, lost: 0")
}

// A new machine reports a lost object, and neither serves nor deletes a deleted one that has returned.
func TestTakeoverTellsLossFromDeletion(t *testing.T) {
	s, ctx := newReplicatedStore(t, ""), t.Context()
	for _, key := range []string{"deleted", "lost", "returned"} {
		s.must(s.put(key, nil))
	}
	s.Maintain(ctx)
	returned, bringBack := s.stored("returned")
	s.remove("deleted")
	s.remove("returned")
	s.must(s.put("recent", nil))
	s.must(s.backend.Delete(ctx, s.fileOf("lost", "")))
	bringBack()

	for range 2 {
		s.loseMachine()
		s.Maintain(ctx)
		s.expect("after a takeover", "lost recent, lost: lost")
		if got := s.Foreign(); !slices.Equal(got, []string{returned}) {
			t.Errorf("foreign: %q", got)
		}
	}

	s.must(s.GiveUp(ctx))
	s.loseMachine()
	s.expect("given up", "recent, lost:")
	s.expectFiles("given up", 2)
}

// If the record of a marker's removal is lost, the object must not seem deleted.
func TestLostMarkerInReplica(t *testing.T) {
	s, ctx := newReplicatedStore(t, "Enabled"), t.Context()
	s.must(s.put("key", nil))
	marker, err := s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key"})
	s.must(err)
	s.Maintain(ctx)
	s.must(s.backend.Delete(ctx, s.fileOf("key", marker.Version)))
	s.loseMachine()

	_, readErr := s.Find(ctx, "bucket", "key", "")
	_, writeErr := s.Put(ctx, &Write{Bucket: "bucket", Key: "key", Check: func(*index.Object) error { return nil }}, content(""))
	if !isDamage(readErr) || !isDamage(writeErr) {
		t.Errorf("a read returns %v, and a conditional write %v", readErr, writeErr)
	}

	_, err = s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key", ID: marker.Version})
	s.must(err)
	s.expect("after removing the marker again", "key, lost:")
}

// A deletion needs its delta, unless the target refuses it. Later deletions then leave the next attempt to Maintain.
func TestDeletionWithoutDelta(t *testing.T) {
	s, ctx := newReplicatedStore(t, ""), t.Context()
	denied := minio.ErrorResponse{Code: minio.AccessDenied}
	for failure, want := range map[error]error{upstream.ErrFull: nil, denied: nil, upstream.ErrUnavailable: upstream.ErrUnavailable} {
		s.must(s.put("key", nil))
		s.faults.Reset()
		s.faults.Add(faulty.Fault{Op: faulty.Put, Err: failure})
		for range 3 {
			if _, err := s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key"}); !errors.Is(err, want) {
				t.Errorf("%v: got %v", failure, err)
			}
		}
		if n := s.faults.Calls(faulty.Put); want == nil && n != 1 {
			t.Errorf("%v: %d deltas were sent, want 1", failure, n)
		}
		s.faults.Reset()
		s.expect(failure.Error(), ", lost:")

		s.Maintain(ctx)
		before := len(s.replicaFiles())
		s.remove("key")
		if len(s.replicaFiles()) != before+1 {
			t.Errorf("%v: the next deletion has stored no delta", failure)
		}
	}
}

// Many deltas are merged without losing a tombstone, and a comparison replaces files that are missing or damaged.
func TestReplicaIsMaintained(t *testing.T) {
	s, ctx := newReplicatedStore(t, ""), t.Context()
	s.must(s.put("first", nil))
	for i := range 8 {
		w := &Write{Bucket: "bucket", Key: fmt.Sprint(i), Meta: map[string]string{"padding": strings.Repeat("x", 20_000)}}
		_, err := s.Put(ctx, w, content(""))
		s.must(err)
	}
	s.Maintain(ctx)
	base := s.replicaFiles()

	s.remove("first")
	for range maxReplicaFiles {
		s.remove("absent")
	}
	s.Maintain(ctx)
	if files := s.replicaFiles(); len(files) != 2 || files[0] != base[0] {
		t.Errorf("the replica has the files %q, want %q and one delta", files, base)
	}
	s.loseMachine()
	s.must(s.CheckIntact(ctx))

	for _, harm := range []func(name string){
		func(name string) { s.must(s.backend.Delete(ctx, name)) },
		func(name string) {
			data, _ := backendtest.Get(t, s.faults, name, 0, -1)
			data[len(data)-1] ^= 1
			backendtest.Put(t, s.faults, name, data, upstream.PutOptions{})
		},
	} {
		s.Maintain(ctx)
		old := s.replicaFiles()[0]
		harm(old)
		s.must(s.Compare(ctx, All))
		s.Maintain(ctx)
		if files := s.replicaFiles(); len(files) != 1 || files[0] == old {
			t.Errorf("the replica has the files %q, want a replacement for %q", files, old)
		}
	}
}

func TestFirstToMerge(t *testing.T) {
	now := time.Now()
	base := index.ReplicaFile{Base: true, Size: 1 << 20, Written: now.Unix()}
	oldBase := index.ReplicaFile{Base: true, Size: 1 << 20, Written: now.Add(-tombstoneLife).Unix()}
	deltas := func(n int, size int64) []index.ReplicaFile {
		return slices.Repeat([]index.ReplicaFile{{Size: size}}, n)
	}
	type files = []index.ReplicaFile

	for name, tt := range map[string]struct {
		files files
		want  int
	}{
		"no base":             {deltas(1, 10), 0},
		"few deltas":          {append(files{base}, deltas(maxReplicaFiles-1, 10)...), -1},
		"many small deltas":   {append(files{base, {Size: 10_000}}, deltas(maxReplicaFiles, 10)...), 2},
		"a quarter as large":  {append(files{base}, deltas(maxReplicaFiles, 8<<10)...), 0},
		"old, and no changes": {files{oldBase}, -1},
		"old, with deletions": {files{oldBase, {HasTombstones: true}}, 0},
	} {
		if got := firstToMerge(tt.files, now); got != tt.want {
			t.Errorf("%s: got %d, want %d", name, got, tt.want)
		}
	}
}

// The name of a deleted object leaves the replica, but not while the target has its file. An old index that returns afterwards
// does not take the deletion for a loss.
func TestTombstonesExpire(t *testing.T) {
	second := t.TempDir()
	s, ctx := newReplicatedStore(t, ""), t.Context()
	first := s.config.Dir
	s.must(s.put("secret", nil))
	_, bringBack := s.stored("secret")
	s.openInEpoch(second, 2, 2)
	s.remove("secret")

	// Pretend that the deletion is old, and that another gateway has made it.
	name := index.Name{Bucket: "bucket", Key: "secret"}
	batch := s.index.NewBatch()
	batch.PutTombstone(name, index.Tombstone{Generation: s.index.LastGeneration(), Time: 1, Imported: true})
	s.must(batch.Commit())

	replicaHasName := func() bool {
		s.reopen(false)
		s.replica.broken = true
		s.Maintain(ctx)
		return slices.ContainsFunc(s.replicaFiles(), func(file string) bool {
			plain, err := s.readSealed(ctx, file, -1)
			s.must(err)
			return bytes.Contains(plain, []byte("secret"))
		})
	}
	bringBack()
	if !replicaHasName() {
		t.Error("the tombstone has expired although its file exists")
	}
	s.must(s.GiveUp(ctx))
	if replicaHasName() {
		t.Error("the tombstone has not expired")
	}

	s.openInEpoch(first, 3, 3)
	s.expect("with the old index", ", lost:")
}

// A drive lists the delta of a deletion only after the takeover, which ends the false report.
func TestLateDeltaClearsLoss(t *testing.T) {
	s, drive := newDelayingStore(t)
	s.openInEpoch(s.config.Dir, 1, 1)
	s.must(s.put("key", nil))
	s.Maintain(t.Context())
	drive.hidden = make(map[string]bool)
	s.remove("key")

	s.loseMachine()
	s.Maintain(t.Context())
	s.expect("at first", "key, lost: key")
	clear(drive.hidden)
	s.must(s.Compare(t.Context(), nil))
	s.expect("an hour later", ", lost:")
}

// afterListing is a backend that calls a function after its first listing.
type afterListing struct {
	upstream.ObjectBackend
	do func()
}

func (b afterListing) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	defer b.do()
	return b.ObjectBackend.List(ctx, prefix, after, fn)
}

// A predecessor replaces the files that its successor has just listed.
func TestReplicaIsReplacedDuringTakeover(t *testing.T) {
	dir := t.TempDir()
	old, ctx := newReplicatedStore(t, ""), t.Context()
	old.must(old.put("lost", nil))
	old.Maintain(ctx)
	old.must(old.backend.Delete(ctx, old.fileOf("lost", "")))

	s := &testStore{t: t, config: old.config}
	s.config.Dir = dir
	s.config.Backend = afterListing{old.faults, sync.OnceFunc(func() {
		old.replica.broken = true
		old.must(old.compactReplica(ctx))
	})}
	s.open()
	s.expect("after the takeover", "lost, lost: lost")
	s.must(s.release())
}

// A store that has been emptied is no obstacle to a move.
func TestReplicaAloneDoesNotCount(t *testing.T) {
	s, ctx := newReplicatedStore(t, ""), t.Context()
	s.remove("key")
	before, err := Exist(ctx, s.backend, s.keys.RepositoryID())
	s.must(errors.Join(err, s.DeleteBucket(ctx, "bucket")))
	after, err := Exist(ctx, s.backend, s.keys.RepositoryID())
	if !before || after || err != nil || len(s.replicaFiles()) == 0 {
		t.Errorf("with a bucket: %t; with only %q: %t, %v", before, s.replicaFiles(), after, err)
	}
}

// A deletion that has failed before a takeover does not explain why the other gateway's later write is missing.
func TestOldDeletionDoesNotHideLoss(t *testing.T) {
	second := t.TempDir()
	s := newReplicatedStore(t, "")
	first := s.config.Dir
	s.must(s.put("key", []byte("old")))
	for _, op := range []string{faulty.Delete, faulty.Head} {
		s.faults.Add(faulty.Fault{Op: op, Err: upstream.ErrUnavailable})
	}
	if _, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"}); err == nil {
		t.Fatal("the deletion has succeeded")
	}
	s.faults.Reset()

	s.openInEpoch(second, 2, 2)
	s.must(s.put("key", []byte("new")))
	s.must(s.backend.Delete(t.Context(), s.fileOf("key", "")))
	s.openInEpoch(first, 3, 3)
	s.expect("with the old index", "key, lost: key")
}

// Once a comparison has found that a failed deletion took effect, the next machine knows that too.
func TestLateDeletionReachesReplica(t *testing.T) {
	s, backend := newDelayingStore(t)
	s.must(s.put("key", nil))
	s.Maintain(t.Context())
	arrive := backend.delay(t, func() error {
		_, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"})
		return err
	})
	arrive()
	s.must(s.Compare(t.Context(), nil))
	s.loseMachine()
	s.expect("on the next machine", ", lost:")
}

// A version keeps its generation when it gets a new file, so the tombstone of an interrupted deletion must cover that of the file.
func TestInterruptedDeletionOfRewrittenFile(t *testing.T) {
	s, ctx := newReplicatedStore(t, ""), t.Context()
	s.must(s.put("key", nil))
	s.openInEpoch(s.config.Dir, 2, 2)
	s.must(s.setTags(s.find("key"), "a=b"))
	s.Maintain(ctx)

	s.faults.Add(faulty.Fault{Op: faulty.Delete, After: true, Err: upstream.ErrUnavailable})
	if _, err := s.Delete(ctx, DeleteRequest{Bucket: "bucket", Key: "key"}); err == nil {
		t.Fatal("the deletion has succeeded")
	}
	s.faults.Reset()
	s.must(s.storeDelta(ctx))
	s.loseMachine()
	s.expect("on the next machine", ", lost:")
}

// streamsOnly is a backend that refuses uploads from memory.
type streamsOnly struct{ upstream.ObjectBackend }

func (b streamsOnly) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if size >= 0 {
		return upstream.Info{}, fmt.Errorf("%d bytes were buffered", size)
	}
	return b.ObjectBackend.Put(ctx, name, body, size, o)
}

// A delta can be as large as the index, so it must not have to fit in memory.
func TestLargeDeltaIsStreamed(t *testing.T) {
	s := newReplicatedStore(t, "")
	s.must(s.put("key", nil))
	row := s.find("key").Object
	row.Meta = map[string]string{"padding": strings.Repeat("x", maxSmallObject)}
	batch := s.index.NewBatch()
	batch.UpdateObject("bucket", "key", row)
	s.must(batch.Commit())

	s.backend = streamsOnly{s.faults}
	s.must(s.storeDelta(t.Context()))
	s.loseMachine()
	if got := len(s.find("key").Object.Meta["padding"]); got != maxSmallObject {
		t.Errorf("the next machine has %d bytes of the row's metadata", got)
	}
}

// An object seems lost if a drive does not yet list the file that has replaced the one in the replica. That must not cost the write.
func TestGiveUpWaitsForListing(t *testing.T) {
	s, drive := newDelayingStore(t)
	s.openInEpoch(s.config.Dir, 1, 1)
	s.must(s.put("key", []byte("old")))
	s.Maintain(t.Context())
	drive.hidden = make(map[string]bool)
	s.must(s.put("key", []byte("new")))

	s.loseMachine()
	s.expect("at first", "key, lost: key")
	if err := s.GiveUp(t.Context()); !errors.Is(err, ErrStaleListing) {
		t.Errorf("giving up returns %v", err)
	}
	clear(drive.hidden)
	s.must(s.CheckIntact(t.Context()))
	if got := s.get("key"); string(got) != "new" {
		t.Errorf("the object is %q", got)
	}
}
