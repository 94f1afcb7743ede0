package ledger

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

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

// failSyncs makes the ledger write to /dev/null, which accepts every write and fails every sync.
func (s *server) failSyncs() {
	s.t.Helper()
	if err := s.file.close(); err != nil {
		s.t.Fatal(err)
	}
	s.file.handle = must(os.OpenFile(os.DevNull, os.O_RDWR, 0))
}

// Unlike TestRestartSyncsTheFile, this test does not depend on the kernel's version or the file system.
func TestOpenFailsWithoutSync(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink(os.DevNull, filepath.Join(dir, "ledger")); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, newSoftKeys(), time.Now); !errors.Is(err, unix.EINVAL) {
		t.Errorf("got %v, want the error of the sync", err)
	}
}

// However a guess arrives, the server neither answers nor reports it unless it has been synced.
func TestGuessIsSyncedFirst(t *testing.T) {
	for name, count := range map[string]func(*server, *owner, *protocol.Guess) error{
		"from a client or forwarded": func(s *server, _ *owner, g *protocol.Guess) error { return s.Count(g) },
		"from the log":               func(s *server, o *owner, g *protocol.Guess) error { return s.Apply(o.entry(g)) },
		"from another list":          func(s *server, o *owner, g *protocol.Guess) error { return s.Merge(o.id, []protocol.Guess{*g}) },
		"from the owner": func(s *server, o *owner, g *protocol.Guess) error {
			p := o.entry(g)[0]
			p.Sign(o.key)
			_, err := s.Put(p)
			return err
		},
	} {
		s, o := newServer(t), newOwner()
		s.register(o, 5)
		s.failSyncs()
		g := o.guess(protocol.GuessScope{5, 1, 0}, element())

		countErr := count(s, o, g)
		_, listErr := s.List(o.id)
		_, stateErr := s.State(t.Context(), o.id)
		_, answerErr := s.Answer(t.Context(), g, s.agreeing(g))
		_, partsErr := s.Parts(o.id)
		for i, err := range []error{countErr, listErr, stateErr, answerErr, partsErr} {
			if !errors.Is(err, ErrStopped) {
				t.Errorf("%s, call %d: %v", name, i+1, err)
			}
		}
	}
}

// The tenth guess may be the right one, so its answer must be on the disk before the key is destroyed.
func TestAnswersAreSyncedFirst(t *testing.T) {
	s, o := newServer(t), newOwner()
	public := s.register(o, 5)
	if err := s.Merge(o.id, o.guesses(protocol.GuessScope{5, 1, 0}, protocol.GuessBudget)); err != nil {
		t.Fatal(err)
	}

	s.keys.evaluating = s.failSyncs
	err := s.CleanUp(t.Context())
	if _, kept := s.keys.scalars[public]; !kept || !errors.Is(err, ErrStopped) {
		t.Errorf("the key is kept: %v; %v", kept, err)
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
