package objects

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// Internal headers in footer records and envelopes, which are never shown to clients.
const (
	internalHeaderPrefix = "x-coffer-"
	headerGeneration     = "x-coffer-generation" // record, envelope: generation of the version, if not the envelope's
	headerVersion        = "x-coffer-version"    // envelope: version id of the object
	headerModified       = "x-coffer-modified"   // envelope: ns since 1970, if it differs from the record's
)

// The values of withAttributes in [Store.envelope].
const (
	attributesInFooter   = false
	attributesInEnvelope = true
)

// envelope returns the backend metadata for o's file. The only entry is the envelope, an encrypted record that binds
// the content to its bucket, key and version. If withAttributes is set, the envelope also holds o's headers and user
// metadata. Server-side copies need this, because the copied file's footer still describes the original object.
func (s *Store) envelope(loc location, o *index.Object, withAttributes bool) (map[string]string, error) {
	e := seal.Envelope{Object: o.ID, Generation: o.FileGeneration, Deleted: o.DeleteMarker, Headers: make(map[string]string)}
	if withAttributes {
		e.Replaced = true
		e.Meta = o.Meta
		maps.Copy(e.Headers, o.Headers)
		e.Headers[headerModified] = strconv.FormatInt(o.Modified, 10)
	}

	// The envelope needs the version's generation only if it differs from the file's. While content is still
	// streaming, o.Generation is 0 and will be recorded in the footer instead.
	hasOwnGeneration := o.Generation != 0 && o.Generation != o.FileGeneration
	if withAttributes || hasOwnGeneration {
		e.Headers[headerGeneration] = strconv.FormatUint(o.Generation, 10)
	}
	if loc.version != "" {
		e.Headers[headerVersion] = loc.version
	}

	sealed, err := s.keys.SealEnvelope(loc.bucket, loc.key, e)
	if err != nil {
		return nil, err
	}
	return map[string]string{envelopeKey: sealed}, nil
}

// openEnvelope decrypts a backend file's metadata. It fails unless the metadata belongs to the given bucket, key and
// version.
func (s *Store) openEnvelope(loc location, info upstream.Info) (seal.Envelope, error) {
	e, err := s.keys.OpenEnvelope(loc.bucket, loc.key, info.Meta[envelopeKey])
	if err != nil {
		return e, fmt.Errorf("envelope: %w", err)
	}
	if version := e.Headers[headerVersion]; version != loc.version {
		return e, fmt.Errorf("envelope: envelope of version %q: %w", version, seal.ErrCorrupt)
	}
	return e, nil
}

// footerRecord returns what the footer of an object contains.
func footerRecord(loc location, o *index.Object) seal.Record {
	headers := maps.Clone(o.Headers)

	// The generation in the envelope is not that of the version, so the footer records the latter.
	if o.Generation != o.FileGeneration {
		if headers == nil {
			headers = make(map[string]string, 1)
		}
		// streamSize needs a constant length.
		headers[headerGeneration] = fmt.Sprintf("%020d", o.Generation)
	}

	var sums []seal.Checksum
	if !o.DeleteMarker {
		sums = []seal.Checksum{o.Checksum}
	}

	return seal.Record{
		ETag: o.ETag, Checksums: sums, Headers: headers, Meta: o.Meta,
		Created: o.ModTime(), Writer: "coffer s3", Bucket: loc.bucket, Key: loc.key,
	}
}

// source returns a function that reads byte ranges of o's backend file. The function checks the encrypted metadata
// and file size in each response against o, so a read fails if the backend returns another object.
func (s *Store) source(loc location, o *index.Object) seal.Source {
	return func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		body, info, err := s.backend.Get(ctx, loc.file(o.FileGeneration), off, n)
		if err != nil {
			return nil, err
		}
		if err := s.checkStored(loc, o, info); err != nil {
			return nil, errors.Join(err, body.Close())
		}
		if n > largeRead {
			return bufferedBody{Reader: bufio.NewReaderSize(body, readBuffer), Closer: body}, nil
		}
		return body, nil
	}
}

