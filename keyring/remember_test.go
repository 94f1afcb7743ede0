package keyring

import (
	"testing"
	"time"

	"coffer/seal"
)

// If the owner has tried one paper key, a new key does not count as tried.
func TestRememberPaper(t *testing.T) {
	dir := t.TempDir()
	p, next := NewProfile(seal.NewKey().Keys(seal.NewStoreID()), "h", time.Now()), NewProfile(seal.NewKey().Keys(seal.NewStoreID()), "h", time.Now())
	if at := PaperTried(dir, p); !at.IsZero() {
		t.Errorf("a new paper key counts as tried on %v", at)
	}
	if err := RememberPaper(dir, p); err != nil {
		t.Fatal(err)
	}
	if PaperTried(dir, p).IsZero() || !PaperTried(dir, next).IsZero() {
		t.Error("the wrong key counts as tried")
	}
}
