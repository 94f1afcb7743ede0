// Package index is the S3 gateway's local Pebble database. It keeps object names and versions in byte order, so that
// listings need no backend requests, and tracks unfinished writes and multipart uploads. Everything but the uploads
// can be rebuilt from the backend.
//
// Values are encrypted on disk, but names are not. A committed [Batch] is durable. An [Index] is safe for concurrent
// use, provided that callers serialize changes to the same name.
//
// See package objects for the terms generation, envelope, epoch, intent, lost, null version and replica.
package index

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/fxamacker/cbor/v2"

	"coffer/seal"
)

const (
	format          = 2
	generationBlock = 1000 // generations that NextGeneration reserves with one write to the disk
)

var (
	// ErrDamaged means that the index is corrupt or has been tampered with. Closing and reopening it creates a new
	// one.
	ErrDamaged = errors.New("the gateway's index is damaged")

	// ErrNoBucket means that there is no bucket of that name.
	ErrNoBucket = errors.New("bucket does not exist")

	// ErrNoUpload means that there is no unfinished upload with that ID.
	ErrNoUpload = errors.New("upload does not exist")
)

// Index is the local index of one repository.
type Index struct {
	db   *pebble.DB
	path string
	head head
	aead cipher.AEAD

	damaged         atomic.Bool
	hasUnidentified atomic.Bool
	commits         atomic.Uint64
	journal         journal
	buckets         bucketCache
	onDrop          func(seal.ObjectID)      // may be nil
	onChange        func(bucket, key string) // may be nil

	mu sync.Mutex // guards the fields below

	// generation is the last generation assigned. reserved is an upper bound stored on disk, above which numbers are
	// known to be unused after a restart.
	generation uint64
	reserved   uint64

	// intents are the writes with an unknown result.
	intents map[Name]Intent
}

// head is the index's own metadata row.
type head struct {
	Format       int      `cbor:"1,keyasint"`
	RepositoryID [16]byte `cbor:"2,keyasint"`
	Salt         [32]byte `cbor:"3,keyasint"` // of the key that seals the rows
	Complete     bool     `cbor:"4,keyasint"` // false until the index was compared with the backend
	Epoch        uint64   `cbor:"5,keyasint"` // the epoch since which no other index has been used
	Checked      bool     `cbor:"6,keyasint"` // see [Index.CheckOnce]
	HasPointers  bool     `cbor:"7,keyasint"` // see [Index.addPointers]
}

var (
	encMode = func() cbor.EncMode {
		o := cbor.CoreDetEncOptions()
		o.String = cbor.StringToByteString // names need not be UTF-8
		m, err := o.EncMode()
		if err != nil {
			panic("index: internal error: " + err.Error())
		}
		return m
	}()
	decMode = func() cbor.DecMode {
		m, err := cbor.DecOptions{
			ByteStringToString: cbor.ByteStringToStringAllowed,
			MaxArrayElements:   1 << 17,
			MaxMapPairs:        1 << 12,
		}.DecMode()
		if err != nil {
			panic("index: internal error: " + err.Error())
		}
		return m
	}()
)

// Path returns the directory that holds the given repository's index within the state directory dir.
func Path(dir string, id seal.ID) string { return filepath.Join(dir, "index", id.String()) }

// Open opens or creates the index in the state directory dir. The epoch is a counter that changes when the backend gets
// a new owner.
//
// If the index is new or the epoch has changed, the index may be missing writes, and Open returns false. The caller
// must then compare it with the backend and call [Index.MarkComplete].
func Open(dir string, keys *seal.Keys, epoch uint64) (ix *Index, complete bool, err error) {
	ix = &Index{path: Path(dir, keys.RepositoryID()), intents: make(map[Name]Intent)}
	if err := ix.openDB(); err != nil {
		return nil, false, fmt.Errorf("opening the gateway's index: %w", err)
	}
	if err := ix.prepare(keys, epoch); err != nil {
		return nil, false, errors.Join(err, ix.Close())
	}
	return ix, ix.head.Complete, nil
}

// prepare initializes a freshly opened index. It validates the metadata row, derives the row encryption key, and
// loads the in-memory state. If the stored epoch differs from the given one, another gateway may have written to the
// backend, so the index is marked as incomplete.
func (ix *Index) prepare(keys *seal.Keys, epoch uint64) error {
	if err := ix.readHead(keys.RepositoryID()); err != nil {
		return err
	}
	if ix.head.Format != format {
		return fmt.Errorf("endpoint's index has format %d, want %d", ix.head.Format, format)
	}

	aead, err := rowCipher(keys, ix.head.Salt)
	if err != nil {
		return err
	}
	ix.aead = aead

	// Another gateway may have written since the recorded epoch, so the index must be compared with the backend
	// again.
	if ix.head.Epoch != epoch {
		ix.head.Complete = false
		ix.head.Epoch = epoch
	}

	// Load even if the head cannot be written, so that damage is detected and Close deletes the index.
	writeErr := ix.writeHead()
	if err := errors.Join(writeErr, ix.load()); err != nil {
		return err
	}

	ix.journal.period = ix.LastGeneration()
	ix.journal.enabled.Store(ix.head.Complete)
	return ix.addPointers()
}

