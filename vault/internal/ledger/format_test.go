package ledger

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coffer/vault/protocol"
)

// An intact entry of a later version may be a counted guess. So it is neither skipped nor removed as a torn write.
func TestUnknownEntryPreventsStart(t *testing.T) {
	s := newServer(t)
	s.file.append(protocol.Encode([]any{nil, nil, nil, "of a later version"}))
	if err := s.file.sync(); err != nil {
		t.Fatal(err)
	}

	_, err := Open(s.dir, s.keys, time.Now)
	if _, isNewer := errors.AsType[*protocol.NewerFileError](err); !isNewer {
		t.Errorf("got %v", err)
	}
	if info, err := os.Stat(filepath.Join(s.dir, "ledger")); err != nil || info.Size() != s.file.size {
		t.Errorf("the file has changed: %v", err)
	}
}
