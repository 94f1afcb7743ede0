package objects

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/test/testvector"
	"coffer/upstream"
)

// The vectors of FORMAT.md must stay readable. Package endpoint tests their claim.
func TestVectors(t *testing.T) {
	s := newStore(t)
	var current map[string]string
	s.config.Keys, current = testvector.Endpoint(t, "../testdata/vectors2.json", s.faults)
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

// Files of format 1 are neither taken for garbage nor deleted, whether a running store or a new index finds them.
func TestFormatOneFilesAreRefused(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.config.Keys, _ = testvector.Endpoint(t, "../testdata/vectors.json", newStore(t).faults)
	s.reopen(true)
	testvector.Endpoint(t, "../testdata/vectors.json", s.faults)
	files := 0
	s.must(s.faults.List(ctx, s.prefix(), "", func(upstream.Info) error {
		files++
		return nil
	}))

	if err := s.Compare(ctx, nil); !errors.Is(err, ErrFormat1) {
		t.Errorf("a comparison returns %v", err)
	}
	s.Maintain(ctx)
	_ = s.GiveUp(ctx) // only what it deletes matters

	c := s.config
	c.Dir = t.TempDir()
	if _, err := Open(ctx, c); !errors.Is(err, ErrFormat1) {
		t.Errorf("a new index returns %v", err)
	}
	s.expectFiles("after the refusals", files)
}

// A complete index of 1.0.0-rc.3 may list objects of format 1.
func TestFormatOneRowsAreRefused(t *testing.T) {
	c := newStore(t).config
	c.Dir = t.TempDir()
	ix, _, err := index.Open(c.Dir, c.Keys, 0)
	if err != nil {
		t.Fatal(err)
	}
	batch := ix.NewBatch()
	batch.ReplaceObject("bucket", "key", nil, &index.Object{Generation: 7, FileGeneration: 7}, nil)
	if err := errors.Join(batch.Commit(), ix.MarkComplete(), ix.Close()); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if _, err := Open(t.Context(), c); !errors.Is(err, ErrFormat1) {
			t.Fatalf("got %v", err)
		}
	}
}

// The objects and settings of a newer coffer are not deleted, even if its claim is lost.
func TestNewerFormatIsNotDeleted(t *testing.T) {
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

// The vectors of format 3 must stay readable, both with the replica and from the objects' files alone.
func TestFormatThreeVectors(t *testing.T) {
	s := newStore(t)
	var current map[string]string
	s.config.Keys, current = testvector.Endpoint(t, "../testdata/vectors3.json", s.faults)
	s.reopen(false)

	for _, want := range []string{"lost parts plain tagged, lost: lost", "parts plain tagged, lost:"} {
		s.expect("the listing", want)
		for key, want := range current {
			if got := s.get(key); string(got) != want {
				t.Errorf("%s contains %q, want %q", key, got, want)
			}
		}
		if got := s.find("tagged").Object.Headers["x-amz-tagging"]; got != "c=d" || len(s.Foreign()) > 0 {
			t.Errorf("the tags are %q, and %q are foreign", got, s.Foreign())
		}
		s.reopen(true)
	}
}
