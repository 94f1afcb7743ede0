package objects

import (
	"bytes"
	"context"
	"encoding/hex"
	"io"
	"time"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

const (
	// smallObject is the size up to which a body is sealed in memory. Such a body is sent with one request, which can
	// be repeated.
	smallObject = 1 << 20

	// onePut is the size up to which a stream of known size is sent with one request, which needs no buffer. A longer
	// stream is sent in parts, because a failed part can be repeated.
	onePut = 1 << 30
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

// Write describes a new version of a key. Its fields must not change after [Store.Begin].
type Write struct {
	Bucket, Key string

	Headers, Meta map[string]string

	// Check decides whether the write may replace the newest version, which is nil if there is none. It is
	// called while nobody else writes this key. Nil allows every write.
	Check func(newest *index.Object) error

	// Set Absent if Check refuses every existing object. Then the write also asks the backend, as long as it may have
	// an object that the index does not know.
	Absent bool

	version string
}

// Version returns the id of the version that the write creates, "" in a bucket without versions. It stays the
// same if the write is repeated, because the client may already know it.
func (w *Write) Version() string { return w.version }

// Begin prepares a write. It fails if there is no such bucket.
func (s *Store) Begin(ctx context.Context, w *Write) error {
	if err := s.resolveKey(ctx, w.Bucket, ""); err != nil { // an unfinished removal of the bucket may have succeeded
		return err
	}
	b, err := s.ix.Bucket(w.Bucket)
	if err == nil && b.Versioning == "Enabled" {
		w.version = newVersion()
	}
	return err
}

// object returns the description of the new version, without the fields that depend on its content.
func (w *Write) object() *index.Object { return &index.Object{Headers: w.Headers, Meta: w.Meta} }

// Put stores an object. It encrypts the body, and calls [Store.replace] only after it is complete and correct.
// When Put returns nil, the backend has the object and the index knows it.
func (s *Store) Put(ctx context.Context, w *Write, b Body) (*index.Object, error) {
	// Refuse early, before the client sends the content. The check is repeated under the lock.
	if w.Check != nil {
		if err := s.resolveKey(ctx, w.Bucket, w.Key); err != nil {
			return nil, err
		}
		newest, err := s.ix.Newest(w.Bucket, w.Key)
		if err == nil {
			err = w.Check(newest)
		}
		if err != nil {
			return nil, err
		}
	}
	o := w.object()
	at, err := s.locate(w.Bucket, w.Key, w.version)
	if err != nil {
		return nil, err
	}
	if size := b.Size(); size >= 0 && size <= smallObject {
		return o, s.putSmall(ctx, w, at, b, o)
	}
	return o, s.putStream(ctx, w, at, b, o)
}

// putSmall seals the whole body in memory before it changes anything.
func (s *Store) putSmall(ctx context.Context, w *Write, at location, b Body, o *index.Object) error {
	sealed := bytes.NewBuffer(make([]byte, 0, seal.SealedSize(b.Size())+1024)) // with room for a usual footer
	sw, err := seal.NewWriter(sealed, s.keys, seal.Options{Footer: true})
	if err != nil {
		return err
	}
	if err := b.CopyTo(sw); err != nil {
		return err
	}
	finish(o, b.Digests())
	return s.replace(ctx, w, at, o, nil, func(ctx context.Context) error { return s.putSealed(ctx, at, o, sw, sealed) })
}

// putSealed adds the footer to an object in memory and sends it.
func (s *Store) putSealed(
	ctx context.Context, at location, o *index.Object, sw *seal.Writer, sealed *bytes.Buffer,
) error {
	sw.SetRecord(footerRecord(at, o))
	if err := sw.Close(); err != nil {
		return err
	}
	sealedBy(o, sw, int64(sealed.Len()))
	options, err := s.options(at, o, false)
	if err != nil {
		return err
	}
	_, err = s.backend.Put(ctx, at.file(o.Envelope), bytes.NewReader(sealed.Bytes()), o.Sealed, options)
	return err
}

// putStream seals the body while it arrives. It withholds the last chunk and the footer until the body is complete and
// correct, so an incomplete object never becomes visible. It does not lock the key earlier, because a client may take
// hours to send the body.
func (s *Store) putStream(ctx context.Context, w *Write, at location, b Body, o *index.Object) error {
	var err error
	if o.Envelope, err = s.ix.Next(); err != nil {
		return err
	}
	key, err := seal.NewObjectKey(s.keys, seal.Options{Footer: true})
	if err != nil {
		return err
	}
	o.ID = key.ID()
	options, err := s.options(at, o, false)
	if err != nil {
		return err
	}
	size, err := streamSize(b, o, at)
	if err != nil {
		return err
	}
	name := at.file(o.Envelope)
	sending, stop := context.WithCancel(ctx)
	defer stop()
	up := startTransfer(func(body io.Reader) error {
		_, err := s.backend.Put(sending, name, body, size, options)
		return err
	})
	sw, err := key.NewWriter(up)
	if err == nil {
		err = b.CopyTo(sw)
	}
	if err != nil {
		return up.abort(err)
	}
	finish(o, b.Digests())
	err = s.replace(ctx, w, at, o, nil, func(ctx context.Context) error {
		defer context.AfterFunc(ctx, stop)()
		sw.SetRecord(footerRecord(at, o))
		if err := sw.Close(); err != nil {
			return up.abort(err)
		}
		sealedBy(o, sw, up.size)
		return up.close()
	})
	if err != nil {
		return up.abort(err)
	}
	return nil
}

// streamSize returns the size of the sealed object. It returns -1 if the size is unknown or larger than onePut: the
// backend client then sends parts.
func streamSize(b Body, o *index.Object, at location) (int64, error) {
	if b.Size() < 0 || b.Size() > onePut {
		return -1, nil
	}
	like := *o // the final footer has the same length as the footer of this copy
	finish(&like, b.Digests())
	like.Generation = o.Envelope + 1
	footer, err := seal.FooterSize(footerRecord(at, &like))
	return seal.SealedSize(b.Size()) + int64(footer), err
}

// finish records size, checksums and time of an object after its body was read.
func finish(o *index.Object, d Digests) {
	o.Size, o.ETag, o.Checksum, o.Modified = d.Size, hex.EncodeToString(d.MD5), d.Checksum, time.Now().UnixNano()
}

// sealedBy records what the index needs to open the object, and its size in the backend.
func sealedBy(o *index.Object, w *seal.Writer, size int64) {
	o.ID, o.Header, o.Salt, o.Sealed = w.ObjectKey().ID(), w.ObjectKey().Header(), w.Part().Salt, size
}

// options returns the options of the request that stores o. Set replaced if the footer contains outdated attributes.
func (s *Store) options(at location, o *index.Object, replaced bool) (upstream.PutOptions, error) {
	meta, err := s.envelope(at, o, replaced)
	return upstream.PutOptions{Meta: meta}, err
}
