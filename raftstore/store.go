package raftstore

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"

	"coffer/internal/durable"
)

// store implements [raft.LogStore] and [raft.StableStore] on an append-only file. Entries are read back from the file
// rather than cached, so that a hostile member cannot exhaust memory.
//
// The first failed write stops the log, because it leaves the file's contents unknown.
type store struct {
	log      *Log
	file     *os.File // only raft's main loop writes
	size     int      // of the changes in the file; zeros may follow
	fileSize int      // size of the file

	mu      sync.RWMutex
	entries []span // beginning with index 1
	values  map[string][]byte
}

// span is the place of an encoded entry in the file.
type span struct{ offset, size uint32 }

// change is one write to the file, stored as CBOR preceded by its size and CRC-32, each a big-endian uint32.
type change struct {
	_       struct{}          `cbor:",toarray"`
	Drop    uint64            // how many entries are removed from the end
	Entries []cbor.RawMessage // to append; each is a raft.Log
	Values  map[string][]byte
}

const (
	headerSize   = 8
	writeTimeout = 10 * time.Second // how long a write may take
)

// openStore reads the file, and removes an interrupted write from its end.
func openStore(l *Log) (*store, error) {
	path := l.config.Path
	if info, err := os.Stat(path); err == nil && info.Size() >= MaxSize {
		return nil, ErrFull
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syncWrites, 0o600)
	if err != nil {
		return nil, err
	}

	s := &store{log: l, file: file, values: make(map[string][]byte)}
	if err := s.replay(); err != nil {
		return nil, errors.Join(err, file.Close())
	}

	err = errors.Join(s.checkSpace(), file.Truncate(int64(s.size)), file.Sync(), durable.SyncDir(filepath.Dir(path)))
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return s, nil
}

// checkSpace returns the error of [Config.CheckSpace], or [ErrFull] if the log has reached [MaxSize].
func (s *store) checkSpace() error {
	if err := s.log.config.CheckSpace(); err != nil {
		return err
	}
	if s.size >= MaxSize {
		return ErrFull
	}
	return nil
}

// replay applies the changes in the file, up to the first one that is incomplete.
func (s *store) replay() error {
	file := bufio.NewReader(s.file)
	for {
		header, err := io.ReadAll(io.LimitReader(file, headerSize))
		if err != nil || len(header) < headerSize {
			return err
		}
		size := binary.BigEndian.Uint32(header)
		sum := binary.BigEndian.Uint32(header[4:])

		// A change holds at most one message's worth of commands, so a larger size indicates corruption.
		body, err := io.ReadAll(io.LimitReader(file, min(int64(size), 2*maxMessage)))
		if err != nil {
			return err
		}
		var c change
		if crc32.ChecksumIEEE(body) != sum || cbor.Unmarshal(body, &c) != nil {
			return nil
		}
		s.apply(&c, body)
	}
}

// write durably appends a change to the file and then applies the change. If writing fails or takes longer than
// writeTimeout, the Raft log shuts down.
func (s *store) write(c *change) error {
	if err := s.log.Err(); err != nil {
		return err
	}

	// A leader whose disk hangs would continue to send heartbeats (hashicorp/raft issue 503).
	watchdog := time.AfterFunc(writeTimeout, func() {
		s.log.cancel(fmt.Errorf("the disk did not finish a write in %v", writeTimeout))
	})
	defer watchdog.Stop()

	body, err := s.appendToFile(c)
	if err != nil {
		s.log.cancel(err)
		return err
	}
	s.apply(c, body)
	return nil
}

// appendToFile writes a change with its header, and returns its encoding.
func (s *store) appendToFile(c *change) (body []byte, err error) {
	body, err = cbor.Marshal(c)
	if err != nil {
		return nil, err
	}
	if err := s.checkSpace(); err != nil {
		return nil, err
	}

	b := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(body))
	b = append(b, body...)

	// Preallocate, because syncing is much faster when the file size does not change.
	if s.size+len(b) > s.fileSize {
		b = append(b, make([]byte, 256<<10)...)
		s.fileSize = s.size + len(b)
	}

	_, err = s.file.WriteAt(b, int64(s.size))
	return body, err
}

// apply updates the in-memory state for a change that was just written to or read from the log file. body is the
// encoded change. Changes must be applied in file order, because s.size tracks their offset.
func (s *store) apply(c *change, body []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Find the position of each entry in the file. The encoded entries follow each other without gaps, so it is enough
	// to search body for the first entry.
	offset := s.size + headerSize
	if len(c.Entries) > 0 {
		offset += bytes.Index(body, c.Entries[0])
	}
	s.entries = s.entries[:uint64(len(s.entries))-c.Drop]
	for _, entry := range c.Entries {
		s.entries = append(s.entries, span{uint32(offset), uint32(len(entry))})
		offset += len(entry)
	}

	s.size += headerSize + len(body)
	maps.Copy(s.values, c.Values)
}

// usedBytes returns the number of bytes in use in the log file, not counting any zero padding at its end.
func (s *store) usedBytes() int {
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

// GetLog reads the entry with the given index from the file into e. If reading fails, the Raft log shuts down. The
// Raft library may then panic, which is acceptable because the server would stop anyway.
func (s *store) GetLog(index uint64, e *raft.Log) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if index == 0 || index > uint64(len(s.entries)) {
		return raft.ErrLogNotFound
	}

	at := s.entries[index-1]
	encoded := make([]byte, at.size)
	if _, err := s.file.ReadAt(encoded, int64(at.offset)); err != nil {
		err = fmt.Errorf("reading entry %d: %w", index, err)
		s.log.cancel(err)
		return err
	}
	*e = raft.Log{}
	return cbor.Unmarshal(encoded, e)
}

func (s *store) StoreLog(e *raft.Log) error { return s.StoreLogs([]*raft.Log{e}) }

// StoreLogs appends entries in one durable write. The first entry must directly follow the last stored entry.
func (s *store) StoreLogs(entries []*raft.Log) error {
	if last, _ := s.LastIndex(); entries[0].Index != last+1 {
		return fmt.Errorf("entry %d cannot follow entry %d", entries[0].Index, last)
	}

	c := new(change)
	for _, entry := range entries {
		encoded, err := cbor.Marshal(entry)
		if err != nil {
			return err
		}
		c.Entries = append(c.Entries, encoded)
	}
	return s.write(c)
}

// DeleteRange truncates the log so that the leader can replace its tail. It refuses to remove the first entry, which
// lists the members, or applied entries, whose effects cannot be undone.
func (s *store) DeleteRange(from, to uint64) error {
	last, _ := s.LastIndex()
	applied := max(1, s.log.raft.AppliedIndex())
	if from <= applied || to != last {
		return fmt.Errorf("refusing to replace entries %d to %d: entries up to %d are applied", from, to, applied)
	}
	return s.write(&change{Drop: to + 1 - from})
}

// Set stores a value such as the term or vote. It always returns nil, because raft panics on an error. A failure
// stops the log instead, after which this member sends no more messages.
func (s *store) Set(key, value []byte) error {
	_ = s.write(&change{Values: map[string][]byte{string(key): value}})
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
