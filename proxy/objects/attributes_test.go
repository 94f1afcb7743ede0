package objects

import (
	"errors"
	"slices"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"coffer/proxy/internal/index"
	"coffer/test/backendtest"
	"coffer/test/faulty"
	"coffer/upstream"
)

// newStoreWithLargeObject returns a store whose object "key" gets attribute files.
func newStoreWithLargeObject(t *testing.T) *testStore {
	s := newStore(t)
	s.config.maxRewrite = 1
	s.reopen(false)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("large")))
	return s
}

func (s *testStore) attributeFileName(key string) string {
	v := s.find(key)
	return attributeNames(v.loc, v.Object)[0]
}

// Tags and metadata change without a copy, survive the loss of all indexes, and leave no file behind.
func TestAttributeFiles(t *testing.T) {
	s, ctx := newStoreWithLargeObject(t), t.Context()
	file := s.fileOf("key", "")
	w := &Write{Bucket: "bucket", Key: "key", Meta: map[string]string{"mtime": "1"}}
	_, err := s.Copy(ctx, w, s.find("key"), func(*index.Object) error { return nil })
	s.must(errors.Join(err, s.setTags(s.find("key"), "a=b")))
	if s.fileOf("key", "") != file {
		t.Error("the content has a new file")
	}
	s.expectFiles("after two changes", 3)

	want := s.describeAll()
	dst := newStore(t)
	s.must(s.CopyTo(ctx, dst.Store, func(Progress) {}))
	dst.expectFiles("after a move", 2)
	for _, store := range []*testStore{s, dst} {
		store.reopen(true)
		if o := store.find("key").Object; o.Meta["mtime"] != "1" || o.Headers["tags"] != "a=b" || store.describeAll() != want {
			t.Errorf("a new index has %+v", o)
		}
	}

	s.must(s.put("key", []byte("replaced")))
	s.expectFiles("after a new write", 2)
	s.must(s.setTags(s.find("key"), "c=d"))
	s.remove("key")
	s.expectFiles("after the deletion", 1)
}

// The target can neither bring back old tags, nor give one object the tags of another.
func TestAttributeFilesAreBound(t *testing.T) {
	s, ctx := newStoreWithLargeObject(t), t.Context()
	s.must(errors.Join(s.setTags(s.find("key"), "old"), s.put("other", []byte("large"))))
	oldName := s.attributeFileName("key")
	old, _ := backendtest.Get(t, s.backend, oldName, 0, -1)
	s.must(s.setTags(s.find("key"), "new"))

	renamed := withGeneration(s.fileOf("other", "")+attributeTag, s.index.LastGeneration())
	for _, name := range []string{oldName, renamed} {
		backendtest.Put(t, s.backend, name, old, upstream.PutOptions{})
	}
	s.reopen(true)
	if key, other := s.find("key").Object.Headers, s.find("other").Object.Headers; key["tags"] != "new" || len(other) > 0 {
		t.Errorf("the headers are %v and %v", key, other)
	}
	if got := s.Foreign(); !slices.Equal(got, []string{renamed}) {
		t.Errorf("foreign: %q", got)
	}
	s.must(s.GiveUp(ctx))
	s.expectFiles("given up", 4)
}

// The replica keeps the tags whose file the target has lost.
func TestLostAttributeFile(t *testing.T) {
	s := newStoreWithLargeObject(t)
	s.must(s.setTags(s.find("key"), "a=b"))
	s.Maintain(t.Context())
	s.must(s.backend.Delete(t.Context(), s.attributeFileName("key")))
	s.loseMachine()
	if got := s.find("key").Object.Headers["tags"]; got != "a=b" {
		t.Errorf("the tags are %q", got)
	}
}

// A deletion that has failed may still remove the file, so a later change must not depend on it.
func TestChangeAfterFailedDeletion(t *testing.T) {
	s := newStoreWithLargeObject(t)
	file := s.fileOf("key", "")
	s.faults.Add(faulty.Fault{Op: faulty.Delete, Err: upstream.ErrUnavailable})
	if _, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"}); err == nil {
		t.Fatal("the deletion has succeeded")
	}
	s.faults.Reset()

	s.must(errors.Join(s.setTags(s.find("key"), "a=b"), s.backend.Delete(t.Context(), file)))
	if got := s.get("key"); string(got) != "large" {
		t.Errorf("the object is %q", got)
	}
}

// An object whose deletion fails keeps its tags, so the attribute file must go last.
func TestFailedDeletionKeepsAttributes(t *testing.T) {
	s := newStoreWithLargeObject(t)
	s.must(s.setTags(s.find("key"), "a=b"))
	s.backend = &bulkBackend{ObjectBackend: s.faults, refused: s.fileOf("key", "")}
	if _, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"}); !errors.Is(err, errRefused) {
		t.Fatalf("the deletion returns %v", err)
	}
	s.reopen(true)
	if got := s.find("key").Object.Headers["tags"]; got != "a=b" {
		t.Errorf("the tags are %q", got)
	}
}

// A row from the replica competes with other files. Whether it is true or false, the object keeps its content and its tags.
func TestImportedRowWithRivals(t *testing.T) {
	for name, forge := range map[string]func(old, current *index.Object, high uint64) *index.Object{
		"the true row": func(_, current *index.Object, _ uint64) *index.Object { return current },
		"the old file, made newer": func(old, _ *index.Object, high uint64) *index.Object {
			old.Generation = high
			return old
		},
		"newer attributes": func(_, current *index.Object, high uint64) *index.Object {
			current.AttributeGeneration = high
			return current
		},
	} {
		s := newStoreWithLargeObject(t)
		old := s.find("key").Object
		_, bringBack := s.stored("key")
		s.must(s.put("key", []byte("newer")))
		s.must(s.setTags(s.find("key"), "a=b"))
		bringBack()

		high := s.index.LastGeneration() + 1
		row := forge(old, s.find("key").Object, high)
		plain, err := cbor.Marshal(index.Record{Name: index.Name{Bucket: "bucket", Key: "key"}, Object: row})
		s.must(err)
		base := s.replicaName(index.ReplicaFile{Generation: high, Base: true})
		backendtest.Put(t, s.backend, base, s.keys.Seal(base, plain), upstream.PutOptions{})

		s.loseMachine()
		for _, when := range []string{"with the replica", "without it"} {
			if got, tags := s.get("key"), s.find("key").Object.Headers["tags"]; string(got) != "newer" || tags != "a=b" {
				t.Errorf("%s, %s: the object is %q with the tags %q", name, when, got, tags)
			}
			s.reopen(true)
		}
	}
}
