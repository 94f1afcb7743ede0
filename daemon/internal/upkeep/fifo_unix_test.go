//go:build unix

package upkeep

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A file may have been replaced by a FIFO without a writer. Reading it must not block the restore test.
func TestRestoreTestFIFO(t *testing.T) {
	h := newFixture(t)
	h.write("file", "as it was")
	h.backup("laptop", time.Now())
	file := filepath.Join(h.source, "file")
	if err := errors.Join(os.Remove(file), syscall.Mkfifo(file, 0o600)); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if got, err := h.run("restore_test"); err != nil || !strings.Contains(got, "1 of 1 file") {
			t.Errorf("%q, %v", got, err)
		}
	}()
	select {
	case <-ended:
	case <-time.After(30 * time.Second):
		t.Fatal("the restore test waits for the FIFO")
	}
}
