package raftstore

import (
	"bytes"
	"errors"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"coffer/test/need"
	"coffer/test/testfiles"
)

// A hostile member can fill the log, so its entries must not stay in memory. This test measures the whole process, so
// it must not run in parallel.
func TestEntriesStayOnDisk(t *testing.T) {
	need.Slow(t)
	const entries = 32 * maxEntries
	command := func(index uint64) []byte { return bytes.Repeat([]byte{byte(index)}, MaxCommand-int(index)) }
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}

	// Without the other members, raft writes nothing by itself.
	m := newGroup(t, 3, nil)[0]
	m.start()
	before := heap()
	for index := uint64(2); index <= entries; {
		var batch []*raft.Log
		for ; len(batch) < maxEntries; index++ {
			batch = append(batch, &raft.Log{Index: index, Term: 1, Data: command(index)})
		}
		if err := m.log.Load().store.StoreLogs(batch); err != nil {
			t.Fatal(err)
		}
	}

	for _, when := range []string{"at first", "after a restart"} {
		s := m.log.Load().store
		if grown := heap() - before; grown > s.usedBytes()/2 {
			t.Errorf("%s, a log of %d bytes takes %d bytes of memory", when, s.usedBytes(), grown)
		}
		for index := uint64(2); index <= entries; index++ {
			var e raft.Log
			if err := s.GetLog(index, &e); err != nil || e.Index != index || !bytes.Equal(e.Data, command(index)) {
				t.Fatalf("%s, entry %d is wrong: %v", when, index, err)
			}
		}
		m.stop()
		m.start()
	}
}

// A power cut can leave a change that is well-formed but has other bytes in it. Only the checksum shows that.
func TestTornChangeIsDropped(t *testing.T) {
	t.Parallel()
	m := newGroup(t, 3, func(_ int, c *Config) { c.Heartbeat = time.Hour })[0]
	m.start()
	err := m.log.Load().store.StoreLog(&raft.Log{Index: 2, Term: 1, Data: []byte("written")})
	testfiles.Must(t, err)
	m.stop()

	whole, err := os.ReadFile(m.c.Path)
	testfiles.Must(t, err)
	torn := bytes.Replace(whole, []byte("written"), []byte("writ\x00\x00\x00"), 1)
	testfiles.Must(t, os.WriteFile(m.c.Path, torn, 0o600))

	m.start()
	if last, err := m.log.Load().store.LastIndex(); last != 1 || err != nil {
		t.Errorf("the log ends with entry %d, want 1: %v", last, err)
	}
}

// After a failed write, nobody knows what the file contains, so the member must not count the entry or write more.
func TestFailedWriteStopsLog(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	m := newGroup(t, 3, func(_ int, c *Config) {
		c.Heartbeat = time.Hour
		c.CheckSpace = func() error {
			if full.Swap(false) {
				return ErrFull
			}
			return nil
		}
	})[0]
	m.start()
	l := m.log.Load()

	full.Store(true)
	for range 2 {
		if err := l.store.StoreLog(&raft.Log{Index: 2, Term: 1}); !errors.Is(err, ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
	}
	if last, _ := l.store.LastIndex(); last != 1 || !errors.Is(l.Err(), ErrFull) {
		t.Errorf("the log ends with entry %d and the error %v", last, l.Err())
	}
}

// Raft is not told that a vote could not be stored. If the member sent it, it could vote again after a restart.
func TestUnstoredVoteIsNotSent(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, func(_ int, c *Config) { c.Heartbeat = time.Hour })
	var full atomic.Bool
	candidate, voter := g[0], g[1]
	voter.c.CheckSpace = func() error {
		if full.Load() {
			return ErrFull
		}
		return nil
	}
	candidate.start()
	voter.start()

	for term := uint64(2); term <= 3; term++ {
		ballot := &raft.RequestVoteRequest{RPCHeader: candidate.header(), Term: term, LastLogIndex: 1, LastLogTerm: 1}
		if granted := candidate.attack(voter, &message{Vote: ballot}); granted == full.Load() {
			t.Errorf("granted is %v while full is %v", granted, full.Load())
		}
		full.Store(true)
	}

	// A request that never arrives is not granted either.
	if err := voter.log.Load().Err(); !errors.Is(err, ErrFull) {
		t.Errorf("the voter's log has the error %v, want ErrFull", err)
	}
}
