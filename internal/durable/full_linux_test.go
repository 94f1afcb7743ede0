package durable_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"coffer/internal/durable"
)

// A write that stops halfway, as on a full disk, must not replace the old content.
func TestPartialWriteKeepsOldFile(t *testing.T) {
	const limit = 1 << 20
	path := filepath.Join(t.TempDir(), "key")
	var usual syscall.Rlimit
	if err := errors.Join(os.WriteFile(path, []byte("old"), 0o600), syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual)); err != nil {
		t.Fatal(err)
	}

	limitErr := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: limit, Max: usual.Max})
	writeErr := durable.WriteFile(path, make([]byte, limit+1), 0o600)
	if err := errors.Join(limitErr, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &usual)); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); !errors.Is(writeErr, syscall.EFBIG) || string(got) != "old" {
		t.Errorf("got %v; the file has %d bytes, %v", writeErr, len(got), err)
	}
}
