package raftstore

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"

	"coffer/test/need"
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
