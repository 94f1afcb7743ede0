package objects

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"coffer/seal"
	"coffer/test/testvector"
	"coffer/upstream"
)

// The vectors of FORMAT.md must stay readable. Package machine tests their claim.
func TestVectors(t *testing.T) {
	s := newStore(t)
	keys, current := testvector.Endpoint(t, "../testdata/vectors.json", s.faults)
	s.config.Keys = keys
	s.reopen(true)

	for key, want := range current {
		if got := s.get(key); string(got) != want {
			t.Errorf("%s contains %q, want %q", key, got, want)
		}
	}
	if len(current) != 4 || s.get("deleted") != nil {
		t.Errorf("%d keys have content, and the deleted key has %q", len(current), s.get("deleted"))
	}
	if b, err := s.Bucket("bucket"); err != nil || b.Versioning != "Enabled" || b.Tags != "a=b" {
		t.Errorf("the bucket is %+v, %v", b, err)
	}
}

// The objects and settings of a newer coffer are not deleted, even if its claim is lost.
func TestNewerObjectStays(t *testing.T) {
	for _, objectKey := range []string{"object", ""} {
		s := newStore(t)
		key := seal.NewKey()
		s.config.Keys = key.Keys(seal.NewID())
		s.reopen(true)
		s.bucket("bucket", "")
		s.must(s.put("object", []byte("text")))

		name := s.fileOf(objectKey, "")
		body, info, err := s.faults.Get(t.Context(), name, 0, -1)
		s.must(err)
		sealed, err := io.ReadAll(body)
		s.must(errors.Join(err, body.Close()))
		if objectKey == "" {
			testvector.MakeNewer(t, key, s.keys.RepositoryID(), name, sealed)
		} else {
			testvector.MakeNewer(t, key, s.keys.RepositoryID(), "", sealed)
		}
		_, err = s.faults.Put(t.Context(), name, bytes.NewReader(sealed), -1, upstream.PutOptions{Meta: info.Meta})
		s.must(err)

		s.config.Dir = t.TempDir()
		other, err := Open(t.Context(), s.config)
		if !errors.Is(err, seal.ErrVersion) {
			t.Errorf("%q: another machine gets %v", objectKey, err)
		}
		if err == nil {
			s.must(errors.Join(other.GiveUp(t.Context()), other.Close()))
		}
		if _, err := s.faults.Head(t.Context(), name); err != nil {
			t.Errorf("%q: %v", objectKey, err)
		}
	}
}
