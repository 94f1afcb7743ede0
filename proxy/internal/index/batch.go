package index

import (
	"crypto/rand"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"coffer/seal"
)

// Batch is a set of row updates that are committed atomically. Its methods defer their errors, the first of which
// Commit returns.
type Batch struct {
	index    *Index
	batch    *pebble.Batch
	resolved []Name
	changed  []Name          // for the journal
	buckets  []string        // whose rows change
	dropped  []seal.ObjectID // for [Index.OnDrop]
	visible  []Name          // for [Index.OnChange]
	err      error
}

// NewBatch starts a batch, which the caller must commit.
func (ix *Index) NewBatch() *Batch { return &Batch{index: ix, batch: ix.db.NewBatch()} }

// set encrypts v and stores it under key.
func (b *Batch) set(key []byte, v any) {
	if b.err != nil {
		return
	}
	plain, err := encMode.Marshal(v)
	if err != nil {
		b.err = fmt.Errorf("encoding a row of the index: %w", err)
		return
	}

	// Allocate room to append the ciphertext to the nonce.
	aead := b.index.aead
	nonce := make([]byte, aead.NonceSize(), aead.NonceSize()+len(plain)+aead.Overhead())
	rand.Read(nonce)
	b.err = b.batch.Set(key, aead.Seal(nonce, nonce, plain, key), nil)
}

func (b *Batch) delete(key []byte) {
	if b.err == nil {
		b.err = b.batch.Delete(key, nil)
	}
}

// ReplaceObject adds the version o and its part table, and removes old if it is not nil.
func (b *Batch) ReplaceObject(bucket, key string, old, o *Object, parts []seal.PartInfo) {
	if old != nil {
		b.deleteRows(bucket, key, old)
	}
	if old != nil && old.ID != o.ID {
		b.dropped = append(b.dropped, old.ID)
	}
	b.MarkObject(bucket, key, o, o.Lost, o.Fingerprint)
	b.noteVisible(bucket, key)
	b.noteChange(Name{bucket, key, o.Version})
	b.set(pointerKey(bucket, key, o.VersionID()), o.Generation)
	if o.PartCount > 0 {
		b.set(versionKey(rowPartTable, bucket, key, o.Generation), parts)
	}
}

// UpdateObject replaces the row of a version that keeps its file.
func (b *Batch) UpdateObject(bucket, key string, o *Object) {
	b.set(versionKey(rowObject, bucket, key, o.Generation), o)
	b.noteVisible(bucket, key)
	b.noteChange(Name{bucket, key, o.Version})
}

// MarkObject records whether the backend file of o is lost, meaning missing or damaged. It also records the fingerprint
// that detects changes to the file. It updates both o and the index.
func (b *Batch) MarkObject(bucket, key string, o *Object, lost bool, fingerprint uint64) {
	name := Name{bucket, key, o.Version}
	if lost {
		b.set(name.key(rowLost), name)
	} else if o.Lost {
		b.delete(name.key(rowLost))
	}

	if lost != o.Lost {
		b.noteChange(name)
	}
	o.Lost = lost
	o.Fingerprint = fingerprint
	b.set(versionKey(rowObject, bucket, key, o.Generation), o)
}

// DropObject removes a version.
func (b *Batch) DropObject(bucket, key string, o *Object) {
	b.deleteRows(bucket, key, o)
	b.noteVisible(bucket, key)
	b.dropped = append(b.dropped, o.ID)
}

func (b *Batch) deleteRows(bucket, key string, o *Object) {
	b.delete(versionKey(rowObject, bucket, key, o.Generation))
	b.delete(pointerKey(bucket, key, o.VersionID()))
	if o.PartCount > 0 {
		b.delete(versionKey(rowPartTable, bucket, key, o.Generation))
	}
	if o.Lost {
		b.delete(Name{bucket, key, o.Version}.key(rowLost))
	}
}

// PutBucket adds or replaces a bucket.
func (b *Batch) PutBucket(name string, bucket *Bucket) {
	b.set(bucketKey(name), bucket)
	b.buckets = append(b.buckets, name)
	b.noteVisible(name, "")
}

// DropBucket removes a bucket.
func (b *Batch) DropBucket(name string) {
	b.delete(bucketKey(name))
	b.buckets = append(b.buckets, name)
	b.noteVisible(name, "")
}

