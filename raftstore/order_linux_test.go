package raftstore

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/test/testtrace"
)

// A member must not vote or acknowledge an entry that a power cut could take from it.
func TestWritesAreDurable(t *testing.T) {
	if !testtrace.Enter(t) {
		return
	}
	m := newGroup(t, 3, nil)[0]
	trace := testtrace.Record(t, func() error {
		m.start()
		return nil
	})
	trace.Want("sync "+m.c.Path, "sync "+filepath.Dir(m.c.Path))

	flags, err := unix.FcntlInt(m.log.Load().store.file.Fd(), unix.F_GETFL, 0)
	if err != nil || flags&unix.O_DSYNC == 0 {
		t.Errorf("the log is open with the flags %#x, want O_DSYNC: %v", flags, err)
	}
}
