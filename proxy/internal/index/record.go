package index

import (
	"errors"
	"fmt"
	"io"

	"coffer/seal"
)

// Record is an entry in a file of the replica: the row of a version, its tombstone, or both. FORMAT.md specifies the encoding,
// which includes that of [Object].
type Record struct {
	Name
	Object      *Object         `cbor:"4,keyasint,omitempty"`
	Parts       []seal.PartInfo `cbor:"5,keyasint,omitempty"` // of a multipart object
	DeletedUpTo uint64          `cbor:"6,keyasint,omitempty"` // see [Tombstone]
	DeletedAt   int64           `cbor:"7,keyasint,omitempty"`
}

// Export writes the records of f to w, and sets f.HasTombstones. A base omits the tombstones from before the Unix time expired.
//
// It needs no locks. A version that changes meanwhile may appear in either state or not at all, because the next delta has it.
func (ix *Index) Export(w io.Writer, f *ReplicaFile, expired int64) error {
	encoder := encMode.NewEncoder(w)
	writeRow := func(bucket, key string, o *Object) error {
		r, err := ix.rowRecord(bucket, key, o)
		if err != nil || r == nil {
			return err
		}
		return encoder.Encode(r)
	}
	writeTombstone := func(n Name, t Tombstone) error {
		if t.Generation == 0 || n.Key == "" || (f.Base && t.Time < expired) {
			return nil
		}
		f.HasTombstones = true
		return encoder.Encode(Record{Name: n, DeletedUpTo: t.Generation, DeletedAt: t.Time})
	}

	if f.Base {
		if err := ix.EachObject(writeRow); err != nil {
			return err
		}
		return ix.EachTombstone(writeTombstone)
	}
	return ix.eachChange(f, func(n Name) error {
		o, err := ix.Version(n.Bucket, n.Key, VersionID(n.Version))
		if err == nil && o != nil {
			err = writeRow(n.Bucket, n.Key, o)
		}
		if err != nil {
			return err
		}
		t, err := ix.Tombstone(n)
		if err != nil {
			return err
		}
		return writeTombstone(n, t)
	})
}

// rowRecord returns the record of o, or nil if a concurrent write has removed its table of parts.
func (ix *Index) rowRecord(bucket, key string, o *Object) (*Record, error) {
	r := &Record{Name: Name{bucket, key, o.Version}, Object: new(*o)}
	r.Object.clearLocalFields()
	r.Object.Version = ""
	if o.PartCount == 0 {
		return r, nil
	}

	parts, err := get[[]seal.PartInfo](ix, versionKey(rowPartTable, bucket, key, o.Generation))
	if err != nil || parts == nil {
		return nil, err
	}
	r.Parts = *parts
	return r, nil
}

// ReadRecords calls fn for each record that [Index.Export] has written to plain. It skips records without a key, which are
// reserved for later use. An invalid encoding is a [seal.ErrCorrupt].
func ReadRecords(plain io.Reader, fn func(*Record) error) error {
	source := &readFailure{Reader: plain}
	decoder := decMode.NewDecoder(source)
	for {
		var r Record
		err := decoder.Decode(&r)
		switch {
		case err != nil && source.err != nil:
			return source.err
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("record of the index: %w: %w", seal.ErrCorrupt, err)
		case r.Key == "":
			continue
		}
		if err := fn(&r); err != nil {
			return err
		}
	}
}

// readFailure remembers its reader's error, so that a failed download does not pass for an invalid encoding.
type readFailure struct {
	io.Reader
	err error
}

func (r *readFailure) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// LastGeneration returns the highest generation in r.
func (r *Record) LastGeneration() uint64 {
	if r.Object == nil {
		return r.DeletedUpTo
	}
	return max(r.DeletedUpTo, r.Object.LastWrite(), r.Object.AttributeGeneration)
}

// Import merges r into the index, marking what it adds as imported. The highest tombstone and the newest row win, so the order of
// the records does not matter. It reports whether r has a row that no tombstone covers so far.
func (ix *Index) Import(r *Record) (hasLiveRow bool, err error) {
	old, err := ix.Version(r.Bucket, r.Key, VersionID(r.Version))
	if err != nil {
		return false, err
	}
	tombstone, err := ix.Tombstone(r.Name)
	if err != nil {
		return false, err
	}

	batch := ix.NewBatch()
	if r.DeletedUpTo > tombstone.Generation {
		tombstone = Tombstone{Generation: r.DeletedUpTo, Time: r.DeletedAt, Imported: true}
		batch.PutTombstone(r.Name, tombstone)
		if old != nil && tombstone.Covers(old) {
			batch.DropObject(r.Bucket, r.Key, old)
			old = nil
		}
	}

	o := r.Object
	hasLiveRow = o != nil && !tombstone.Covers(o)
	if hasLiveRow && o.supersedes(old) {
		batch.ReplaceObject(r.Bucket, r.Key, old, r.importedRow(), r.Parts)
	}
	return hasLiveRow, batch.CommitNoSync()
}

// importedRow turns r.Object into a row of this index.
func (r *Record) importedRow() *Object {
	o := r.Object
	o.clearLocalFields()
	o.Version = r.Version
	o.Imported = true
	return o
}

// supersedes reports whether the imported row o should replace old, which may be nil. Of two equal rows, a lost one wins, because
// the next comparison verifies it.
func (o *Object) supersedes(old *Object) bool {
	return old == nil || o.NewerThan(old) || (o.Lost && !old.Lost && !old.NewerThan(o))
}