// noteVisible records that clients may see another object under key after the commit, or other settings if key is empty.
func (b *Batch) noteVisible(bucket, key string) {
	if b.index.onChange != nil {
		b.visible = append(b.visible, Name{Bucket: bucket, Key: key})
	}
}

// PutUpload adds an unfinished upload.
func (b *Batch) PutUpload(bucket, key string, u *Upload) { b.set(uploadKey(bucket, key, u.ID), u) }

// PutPart adds or replaces a part of an unfinished upload.
func (b *Batch) PutPart(id string, p *UploadedPart) { b.set(partKey(id, p.Number), p) }

// DropUpload removes an unfinished upload and its parts.
func (b *Batch) DropUpload(bucket, key, id string, parts []UploadedPart) {
	b.delete(uploadKey(bucket, key, id))
	for _, p := range parts {
		b.delete(partKey(id, p.Number))
	}
}

// Resolve removes the intent record that [Index.LogIntent] stored for a write to name. Call it once the write's outcome
// is known.
func (b *Batch) Resolve(name Name) {
	b.delete(name.key(rowIntent))
	b.resolved = append(b.resolved, name)
}

// Commit makes the change durable. The change must not be used afterwards.
func (b *Batch) Commit() error { return b.finish(pebble.Sync) }

// CommitNoSync is like Commit but does not sync, so a crash may undo the change. Use it only for data that can be read
// from the backend again.
func (b *Batch) CommitNoSync() error { return b.finish(pebble.NoSync) }

// finish commits the batch. On success, the writes passed to [Batch.Resolve] no longer count as unresolved.
func (b *Batch) finish(options *pebble.WriteOptions) error {
	defer b.batch.Close()
	if err := b.commitWithJournal(options); err != nil {
		return err
	}
	for _, name := range b.buckets {
		b.index.buckets.forget(name)
	}
	b.index.commits.Add(1)
	for _, n := range b.visible {
		b.index.onChange(n.Bucket, n.Key)
	}
	if onDrop := b.index.onDrop; onDrop != nil {
		for _, id := range b.dropped {
			onDrop(id)
		}
	}

	// [Index.NextGeneration] commits while holding the lock, so take it only if there are intents to remove.
	if len(b.resolved) == 0 {
		return nil
	}
	b.index.mu.Lock()
	defer b.index.mu.Unlock()
	for _, name := range b.resolved {
		delete(b.index.intents, name)
	}
	return nil
}

// commitWithJournal adds the changed versions to the current period of the journal, and writes the batch.
func (b *Batch) commitWithJournal(options *pebble.WriteOptions) error {
	if len(b.changed) > 0 {
		j := &b.index.journal
		j.mu.RLock()
		defer j.mu.RUnlock()
		for _, n := range b.changed {
			b.set(append(periodKey(j.period), n.key(rowJournal)...), n)
		}
	}

	if b.err != nil {
		return b.err
	}
	if err := b.batch.Commit(options); err != nil {
		return fmt.Errorf("writing the gateway's index: %w", err)
	}
	return nil
}

// Commits returns the number of batches that have been committed since the index was opened.
func (ix *Index) Commits() uint64 { return ix.commits.Load() }

// LogIntent durably records the intent to write, before the write touches the backend. If the process crashes before
// [Batch.Resolve] removes the record, [Index.Unresolved] reports the write after the restart.
func (ix *Index) LogIntent(intents ...Intent) error {
	c := ix.NewBatch()
	for _, in := range intents {
		c.set(in.key(rowIntent), in)
	}
	return c.Commit()
}

// MarkUnresolved records that the result of a write is unknown: it failed, but the backend may have accepted it.
func (ix *Index) MarkUnresolved(in Intent) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.intents[in.Name] = in
}

// Unresolved reports whether a write to name ended with an unknown outcome, and returns the intent that was recorded
// for that write.
func (ix *Index) Unresolved(name Name) (Intent, bool) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	in, ok := ix.intents[name]
	return in, ok
}

// AllUnresolved returns the names that satisfy match and whose last write has an unknown outcome.
func (ix *Index) AllUnresolved(match func(Name) bool) []Name {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	var found []Name
	for name := range ix.intents {
		if match(name) {
			found = append(found, name)
		}
	}
	return found
}
