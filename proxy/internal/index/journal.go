package index

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
)

// journal records which versions have changed since the last base of the replica, so that a delta needs no scan of the whole
// index. Its entries are grouped into periods, each named after the generation at which it has started.
type journal struct {
	// enabled is false while a takeover serves no clients. Those changes reach the replica through the base that follows it.
	enabled atomic.Bool

	mu     sync.RWMutex // held shared by each commit, so that a period that has ended gets no more entries
	period uint64
}

// ReplicaFile describes a file of the replica that this index has stored.
type ReplicaFile struct {
	Generation    uint64 `cbor:"1,keyasint"`           // in its name; it has the changes of all earlier periods since From
	From          uint64 `cbor:"2,keyasint,omitempty"` // only for a delta
	Base          bool   `cbor:"3,keyasint,omitempty"` // it has the whole index
	Size          int64  `cbor:"4,keyasint"`
	Written       int64  `cbor:"5,keyasint"` // in Unix seconds
	HasTombstones bool   `cbor:"6,keyasint,omitempty"`
}

func periodKey(period uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{rowJournal}, period)
}

func replicaFileKey(generation uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{rowReplicaFile}, generation)
}

// noteChange makes the commit add n to the journal. Buckets are not part of the replica.
func (b *Batch) noteChange(n Name) {
	if n.Key != "" && b.index.journal.enabled.Load() {
		b.changed = append(b.changed, n)
	}
}

// StartJournal makes an index that is not yet complete record its changes.
func (ix *Index) StartJournal() { ix.journal.enabled.Store(true) }

// DropJournal removes all entries of the journal.
func (b *Batch) DropJournal() {
	if b.err == nil {
		b.err = b.batch.DeleteRange([]byte{rowJournal}, []byte{rowJournal + 1}, nil)
	}
}

// Period returns the current period. A file of the replica with a higher generation has all changes committed so far.
func (ix *Index) Period() uint64 {
	ix.journal.mu.RLock()
	defer ix.journal.mu.RUnlock()
	return ix.journal.period
}

// EndPeriod starts a new period and returns its generation, for use by the file that covers the earlier ones. Calls must not
// overlap.
func (ix *Index) EndPeriod() (uint64, error) {
	generation, err := ix.NextGeneration()
	if err != nil {
		return 0, err
	}

	ix.journal.mu.Lock()
	defer ix.journal.mu.Unlock()
	ix.journal.period = generation
	return generation, nil
}

// HasChanges reports whether a version has changed in the given period or a later one.
func (ix *Index) HasChanges(period uint64) (found bool, err error) {
	err = scan(ix, []byte{rowJournal}, periodKey(period), func([]byte, *Name) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// eachChange calls fn for the journal entries that the delta f covers. A name appears once for each period in which it changed.
func (ix *Index) eachChange(f *ReplicaFile, fn func(Name) error) error {
	return scan(ix, []byte{rowJournal}, periodKey(f.From), func(row []byte, n *Name) (bool, error) {
		if binary.BigEndian.Uint64(row[1:]) >= f.Generation {
			return false, nil
		}
		return true, fn(*n)
	})
}

// ReplicaFiles returns the recorded files of the replica, oldest first.
func (ix *Index) ReplicaFiles() (files []ReplicaFile, err error) {
	err = scan(ix, []byte{rowReplicaFile}, nil, func(_ []byte, f *ReplicaFile) (bool, error) {
		files = append(files, *f)
		return true, nil
	})
	return files, err
}

// PutReplicaFile records that f is stored. A base makes the journal up to it unnecessary.
func (b *Batch) PutReplicaFile(f ReplicaFile) {
	b.set(replicaFileKey(f.Generation), f)
	if f.Base && b.err == nil {
		b.err = b.batch.DeleteRange(periodKey(0), periodKey(f.Generation), nil)
	}
}

// DropReplicaFiles removes the records of files.
func (b *Batch) DropReplicaFiles(files []ReplicaFile) {
	for _, f := range files {
		b.delete(replicaFileKey(f.Generation))
	}
}
