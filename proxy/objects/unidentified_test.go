package objects

import (
	"errors"
	"strings"
	"testing"

	"coffer/test/faulty"
	"coffer/upstream"
)

// destroy replaces a file with junk.
func (s *testStore) destroy(name string) {
	s.t.Helper()
	_, err := s.backend.Put(s.t.Context(), name, strings.NewReader("junk"), 4, upstream.PutOptions{})
	s.must(err)
}

// A new index names a damaged object by its envelope, by its footer, or as soon as a client uses its key.
func TestDamagedObjectsAreIdentified(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	for _, key := range []string{"deleted", "header", "metadata", "read", "replaced", "unused"} {
		s.must(s.put(key, []byte(key)))
	}
	_, flip := s.stored("header")
	flip(20)
	_, err := s.backend.Copy(ctx, s.fileOf("metadata", ""), s.fileOf("metadata", ""), upstream.PutOptions{})
	s.must(err)
	for _, key := range []string{"deleted", "read", "replaced", "unused"} {
		s.destroy(s.fileOf(key, ""))
	}

	s.reopen(true)
	s.expect("a new index", "header metadata, lost: header metadata")
	if foreign := s.Foreign(); len(foreign) != 4 {
		t.Errorf("foreign: %q", foreign)
	}

	s.reopen(false)
	v, err := s.Find(ctx, "bucket", "read", "")
	s.must(err)
	if _, err := s.Open(ctx, v, 0, 1); !isDamage(err) {
		t.Errorf("reading a nameless file: %v", err)
	}
	s.remove("deleted")
	s.must(errors.Join(s.put("replaced", nil), s.Compare(ctx, nil)))
	s.expect("after some requests", "header metadata read replaced, lost: header metadata read")
	if foreign := s.Foreign(); len(foreign) != 1 || foreign[0] != s.fileOf("unused", "") {
		t.Errorf("foreign: %q", foreign)
	}

	s.must(s.GiveUp(ctx))
	s.expectFiles("given up", 2)
	if got := s.get("unused"); got != nil {
		t.Errorf("an object that was given up is %q", got)
	}
}

// The index knows the key of a destroyed file, so the file is reported once, by that name.
func TestDestroyedFileOfKnownObject(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", nil))
	s.destroy(s.fileOf("key", ""))

	s.must(s.Compare(t.Context(), nil))
	s.expect("a comparison", "key, lost: key")
	if foreign := s.Foreign(); len(foreign) != 0 {
		t.Errorf("foreign: %q", foreign)
	}
}

// Hashed names cost no additional request, neither in a rebuild nor in a comparison.
func TestOneRequestForEachObject(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	keys := strings.Fields("a b c d e f g h")
	for _, key := range keys {
		s.must(s.put(key, []byte(key)))
	}

	const forSettings = 2
	expect := func(what string) {
		if n := s.faults.Calls(faulty.Head) + s.faults.Calls(faulty.Get); n > len(keys)+forSettings {
			t.Errorf("%s sends %d requests for %d objects", what, n, len(keys))
		}
	}
	s.faults.Reset()
	s.must(s.Compare(t.Context(), nil))
	expect("a comparison")
	s.faults.Reset()
	s.reopen(true)
	expect("a rebuild")
}
