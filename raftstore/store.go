package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"

	"coffer/internal/durable"
)

// store keeps raft's entries, term and vote in memory, and appends each change to a file. It implements [raft.LogStore]
// and [raft.StableStore].
//
// After a failed write, the content of the file is unknown. So the first failure ends the log.
type store struct {
	l    *Log
	file *os.File // only raft's main loop writes
	size int      // of the changes in the file; zeros may follow
	end  int      // size of the file

	mu      sync.RWMutex
	entries []*raft.Log // beginning with index 1
	values  map[string][]byte
}

// change is one write. In the file, it is CBOR after a header: its size and its CRC-32, each in four big-endian bytes.
type change struct {
	_       struct{}    `cbor:",toarray"`
	Drop    uint64      // how many entries are removed from the end
	Entries []*raft.Log // to append
	Values  map[string][]byte
}

const (
	headerSize = 8
	hangTime   = 10 * time.Second // how long a write may take
)

// openStore reads the file, and removes an interrupted write from its end.
func openStore(l *Log) (*store, error) {
	if info, err := os.Stat(l.c.Path); err == nil && info.Size() >= MaxSize { // reading it would need much memory
		return nil, ErrFull
	}
	f, err := os.OpenFile(l.c.Path, os.O_RDWR|os.O_CREATE|syscall.O_DSYNC, 0o600)
	if err != nil {
		return nil, err
	}
	s := &store{l: l, file: f, values: make(map[string][]byte)}
	rest, err := io.ReadAll(f)
	for err == nil && len(rest) > headerSize {
		size, sum := binary.BigEndian.Uint32(rest), binary.BigEndian.Uint32(rest[4:])
		body, c := rest[headerSize:min(headerSize+uint64(size), uint64(len(rest)))], new(change)
		if crc32.ChecksumIEEE(body) != sum || cbor.Unmarshal(body, c) != nil {
			break
		}
		s.apply(c, headerSize+len(body))
		rest = rest[headerSize+len(body):]
	}
	if err == nil {
		err = errors.Join(s.room(), f.Truncate(int64(s.size)), f.Sync(), durable.SyncDir(filepath.Dir(l.c.Path)))
	}
	if err != nil {
		f.Close()
	}
	return s, err
}

func (s *store) room() error {
	if err := s.l.c.Room(); err != nil || s.size < MaxSize {
		return err
	}
	return ErrFull
}

// write returns nil when the change is on the disk.
func (s *store) write(c *change) error {
	if err := s.l.Err(); err != nil {
		return err
	}
	// A leader whose disk hangs would continue to send heartbeats (hashicorp/raft issue 503).
	hangs := time.AfterFunc(hangTime, func() { s.l.cancel(fmt.Errorf("the disk has not finished a write in %v", hangTime)) })
	defer hangs.Stop()
	body, err := cbor.Marshal(c)
	b := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	b = append(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(body)), body...)
	if s.size+len(b) > s.end { // grow ahead, because a sync is much faster if the size of the file stays the same
		b = append(b, make([]byte, 256<<10)...)
		s.end = s.size + len(b)
	}
	if err = errors.Join(err, s.room()); err == nil {
		_, err = s.file.WriteAt(b, int64(s.size))
	}
	if err != nil {
		s.l.cancel(err)
		return err
	}
	s.apply(c, headerSize+len(body))
	return nil
}

func (s *store) apply(c *change, size int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size += size
	s.entries = append(s.entries[:uint64(len(s.entries))-c.Drop], c.Entries...)
	maps.Copy(s.values, c.Values)
}

// bytes returns the size of the changes in the file.
func (s *store) bytes() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.size
}

func (s *store) FirstIndex() (uint64, error) { return 1, nil }

func (s *store) LastIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return uint64(len(s.entries)), nil
}

func (s *store) GetLog(index uint64, e *raft.Log) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if index == 0 || index > uint64(len(s.entries)) {
		return raft.ErrLogNotFound
	}
	*e = *s.entries[index-1]
	return nil
}

func (s *store) StoreLog(e *raft.Log) error { return s.StoreLogs([]*raft.Log{e}) }

func (s *store) StoreLogs(entries []*raft.Log) error {
	if last, _ := s.LastIndex(); entries[0].Index != last+1 {
		return fmt.Errorf("entry %d cannot follow entry %d", entries[0].Index, last)
	}
	return s.write(&change{Entries: entries})
}

// DeleteRange removes entries from the end, so that the leader can replace them. It refuses to remove the first entry,
// which names the members, and applied entries, because their effects cannot be undone.
func (s *store) DeleteRange(from, to uint64) error {
	last, _ := s.LastIndex()
	if applied := max(1, s.l.raft.AppliedIndex()); from <= applied || to != last {
		return fmt.Errorf("refusing to replace entries %d to %d: entries up to %d are applied", from, to, applied)
	}
	return s.write(&change{Drop: to + 1 - from})
}

// Set returns no error, because raft would panic. A failure ends the log, and then no message leaves this member.
func (s *store) Set(key, value []byte) error {
	s.write(&change{Values: map[string][]byte{string(key): value}})
	return nil
}

func (s *store) Get(key []byte) ([]byte, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.values[string(key)], nil
}

func (s *store) SetUint64(key []byte, n uint64) error {
	return s.Set(key, binary.AppendUvarint(nil, n))
}

func (s *store) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	n, _ := binary.Uvarint(value)
	return n, err
}
