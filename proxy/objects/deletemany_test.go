package objects

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/test/faulty"
	"coffer/upstream"
)

// bulkBackend has a bulk deletion, and refuses to delete one file.
type bulkBackend struct {
	upstream.ObjectBackend
	refused        string
	bulks, singles int
}

var errRefused = errors.New("refused")

func (b *bulkBackend) DeleteBulk(ctx context.Context, names []string) map[string]bool {
	b.bulks++
	deleted := make(map[string]bool)
	for _, name := range names {
		deleted[name] = name != b.refused && b.ObjectBackend.Delete(ctx, name) == nil
	}
	return deleted
}

func (b *bulkBackend) Delete(ctx context.Context, name string) error {
	b.singles++
	if name == b.refused {
		return errRefused
	}
	return b.ObjectBackend.Delete(ctx, name)
}

// Many keys take one request. If an older file of a key cannot be deleted, its current file stays, and the other keys are deleted.
func TestDeleteMany(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	requests := []DeleteRequest{{Bucket: "bucket", Key: "stuck"}, {Bucket: "bucket", Key: "absent"}, {Bucket: "bucket", Key: "0"}}
	for i := range 5 {
		s.must(s.put(fmt.Sprint(i), nil))
		requests = append(requests, DeleteRequest{Bucket: "bucket", Key: fmt.Sprint(i), ID: index.NullVersion})
	}
	s.must(s.put("stuck", []byte("old")))
	backend := &bulkBackend{ObjectBackend: s.faults, refused: s.fileOf("stuck", "")}
	s.faults.Add(faulty.Fault{Op: faulty.Delete, Err: upstream.ErrUnavailable})
	s.must(s.put("stuck", []byte("new")))
	s.faults.Reset()

	s.backend = backend
	_, failures := s.DeleteMany(t.Context(), requests)
	if !errors.Is(failures[0], errRefused) || errors.Join(failures[1:]...) != nil {
		t.Errorf("the failures are %v", failures)
	}
	if backend.bulks != 1 || backend.singles != 1 {
		t.Errorf("%d bulk and %d single requests, want one of each", backend.bulks, backend.singles)
	}

	for _, lost := range []bool{false, true} {
		s.reopen(lost)
		s.expect("afterwards", "stuck, lost:")
		if got := s.get("stuck"); string(got) != "new" {
			t.Errorf("the object that was not deleted is %q", got)
		}
	}
}