// Ranges longer than largeRead are read through a buffer of readBuffer bytes, so that the sender wakes up less often.
const (
	largeRead  = 4 << 20
	readBuffer = 512 << 10
)

// bufferedBody reads the content of a file through a buffer.
type bufferedBody struct {
	io.Reader
	io.Closer
}

// checkStored verifies that the backend file described by info is the file that the index entry o refers to. It
// returns ErrWrongObject if the file's size or envelope (encrypted metadata) does not match o.
func (s *Store) checkStored(loc location, o *index.Object, info upstream.Info) error {
	e, err := s.openEnvelope(loc, info)
	if err != nil {
		return err
	}

	sameEnvelope := e.Object == o.ID && e.Generation == o.FileGeneration && e.Deleted == o.DeleteMarker
	if !sameEnvelope || info.Size != o.SealedSize {
		return ErrWrongObject
	}
	return nil
}

// unchangedSource returns a Source that reads the file that info describes. A read fails if the ETag has changed.
func (s *Store) unchangedSource(name string, info upstream.Info) seal.Source {
	return func(ctx context.Context, off, n int64) (io.ReadCloser, error) {
		body, current, err := s.backend.Get(ctx, name, off, n)
		if err != nil {
			return nil, err
		}
		if current.ETag != info.ETag {
			changed := fmt.Errorf("the object changed while being read: %w", upstream.ErrUnavailable)
			return nil, errors.Join(changed, body.Close())
		}
		return body, nil
	}
}

// readMetadata builds an index entry from a backend file. It decrypts the file's metadata and footer, and checks
// that both describe the same object. For a multipart object, it also returns the parts.
func (s *Store) readMetadata(
	ctx context.Context, loc location, info upstream.Info, src seal.Source,
) (*index.Object, []seal.PartInfo, error) {
	e, err := s.openEnvelope(loc, info)
	if err != nil {
		return nil, nil, err
	}
	stored, err := seal.OpenObject(ctx, src, info.Size, s.keys, "")
	if err != nil {
		return nil, nil, err
	}
	if stored.Key().ID() != e.Object {
		return nil, nil, ErrWrongObject
	}

	o, err := objectFromFile(loc, info, e, stored)
	if err != nil {
		return nil, nil, err
	}
	if o.PartCount == 0 {
		return o, nil, nil
	}
	return o, stored.Parts(), nil
}

// objectFromFile builds an index entry from a backend file's decrypted metadata e and its footer.
func objectFromFile(loc location, info upstream.Info, e seal.Envelope, stored *seal.Object) (*index.Object, error) {
	footer := stored.Record()
	o := &index.Object{
		Generation: e.Generation, FileGeneration: e.Generation, Version: loc.version, DeleteMarker: e.Deleted,
		Size: stored.Size(), ETag: footer.ETag, Modified: footer.Created.UnixNano(), ID: e.Object, SealedSize: info.Size,
		Header: stored.Key().Header(), Headers: footer.Headers, Meta: footer.Meta,
	}
	if len(footer.Checksums) > 0 {
		o.Checksum = footer.Checksums[0]
	}

	// An object that was not uploaded in parts has only part 0.
	if parts := stored.Parts(); parts[0].Number == 0 {
		o.Salt = parts[0].Salt
	} else {
		o.PartCount = len(parts)
	}

	// The attributes in the envelope of a copy replace those in the footer.
	if e.Replaced {
		modified, err := strconv.ParseInt(e.Headers[headerModified], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("modified %q: %w", e.Headers[headerModified], seal.ErrCorrupt)
		}
		o.Modified = modified
		o.Headers = e.Headers
		o.Meta = e.Meta
	}

	// The version's generation is that of its file, unless the envelope or footer overrides it.
	if text := cmp.Or(e.Headers[headerGeneration], footer.Headers[headerGeneration]); text != "" {
		generation, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("generation %q: %w", text, seal.ErrCorrupt)
		}
		o.Generation = generation
	}

	// Clients must not see coffer's own attributes.
	o.Headers = maps.Clone(o.Headers)
	maps.DeleteFunc(o.Headers, func(name, _ string) bool { return strings.HasPrefix(name, internalHeaderPrefix) })
	return o, nil
}
