package keyring

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/seal"
)

// The check file recognises the password without the vault. Without the key, the file does not help to guess the
// password.
func TestRememberPassword(t *testing.T) {
	dir, key := t.TempDir(), seal.NewKey()
	keys := key.Keys(seal.NewStoreID())
	if err := VerifyPassword(dir, keys, "x"); !errors.Is(err, ErrNoCheck) {
		t.Errorf("before a password was remembered: got %v, want ErrNoCheck", err)
	}
	const password = "Grüße-correct-horse"
	if err := RememberPassword(dir, keys, password); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, checkFile)
	info, err := os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	for typed, want := range map[string]error{
		password: nil, "Gru\u0308ße-correct-horse": nil, // decomposed, as some keyboards type it
		"grüße-correct-horse": ErrWrongPassword, "": ErrWrongPassword, password + " ": ErrWrongPassword,
	} {
		if err := VerifyPassword(dir, keys, typed); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", typed, err, want)
		}
	}
	if err := VerifyPassword(dir, seal.NewKey().Keys(keys.Store()), password); !errors.Is(err, ErrWrongPassword) {
		t.Errorf("the password with another key: got %v, want ErrWrongPassword", err)
	}
	raw, err := os.ReadFile(file)
	if err != nil || bytes.Contains(raw, []byte(password)) {
		t.Errorf("got %s, %v", raw, err)
	}
	for _, junk := range []string{"", "{}", `{"version":2}`, `{"version":1,"salt":"AA=="}`} {
		if err := os.WriteFile(file, []byte(junk), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := VerifyPassword(dir, keys, password); !errors.Is(err, ErrNoCheck) {
			t.Errorf("%q: %v", junk, err)
		}
	}
}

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
