package ledger

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/vault/protocol"
)

// A server is killed after it has written a guess, but before the guess is on the disk. After a restart, it answers the
// guess, so it must sync the guess first. Otherwise, a power cut would give back the guess.
func TestRestartSyncsTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger")
	l, err := openFile(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	l.append(protocol.Encode(&entry{}))
	if _, err := l.handle.Write(l.pending); err != nil {
		t.Fatal(err)
	}
	l.close()
	lines := 0
	l, err = openFile(path, func(int64, header, []byte) error { lines++; return nil })
	if err != nil || lines != 1 {
		t.Fatalf("%d lines, %v", lines, err)
	}
	defer l.close()
	if n := unsynced(t, path); n > 0 {
		t.Errorf("%d pages are not on the disk", n)
	}
}

// unsynced returns how many pages of a file are not on the disk yet. It returns 0 if the system cannot tell.
func unsynced(t *testing.T, path string) uint64 {
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var s unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &s, 0); err != nil && !errors.Is(err, unix.ENOSYS) && !errors.Is(err, unix.EPERM) {
		t.Fatal(err)
	}
	return s.Dirty + s.Writeback
}
