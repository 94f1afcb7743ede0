package store

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/pack"
	"coffer/backup/report"
	"coffer/seal"
	"coffer/test/testbackend"
	"coffer/test/testfiles"
	"coffer/upstream"
)

// watchedBackend is a backend that asks a function before it stores an object.
type watchedBackend struct {
	*testbackend.Memory
	beforePut func(name string, o upstream.PutOptions) error
}

func (b watchedBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	if err := b.beforePut(name, o); err != nil {
		return upstream.Info{}, err
	}
	return b.Memory.Put(ctx, name, body, size, o)
}

// writeChunk stores one chunk in a new repository on the backend, and returns the result of [Writer.Finish].
func writeChunk(t *testing.T, backend upstream.Backend) (*Store, chunk.ID, error) {
	t.Helper()
	s, err := Open(Config{Backend: backend, Keys: seal.NewKey().Keys(seal.NewID())})
	testfiles.Must(t, err)

	data := []byte("content")
	job := NewJob(true)
	job.Add(data, nil, nil)
	w := s.NewWriter(t.Context())
	w.Fail(w.Submit(job))
	return s, s.Sum(data), w.Finish()
}

// Other machines rely on a pack as soon as an index object describes it. The index object must not be deferred, because
// writing it is what makes the pack durable.
func TestPackBeforeIndex(t *testing.T) {
	var durable []string
	memory := testbackend.New()
	_, _, err := writeChunk(t, watchedBackend{memory, func(name string, o upstream.PutOptions) error {
		if strings.HasPrefix(name, IndexDir) && len(memory.Infos()) != 1 {
			t.Error("the index object came before the pack")
		}
		if !o.Deferred {
			durable = append(durable, name)
		}
		return nil
	}})
	testfiles.Must(t, err)

	if !slices.ContainsFunc(durable, func(name string) bool { return strings.HasPrefix(name, IndexDir) }) {
		t.Errorf("only %q are durable, want an index object", durable)
	}
}

func TestFailedUploadFailsWriter(t *testing.T) {
	for _, dir := range []string{PackDir, IndexDir} {
		memory := testbackend.New()
		s, id, err := writeChunk(t, watchedBackend{memory, func(name string, _ upstream.PutOptions) error {
			if strings.HasPrefix(name, dir) {
				return upstream.ErrFull
			}
			return nil
		}})
		if !errors.Is(err, upstream.ErrFull) {
			t.Errorf("%s: got %v, want ErrFull", dir, err)
		}
		if dir == PackDir && (s.Has(id, nil) || len(memory.Infos()) > 0) {
			t.Error("the chunk counts as stored, or was indexed, although its pack is not")
		}
	}
}

// A backup must not rely on a chunk whose pack or index object the storage has acknowledged but not kept.
func TestConfirmFindsLosses(t *testing.T) {
	for how, damage := range map[string]func(objects map[string][]byte, name string){
		"missing":   func(objects map[string][]byte, name string) { delete(objects, name) },
		"truncated": func(objects map[string][]byte, name string) { objects[name] = objects[name][:10] },
	} {
		for _, dir := range []string{PackDir, IndexDir} {
			memory := testbackend.New()
			s, id, err := writeChunk(t, memory)
			testfiles.Must(t, err)
			for name := range memory.State() {
				if strings.HasPrefix(name, dir) {
					damage(memory.Objects, name)
				}
			}

			losses := s.LossCount()
			testfiles.Must(t, s.Confirm(t.Context()))
			if s.Has(id, nil) || s.LossCount() == losses {
				t.Errorf("the object in %s is %s, but the chunk counts as stored", dir, how)
			}
		}
	}
}

// A prune may delete a pack at any time once a tombstone lists it.
func TestRemovedPackIsNotReused(t *testing.T) {
	s, id, err := writeChunk(t, testbackend.New())
	testfiles.Must(t, err)
	testfiles.Must(t, s.Confirm(t.Context()))
	if !s.Has(id, nil) {
		t.Fatal("the chunk was not stored")
	}

	losses := s.LossCount()
	s.MarkRemoved([]pack.Name{onlyPack(t, s).Name})
	if s.Has(id, nil) || s.LossCount() == losses {
		t.Error("the chunk still counts as stored")
	}
}

// The storage may go back to an earlier state while a service keeps its Store.
func TestRefreshFindsLostIndex(t *testing.T) {
	memory := testbackend.New()
	s, id, err := writeChunk(t, memory)
	testfiles.Must(t, err)
	testfiles.Must(t, s.Confirm(t.Context()))

	clear(memory.Objects)
	losses := s.LossCount()
	testfiles.Must(t, s.Refresh(t.Context()))
	if s.Has(id, nil) || s.LossCount() == losses {
		t.Error("the chunk still counts as stored")
	}
}

// failingHead is a backend whose Head requests all fail with err.
type failingHead struct {
	upstream.Backend
	err error
}

func (b *failingHead) Head(context.Context, string) (upstream.Info, error) {
	return upstream.Info{}, b.err
}

func TestOutageConfirmsNothing(t *testing.T) {
	backend := &failingHead{testbackend.New(), upstream.ErrUnavailable}
	s, id, err := writeChunk(t, backend)
	testfiles.Must(t, err)
	if err := s.Confirm(t.Context()); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable", err)
	}

	backend.err = upstream.ErrDamaged
	if err := s.Confirm(t.Context()); err != nil || s.Has(id, nil) {
		t.Errorf("the next attempt has not found the damage: %v", err)
	}
}

// An attacker with the key can write an index object that claims any chunk for any pack.
func TestForgedIndexSuppliesNoChunk(t *testing.T) {
	memory := testbackend.New()
	owner, _, err := writeChunk(t, memory)
	testfiles.Must(t, err)
	claimed := owner.Sum([]byte("another"))
	forged := onlyPack(t, owner)
	forged.Segments[0].Chunks[0].ID = claimed

	s, err := Open(Config{Backend: memory, Keys: owner.keys})
	testfiles.Must(t, err)
	_, _, err = s.PutIndex(t.Context(), &pack.Index{Manifests: []*pack.Manifest{forged}})
	testfiles.Must(t, err)
	if err := s.Verify(t.Context(), claimed, nil); err != nil || s.Has(claimed, nil) {
		t.Errorf("Verify accepts the chunk: %v", err)
	}
	if data, err := s.Chunk(t.Context(), claimed, NoReadAhead); !errors.Is(err, report.ErrCorrupt) {
		t.Errorf("got %q, %v; want ErrCorrupt", data, err)
	}
}

// Data counts as lost, and so may be given up by a repair, only if the error proves that.
func TestOnlyDamageCountsAsLoss(t *testing.T) {
	for err, want := range map[error]bool{
		seal.ErrCorrupt:         true,
		upstream.ErrDamaged:     true,
		upstream.ErrNotExist:    true,
		io.ErrUnexpectedEOF:     true,
		seal.ErrVersion:         false,
		upstream.ErrUnavailable: false,
		context.Canceled:        false,
		errors.Join(io.ErrUnexpectedEOF, upstream.ErrUnavailable): false,
	} {
		if got := report.IsLost(ReadError("object", err)); got != want {
			t.Errorf("%v: lost is %t", err, got)
		}
		if text := ReadError("object", err).Error(); strings.Count(text, "object is") > 1 {
			t.Errorf("the error repeats itself: %s", text)
		}
	}
}