// readHead loads the index's metadata row into ix.head. If the row is missing or belongs to another repository,
// readHead clears the index and initializes ix.head afresh.
func (ix *Index) readHead(store seal.ID) error {
	raw, err := ix.raw(headKey)
	if err != nil {
		return err
	}
	err = decMode.Unmarshal(raw, &ix.head)
	if err == nil && ix.head.RepositoryID == store {
		return nil
	}

	ix.head = head{Format: format, RepositoryID: store}
	rand.Read(ix.head.Salt[:])
	if err := ix.db.DeleteRange([]byte{0}, []byte{0xff}, pebble.NoSync); err != nil {
		return fmt.Errorf("clearing the index: %w", err)
	}
	return nil
}

// openDB opens the database. If its files are damaged, openDB deletes them.
func (ix *Index) openDB() error {
	if err := os.MkdirAll(ix.path, 0o700); err != nil {
		return err
	}

	// The database has its own references to the lock and the cache.
	lock, err := pebble.LockDirectory(ix.path, vfs.Default)
	if err != nil {
		return err
	}
	defer lock.Close()
	cache := pebble.NewCache(16 << 20)
	defer cache.Unref()

	disk := &exitingFS{FS: vfs.Default, dir: ix.path}
	defer disk.isOpen.Store(true)

	ix.db, err = pebble.Open(ix.path, ix.options(disk, lock, cache))
	if err == nil || isSystemError(err) {
		return err
	}

	// The database is corrupt. Start with an empty one, which the caller rebuilds from the backend.
	if err := ix.removeFiles(); err != nil {
		return err
	}
	ix.db, err = pebble.Open(ix.path, ix.options(disk, lock, cache))
	return err
}

// diskFormat is Pebble's format on disk. It is pinned because Pebble converts a database irreversibly when it opens it,
// so that with FormatNewest, an update of the library could lock the previous release out of the index.
const diskFormat = pebble.FormatValueSeparation

// options returns the options of the database. Its memtables count towards the cache.
func (ix *Index) options(disk vfs.FS, lock *pebble.Lock, cache *pebble.Cache) *pebble.Options {
	return &pebble.Options{
		FS:                 disk,
		Cache:              cache,
		MemTableSize:       4 << 20,
		MaxOpenFiles:       256,
		FormatMajorVersion: diskFormat,
		Logger:             quietLogger{dir: ix.path},
		Lock:               lock,
		EventListener: &pebble.EventListener{
			DataCorruption: func(pebble.DataCorruptionInfo) { ix.damaged.Store(true) },
		},
	}
}

// isSystemError reports whether err comes from the environment, such as a full disk, rather than from corruption. A
// missing file counts as corruption.
func isSystemError(err error) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	return ok && errno != syscall.ENOENT
}

// removeFiles deletes the files of the database, except for its lock.
func (ix *Index) removeFiles() error {
	files, err := os.ReadDir(ix.path)
	for _, f := range files {
		if f.Name() != "LOCK" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(ix.path, f.Name())))
		}
	}
	return err
}

