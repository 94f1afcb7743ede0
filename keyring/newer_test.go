package keyring

import (
	"bytes"
	"errors"
	"testing"

	"coffer/seal"
	"coffer/test/testvector"
	"coffer/upstream"
)

// An object with a newer header is not repaired. It proves the key, even if the profile is lost.
func TestNewerHeader(t *testing.T) {
	const name = olderFolder + "key"
	b, key := newTarget(t), testKey(t)
	keys := key.Repository(seal.NewID())
	repo := Repository(b, keys.RepositoryID())
	newer := keys.Seal(name, nil)
	testvector.MakeNewer(t, key, keys.RepositoryID(), name, newer)
	must(t, put(t.Context(), repo, name, newer, upstream.PutOptions{}))

	if _, _, err := Open(t.Context(), b, key); err != nil {
		t.Error(err)
	}

	must(t, ensureSealed(t.Context(), b, keys, name, nil))
	if got, err := load(t.Context(), repo, name, maxObject); !bytes.Equal(got, newer) {
		t.Errorf("the object was replaced: %v", err)
	}
}

// A newer target must not pass for an empty one, which a setup would take over.
func TestNewerTarget(t *testing.T) {
	b := newTarget(t)
	newer := []byte(`{"format": "coffer target", "version": 2, "target": ["no longer a string"]}`)
	must(t, put(t.Context(), b, TargetName, newer, upstream.PutOptions{}))
	if _, _, err := Open(t.Context(), b, testKey(t)); !errors.Is(err, ErrVersion) {
		t.Errorf("got %v, want %v", err, ErrVersion)
	}
}
