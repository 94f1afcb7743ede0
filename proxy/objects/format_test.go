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

// The vectors of FORMAT.md must stay readable. Package machine tests their claim.
func TestVectors(t *testing.T) {
	for _, file := range []string{"vectors.json", "vectors2.json"} {
		s := newStore(t)
		keys, current := testvector.Endpoint(t, "../testdata/"+file, s.faults)
		s.config.Keys = keys
		s.reopen(true)

		for key, want := range current {
			if got := s.get(key); string(got) != want {
				t.Errorf("%s: %s contains %q, want %q", file, key, got, want)
			}
		}
		if len(current) != 4 || s.get("deleted") != nil {
			t.Errorf("%s: %d keys have content, and the deleted key has %q", file, len(current), s.get("deleted"))
		}
		if b, err := s.Bucket("bucket"); err != nil || b.Versioning != "Enabled" || b.Tags != "a=b" {
			t.Errorf("%s: the bucket is %+v, %v", file, b, err)
		}
	}
}

// Settings that 1.0.0-rc.1 has written are replaced by ones that stop it, and a move leaves no file of its layout.
func TestFormatOneIsUpgraded(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	var current map[string]string
	s.config.Keys, current = testvector.Endpoint(t, "../testdata/vectors.json", s.faults)
	s.reopen(true)
	s.Maintain(ctx)

	body, _, err := s.faults.Get(ctx, s.fileOf("", ""), 11, 1)
	s.must(err)
	flags, err := io.ReadAll(body)
	s.must(errors.Join(err, body.Close()))
	if flags[0]&16 == 0 {
		t.Errorf("the settings have the flags %#x", flags[0])
	}

	dst := newStore(t)
	s.must(s.CopyTo(ctx, dst.Store, func(Progress) {}))
	dst.reopen(true)
	for key, want := range current {
		if got := dst.get(key); string(got) != want {
			t.Errorf("after a move, %s contains %q, want %q", key, got, want)
		}
	}
	dst.must(dst.eachVersion(func(at location, o *index.Object) error {
		if o.FileGeneration < format2Bit {
			t.Errorf("%s has the file %s", at.Name(), at.file(o.FileGeneration))
		}
		return nil
	}))
}

// putFormat1 stores the null version of a key under its name of format 1, without telling the index.
func (s *testStore) putFormat1(key, text string, generation uint64) {
	s.t.Helper()
	at, err := s.locate("bucket", key, "")
	s.must(err)
	var sealed bytes.Buffer
	sealer, err := seal.NewWriter(&sealed, s.keys, seal.Options{Footer: true})
	s.must(err)
	s.must(content(text).CopyTo(sealer))

	o := &index.Object{Generation: generation, FileGeneration: generation}
	setContent(o, content(text).Digests())
	s.must(s.putSealed(s.t.Context(), at, o, sealer, &sealed))
}

// A key has a file in each format, because the store stopped before it deleted the old one, or because a write of the
// old release arrived late. The old file never becomes the object again.
func TestKeyInBothFormats(t *testing.T) {
	for name, next := range map[string]func(*testStore){
		"a comparison": func(s *testStore) { s.must(s.Compare(t.Context(), nil)) },
		"a new index":  func(s *testStore) { s.reopen(true) },
		"a takeover":   func(s *testStore) { s.openInEpoch(s.config.Dir, 2, 2) },
		"a deletion":   func(s *testStore) { s.remove("key") },
	} {
		s := newStore(t)
		s.bucket("bucket", "")
		s.must(s.put("key", []byte("new")))
		s.putFormat1("key", "old", 7)
		s.reopen(false)
		next(s)

		want, files := "new", 2
		if name == "a deletion" {
			want, files = "", 1
		}
		s.expectFiles(name, files)
		versions, _, err := s.Size(All)
		if got := s.get("key"); string(got) != want || err != nil || int(versions) != files-1 {
			t.Errorf("after %s: %q in %d versions, %v", name, got, versions, err)
		}
	}
}

// Files of format 1 are deleted when their object is replaced, changed or deleted.
func TestOldFilesAreRemoved(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	for i, key := range []string{"deleted", "kept", "replaced", "tagged"} {
		s.putFormat1(key, "old", uint64(i+1))
	}
	s.reopen(true)

	s.remove("deleted")
	s.must(s.put("replaced", []byte("new")))
	v, err := s.Find(ctx, "bucket", "tagged", "")
	s.must(err)
	s.must(s.SetHeaders(ctx, v, func(map[string]string) map[string]string { return map[string]string{"a": "b"} }))

	s.expectFiles("after the changes", 4)
	s.reopen(true)
	for key, want := range map[string]string{"deleted": "", "kept": "old", "replaced": "new", "tagged": "old"} {
		if got := s.get(key); string(got) != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
}

// If the newer of two files is destroyed, a new index reports the loss instead of serving the old content.
func TestOldFileDoesNotHideLoss(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("new")))
	s.destroy(s.fileOf("key", ""))
	s.putFormat1("key", "old", 7)

	s.reopen(true)
	s.expect("a new index", "key, lost: key")
	s.expectFiles("a new index", 3)
}

// The old release was killed during a write that has reached the backend.
func TestIntentOfFormatOne(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.putFormat1("key", "old", 7)
	s.must(s.index.LogIntent(index.Intent{Name: index.Name{Bucket: "bucket", Key: "key"}, FileGeneration: 7}))

	s.reopen(false)
	if got := s.get("key"); string(got) != "old" {
		t.Errorf("the object is %q", got)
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