// rowCipher returns the cipher that encrypts row values. DESIGN.md describes its key.
func rowCipher(keys *seal.Keys, salt [32]byte) (cipher.AEAD, error) {
	root := keys.Derive("s3 index v1")
	mac := hmac.New(sha256.New, root[:])
	mac.Write(salt[:])

	block, err := aes.NewCipher(mac.Sum(nil))
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

func (ix *Index) writeHead() error {
	raw, err := encMode.Marshal(ix.head)
	if err != nil {
		return err
	}
	return ix.db.Set(headKey, raw, pebble.Sync)
}

// MarkComplete records that the index was compared with the backend.
func (ix *Index) MarkComplete() error {
	// ObserveGeneration only updates memory, so call NextGeneration to persist a generation above all those seen.
	if _, err := ix.NextGeneration(); err != nil {
		return err
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.head.Complete = true
	ix.journal.enabled.Store(true)
	return ix.writeHead()
}

// CheckOnce calls check for each object version and returns its first error. Once all have passed, later calls do nothing,
// even after a restart, so that only the first start after an upgrade reads the whole index.
func (ix *Index) CheckOnce(check func(*Object) error) error {
	if ix.head.Checked {
		return nil
	}
	if err := ix.EachObject(func(_, _ string, o *Object) error { return check(o) }); err != nil {
		return err
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.head.Checked = true
	return ix.writeHead()
}

// load initializes the in-memory state from the database. It reads the unfinished writes and the last write sequence
// number. It also notes whether any files are too damaged to identify.
func (ix *Index) load() error {
	if err := ix.loadIntents(); err != nil {
		return err
	}

	unidentified, err := ix.Unidentified("")
	if err != nil {
		return err
	}
	ix.hasUnidentified.Store(len(unidentified) > 0)

	last, err := get[uint64](ix, generationKey)
	if last != nil {
		ix.ObserveGeneration(*last)
	}
	return err
}

// loadIntents reads the records of unfinished writes into memory.
func (ix *Index) loadIntents() error {
	return scan(ix, []byte{rowIntent}, nil, func(_ []byte, intent *Intent) (bool, error) {
		ix.intents[intent.Name] = *intent
		return true, nil
	})
}

// ObserveGeneration records, in memory only, that a generation (write sequence number) is in use, so that
// NextGeneration returns only higher numbers.
func (ix *Index) ObserveGeneration(generation uint64) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.generation = max(generation, ix.generation)
}

// LastGeneration returns an upper bound on the write sequence numbers (generations) used so far.
func (ix *Index) LastGeneration() uint64 {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	return ix.generation
}

// NextGeneration returns a new generation, a sequence number that orders writes. It reserves the numbers on disk in
// blocks, so that they keep increasing even after a crash.
func (ix *Index) NextGeneration() (uint64, error) {
	ix.mu.Lock()
	defer ix.mu.Unlock()

	next := ix.generation + 1
	if next > ix.reserved {
		reserved := next + generationBlock
		c := ix.NewBatch()
		c.set(generationKey, reserved)
		if err := c.Commit(); err != nil {
			return 0, err
		}
		ix.reserved = reserved
	}

	ix.generation = next
	return next, nil
}

// OnDrop makes the index call fn after each commit that removes a version, with the ID of its content, which copies share. Call
// it before the index is used concurrently.
func (ix *Index) OnDrop(fn func(seal.ObjectID)) { ix.onDrop = fn }

// OnChange makes the index call fn after each commit that adds, changes or removes a version of a key, or a bucket, for which
// the key is empty. Call it before the index is used concurrently.
func (ix *Index) OnChange(fn func(bucket, key string)) { ix.onChange = fn }

// Damaged reports whether reading the index has shown that it is damaged.
func (ix *Index) Damaged() bool { return ix.damaged.Load() }

// Close closes the index. It must not be used afterwards. Close deletes a damaged index, so that Open creates a new
// one.
func (ix *Index) Close() error {
	err := ix.db.Close()
	if ix.Damaged() {
		// A damaged database cannot always be closed without an error.
		return ix.removeFiles()
	}
	return err
}

// raw returns the bytes of a row, nil if there is none.
func (ix *Index) raw(key []byte) ([]byte, error) {
	value, closer, err := ix.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading the gateway's index: %w", err)
	}
	defer closer.Close()
	return bytes.Clone(value), nil
}

// get returns the value of a row, nil if there is none.
func get[T any](ix *Index, key []byte) (*T, error) {
	raw, err := ix.raw(key)
	if err != nil || raw == nil {
		return nil, err
	}
	v := new(T)
	return v, ix.openRow(key, raw, v)
}

// openRow decrypts the value of a row, and decodes it into v. If this fails, it marks the index as damaged.
func (ix *Index) openRow(key, value []byte, v any) error {
	if err := ix.decode(key, value, v); err != nil {
		ix.damaged.Store(true)
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return nil
}

// decode decrypts a row's value into v. The value starts with its nonce, and is bound to the row key as associated
// data.
func (ix *Index) decode(key, value []byte, v any) error {
	nonceSize := ix.aead.NonceSize()
	if len(value) < nonceSize {
		return ErrDamaged
	}
	plain, err := ix.aead.Open(nil, value[:nonceSize], value[nonceSize:], key)
	if err != nil {
		return err
	}
	return decMode.Unmarshal(plain, v)
}

// scan calls fn in key order for each row with the given prefix, until fn returns false or an error. The from
// argument, if not nil, is the row key at which to start.
func scan[T any](ix *Index, prefix, from []byte, fn func(key []byte, v *T) (more bool, err error)) error {
	rows, err := ix.db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: successor(prefix)})
	if err != nil {
		return fmt.Errorf("reading the gateway's index: %w", err)
	}
	defer rows.Close()

	if bytes.Compare(from, prefix) < 0 {
		from = prefix
	}
	for ok := rows.SeekGE(from); ok; ok = rows.Next() {
		v := new(T)
		if err := ix.openRow(rows.Key(), rows.Value(), v); err != nil {
			return err
		}
		more, err := fn(rows.Key(), v)
		if err != nil || !more {
			return err
		}
	}

	if err := rows.Error(); err != nil {
		return fmt.Errorf("reading the gateway's index: %w", err)
	}
	return nil
}
