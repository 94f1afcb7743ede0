package objects

import (
	"bytes"
	"context"
	"encoding/hex"
	"io"
	"sync"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/objectlock"
	"coffer/seal"
	"coffer/upstream"
)

const (
	// maxSmallObject is the largest body that is encrypted in memory and sent in a single, retryable request.
	maxSmallObject = 1 << 20

	// maxSinglePut is the largest stream of known size that is sent unbuffered in a single request. Larger ones use a
	// multipart upload, so that failed parts can be retried.
	maxSinglePut = 1 << 30
)

// Body is the content of an object or of a part.
type Body interface {
	// Size returns the number of bytes, -1 if it is unknown.
	Size() int64

	// CopyTo writes the content to w. It returns nil only if the content is complete and matches everything
	// that the client declared about it.
	CopyTo(w io.Writer) error

	// Digests describes the bytes that CopyTo has written so far. The checksums have their final length from the start,
	// so the size of the footer can be computed before the content arrives.
	Digests() Digests
}

// Digests describes a body.
type Digests struct {
	Size     int64
	MD5      []byte // nil if it was not computed
	Checksum seal.Checksum
}

// Write describes a new version of a key. Its fields must not change after [Store.PrepareWrite].
type Write struct {
	Bucket, Key string

	Headers, Meta map[string]string
	Lock          objectlock.Lock // replaces any lock in Headers, so a copy never inherits one

	// Check, if not nil, can veto the write. It is called with the key locked, and receives the newest version or
	// nil.
	Check func(newest *index.Object) error

	// IfAbsent must be set if Check rejects any existing object. The write then also consults the backend while the
	// index may be incomplete.
	IfAbsent bool

	version          string
	defaultRetention objectlock.Retention
}

// Version returns the ID of the version being written, or "" in an unversioned bucket. It is stable across retries,
// because the client may already have received it.
func (w *Write) Version() string { return w.version }

// PrepareWrite prepares w, assigning a version ID if versioning is enabled. It fails if the bucket does not exist.
func (s *Store) PrepareWrite(ctx context.Context, w *Write) error {
	// An unfinished removal of the bucket may have succeeded.
	if err := s.resolveKey(ctx, w.Bucket, ""); err != nil {
		return err
	}

	bucket, err := s.index.Bucket(w.Bucket)
	if err != nil {
		return err
	}
	if bucket.Versioning == "Enabled" {
		w.version = newRandomID()
	}
	return w.prepareLock(bucket)
}

// object returns the description of the new version, without the fields that depend on its content.
func (w *Write) object() *index.Object {
	return &index.Object{Headers: w.withLock(w.Headers, w.Lock), Meta: w.Meta}
}

// Put encrypts and stores an object, which becomes visible only after the whole body has been verified. When Put
// returns nil, the object is in both the backend and the index.
func (s *Store) Put(ctx context.Context, w *Write, body Body) (*index.Object, error) {
	// Refuse early, before the client sends the content. The check is repeated under the lock.
	if w.Check != nil {
		if err := s.resolveKey(ctx, w.Bucket, w.Key); err != nil {
			return nil, err
		}
		if _, err := s.checkWrite(w); err != nil {
			return nil, err
		}
	}

	loc, err := s.locate(w.Bucket, w.Key, w.version)
	if err != nil {
		return nil, err
	}
	o := w.object()
	put := s.putStream
	if size := body.Size(); size >= 0 && size <= maxSmallObject {
		put = s.putSmall
	}
	if err := put(ctx, w, loc, body, o); err != nil {
		s.cache.Drop(o.ID)
		return o, err
	}
	return o, nil
}

// putSmall encrypts and verifies the whole body in memory, and only then locks the key and sends it in a single
// request.
func (s *Store) putSmall(ctx context.Context, w *Write, loc location, body Body, o *index.Object) error {
	sealed, giveBack := borrowBuffer(body.Size())
	defer giveBack()
	sealer, err := seal.NewWriter(sealed, s.keys, seal.Options{Footer: true})
	if err != nil {
		return err
	}
	if err := body.CopyTo(sealer); err != nil {
		return err
	}
	setContent(o, body.Digests())

	send := func(ctx context.Context) error {
		if err := finishSealing(loc, o, sealer, sealed); err != nil {
			return err
		}

		// Fill the cache during the request. That must end before the buffer is reused, and before a failed write drops the blocks.
		var filling sync.WaitGroup
		defer filling.Wait()
		filling.Go(func() { s.cacheBytes(o.ID, 0, sealed.Bytes()) })
		return s.putSealed(ctx, loc, o, sealed.Bytes())
	}
	return s.replace(ctx, w, loc, o, nil, send)
}

