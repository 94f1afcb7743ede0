package objects

import (
	"bytes"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"io"
	"testing"

	"golang.org/x/crypto/chacha20poly1305"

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

// sealNewer gives a sealed object an authentic header of version 2, as in section 6 of seal/FORMAT.md.
func (s *testStore) sealNewer(key seal.Key, boundTo string, sealed []byte) {
	derive := func(secret, salt []byte, info string) []byte {
		derived, err := hkdf.Key(sha256.New, secret, salt, info, 32)
		s.must(err)
		return derived
	}
	secret := key.Bytes()
	id := s.keys.RepositoryID()
	wrap := derive(secret[:], append([]byte("coffer store v1"), id[:]...), "coffer seal wrap v1")

	sealed[8] = 2
	info := "coffer wrap v1" + string(sealed[:40])
	if hash := sha256.Sum256([]byte(boundTo)); boundTo != "" {
		info += string(hash[:])
	}
	aead, err := chacha20poly1305.New(derive(wrap, sealed[40:72], info))
	s.must(err)
	copy(sealed[72:], aead.Seal(nil, make([]byte, 12), make([]byte, 32), sealed[:72]))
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
			s.sealNewer(key, name, sealed)
		} else {
			s.sealNewer(key, "", sealed)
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
