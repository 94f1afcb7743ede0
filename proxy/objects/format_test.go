package objects

import (
	"testing"

	"coffer/test/testvector"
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