// finishSealing appends the footer to a buffered object. The given buffer must be the one that sealer writes to.
func finishSealing(loc location, o *index.Object, sealer *seal.Writer, sealed *bytes.Buffer) error {
	sealer.SetRecord(footerRecord(loc, o))
	if err := sealer.Close(); err != nil {
		return err
	}
	setSealing(o, sealer, int64(sealed.Len()))
	return nil
}

// putSealed uploads an object from [finishSealing] in one request.
func (s *Store) putSealed(ctx context.Context, loc location, o *index.Object, sealed []byte) error {
	options, err := s.putOptions(loc, o, attributesInFooter)
	if err != nil {
		return err
	}
	_, err = s.backend.Put(ctx, loc.file(o.FileGeneration), bytes.NewReader(sealed), o.SealedSize, options)
	return err
}

// putStream encrypts and uploads the body as it arrives, but withholds the last chunk and the footer until the body
// is verified, so that a partial object never becomes visible. Only then does it lock the key, because a client may
// take hours to send the body.
func (s *Store) putStream(ctx context.Context, w *Write, loc location, body Body, o *index.Object) (err error) {
	// The envelope is sent before the content, so the file needs its generation and the ID of the object now. The
	// version gets its own, later generation in replace.
	o.FileGeneration, err = s.index.NextGeneration()
	if err != nil {
		return err
	}
	key, err := seal.NewObjectKey(s.keys, seal.Options{Footer: true})
	if err != nil {
		return err
	}
	o.ID = key.ID()
	options, err := s.putOptions(loc, o, attributesInFooter)
	if err != nil {
		return err
	}
	size, err := streamSize(body, o, loc)
	if err != nil {
		return err
	}

	// Start the request, whose body is the sealer's output.
	name := loc.file(o.FileGeneration)
	sending, stopSending := context.WithCancel(ctx)
	defer stopSending()
	request := startTransfer(func(sealed io.Reader) error {
		_, err := s.backend.Put(sending, name, sealed, size, options)
		return err
	})

	cached := s.cache.NewWriter(o.ID, 0, size)
	defer cached.Close()
	sealer, err := key.NewWriter(io.MultiWriter(request, cached))
	if err != nil {
		return request.abort(err)
	}
	if err := body.CopyTo(sealer); err != nil {
		return request.abort(err)
	}
	setContent(o, body.Digests())

	// replace calls sendEnd while it holds the lock of the key.
	sendEnd := func(ctx context.Context) error {
		// This ctx is canceled when the epoch ends. Forward that to the request, which was started with another
		// context.
		detach := context.AfterFunc(ctx, stopSending)
		defer detach()

		sealer.SetRecord(footerRecord(loc, o))
		if err := sealer.Close(); err != nil {
			return request.abort(err)
		}
		setSealing(o, sealer, request.size)
		return request.close()
	}
	if err := s.replace(ctx, w, loc, o, nil, sendEnd); err != nil {
		return request.abort(err)
	}
	return nil
}

// streamSize predicts the encrypted size of an object, including its footer. It returns -1 if the size is unknown or
// too large for a single PUT, which makes the backend use a multipart upload.
func streamSize(body Body, o *index.Object, loc location) (int64, error) {
	if body.Size() < 0 || body.Size() > maxSinglePut {
		return -1, nil
	}

	// Measure the footer on a dummy row whose fields already have their final length. Its generation must differ from
	// the envelope's, as the real one will, because that adds a header to the footer.
	trial := *o
	setContent(&trial, body.Digests())
	trial.Generation = o.FileGeneration + 1
	footer, err := seal.FooterSize(footerRecord(loc, &trial))
	return seal.SealedSize(body.Size()) + int64(footer), err
}

// setContent records size, checksums and time of an object after its body was read.
func setContent(o *index.Object, d Digests) {
	o.Size = d.Size
	o.ETag = hex.EncodeToString(d.MD5)
	o.Checksum = d.Checksum
	o.Modified = time.Now().UnixNano()
}

// setSealing records in o its stored size and the parameters needed to decrypt it.
func setSealing(o *index.Object, sealer *seal.Writer, size int64) {
	o.ID = sealer.ObjectKey().ID()
	o.Header = sealer.ObjectKey().Header()
	o.Salt = sealer.Part().Salt
	o.SealedSize = size
}

// putOptions returns the backend options for uploading o. They carry the object's encrypted metadata; see
// [Store.envelope].
func (s *Store) putOptions(loc location, o *index.Object, withAttributes bool) (upstream.PutOptions, error) {
	meta, err := s.envelope(loc, o, withAttributes)
	return upstream.PutOptions{Meta: meta}, err
}
