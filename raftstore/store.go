package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"go.uber.org/zap"
)

// store keeps raft's log, term and vote in a pebble database:
//
//	'l' index (8 bytes, big-endian)  ->  term (8 bytes), type (1 byte), data
//	's' name                         ->  value
//
// After a failed write, the content of the disk is unknown. So the first failure stops the log, and all later writes
// fail.
type store struct {
	db      *pebble.DB
	disk    *failStopFS
	writes  writes
	broken  atomic.Bool
	fail    func(error)
	applied func() uint64 // last applied entry
	room    func(size int64) error
	measure func() (int64, error) // returns the size on the disk
	size    int64                 // result of the last measurement
	grown   int                   // bytes appended since then

	mu          sync.Mutex
	first, last uint64 // indexes of the first and last entry; 0: the log is empty
}

var errBroken = errors.New("an earlier write failed")

const entryHeader = 9

func openStore(fs vfs.FS, dir string, room func(int64) error, log *zap.Logger, fail func(error)) (*store, error) {
	s := &store{fail: fail, applied: func() uint64 { return 0 }, room: room, measure: func() (int64, error) { return diskUse(fs, dir) }}
	s.disk = &failStopFS{FS: fs, fail: s.stop}
	if err := makeDir(fs, dir); err != nil {
		return nil, err
	}
	if err := s.mayGrow(0); err != nil {
		return nil, err
	}
	o := &pebble.Options{FS: s.disk, Logger: pebbleLog{log, s.stop}, FormatMajorVersion: pebble.FormatNewest, MemTableSize: 8 << 20}
	var err error
	if s.db, err = pebble.Open(dir, o); err != nil {
		return nil, fmt.Errorf("opening the raft log: %w", err)
	}
	if err := s.findEnds(); err != nil {
		s.db.Close()
		return nil, fmt.Errorf("reading the raft log: %w", err)
	}
	s.disk.armed.Store(true)
	return s, nil
}

func (s *store) stop(err error) {
	s.broken.Store(true)
	s.fail(err)
}

func (s *store) findEnds() error {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{'l'}, UpperBound: []byte{'m'}})
	if err != nil {
		return err
	}
	defer it.Close()
	if it.First() {
		s.first = binary.BigEndian.Uint64(it.Key()[1:])
	}
	if it.Last() {
		s.last = binary.BigEndian.Uint64(it.Key()[1:])
	}
	return it.Error()
}

func entryKey(index uint64) []byte { return binary.BigEndian.AppendUint64([]byte{'l'}, index) }

// write calls f, which writes to the disk. If f fails, write stops the log.
func (s *store) write(what string, f func() error) error {
	if s.broken.Load() {
		return errBroken
	}
	defer s.writes.begin()()
	if err := f(); err != nil {
		s.stop(fmt.Errorf("%s: %w", what, err))
		return err
	}
	return nil
}

// FirstIndex implements [raft.LogStore].
func (s *store) FirstIndex() (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.first, nil
}

// LastIndex implements [raft.LogStore].
func (s *store) LastIndex() (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last, nil
}

// GetLog implements [raft.LogStore].
func (s *store) GetLog(index uint64, e *raft.Log) error {
	v, closer, err := s.db.Get(entryKey(index))
	if errors.Is(err, pebble.ErrNotFound) {
		return raft.ErrLogNotFound
	}
	if err != nil {
		return fmt.Errorf("reading entry %d: %w", index, err)
	}
	defer closer.Close()
	if len(v) < entryHeader {
		return fmt.Errorf("reading entry %d: it has %d bytes", index, len(v))
	}
	*e = raft.Log{Index: index, Term: binary.BigEndian.Uint64(v), Type: raft.LogType(v[8]), Data: append([]byte(nil), v[entryHeader:]...)}
	return nil
}

// StoreLog implements [raft.LogStore].
func (s *store) StoreLog(e *raft.Log) error { return s.StoreLogs([]*raft.Log{e}) }

// StoreLogs implements [raft.LogStore]. All entries are durable when it returns.
func (s *store) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	s.mu.Lock()
	first, last := s.first, s.last
	s.mu.Unlock()
	b := s.db.NewBatch()
	defer b.Close()
	for _, e := range entries {
		if e.Index != last+1 {
			return fmt.Errorf("entry %d cannot follow entry %d", e.Index, last)
		}
		last = e.Index
		v := append(binary.BigEndian.AppendUint64(make([]byte, 0, entryHeader+len(e.Data)), e.Term), byte(e.Type))
		if err := b.Set(entryKey(e.Index), append(v, e.Data...), nil); err != nil {
			return err
		}
	}
	if err := s.mayGrow(b.Len()); err != nil {
		s.fail(err)
		return err
	}
	if err := s.write("appending to the raft log", func() error { return b.Commit(pebble.Sync) }); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first, s.last = max(first, 1), last
	return nil
}

// mayGrow returns an error if there is no room for another n bytes. It needs no lock, because only one goroutine of
// raft appends.
func (s *store) mayGrow(n int) (err error) {
	const precision = 1 << 20
	if s.grown += n; n == 0 || s.grown > precision {
		if s.size, err = s.measure(); err != nil {
			return fmt.Errorf("measuring the raft log: %w", err)
		}
		s.grown = 0
	}
	return s.room(s.size)
}

// DeleteRange removes entries from the end, so that the leader can replace them. It refuses to remove applied entries,
// because their effects cannot be undone.
func (s *store) DeleteRange(from, to uint64) error {
	s.mu.Lock()
	last := s.last
	s.mu.Unlock()
	if applied := s.applied(); from <= applied || to != last {
		return fmt.Errorf("refusing to replace entries %d to %d: entries up to %d are applied", from, to, applied)
	}
	err := s.write("cutting the raft log", func() error { return s.db.DeleteRange(entryKey(from), entryKey(to+1), pebble.Sync) })
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = from - 1
	return nil
}

// Set implements [raft.StableStore]. After an error, raft would panic, so Set ends raft's goroutine instead.
func (s *store) Set(key, value []byte) error {
	err := s.write("storing raft's term or vote", func() error { return s.db.Set(append([]byte{'s'}, key...), value, pebble.Sync) })
	if err != nil {
		runtime.Goexit()
	}
	return nil
}

// Get implements [raft.StableStore].
func (s *store) Get(key []byte) ([]byte, error) {
	v, closer, err := s.db.Get(append([]byte{'s'}, key...))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer closer.Close()
	return append([]byte(nil), v...), nil
}

// SetUint64 implements [raft.StableStore].
func (s *store) SetUint64(key []byte, v uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, v))
}

// GetUint64 implements [raft.StableStore].
func (s *store) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	if err != nil || len(v) != 8 {
		return 0, err
	}
	return binary.BigEndian.Uint64(v), nil
}

// Close closes the database, unless a write has failed: then pebble may wait forever.
func (s *store) Close() error {
	if s.broken.Load() {
		return errBroken
	}
	return s.db.Close()
}

// pebbleLog ends the log when pebble cannot continue.
type pebbleLog struct {
	log  *zap.Logger
	fail func(error)
}

func (l pebbleLog) Infof(string, ...any) {}

func (l pebbleLog) Errorf(format string, args ...any) {
	l.log.Error(fmt.Sprintf("pebble: "+format, args...))
}

func (l pebbleLog) Fatalf(format string, args ...any) {
	l.fail(fmt.Errorf("pebble: "+format, args...))
	select {} // pebble does not expect Fatalf to return
}
