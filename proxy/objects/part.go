package objects

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"coffer/internal/durable"
	"coffer/proxy/internal/cache"
	"coffer/proxy/internal/index"
	"coffer/proxy/internal/objectlock"
	"coffer/seal"
	"coffer/upstream"
)

// PutPart stores a part of an upload, replacing any earlier part with the same number. Among concurrent calls, the
// last to finish wins. The size of body must be known.
func (s *Store) PutPart(
	ctx context.Context, bucket, key string, u *index.Upload, number int, body Body,
) (*index.UploadedPart, error) {
	objectKey, err := seal.OpenObjectKey(s.keys, u.Object.Header, "")
	if err != nil {
		return nil, err
	}
	part := &index.UploadedPart{Number: number}
	in := &incomingPart{bucket: bucket, key: key, upload: u, objectKey: objectKey, body: body, part: part}

	in.cached = s.cachePart(in)
	defer in.cached.Close()

	// Spool small parts, because the backend accepts a small part only as the last one. Also spool part 10,000: no part
	// can follow it, so the footer must be added to it.
	put := s.streamPart
	if body.Size() < upstream.MinPart || number == upstream.MaxParts {
		put = s.spoolPart
	}
	if err := put(ctx, in); err != nil {
		s.dropCachedParts(u, []index.UploadedPart{*part})
		return part, err
	}
	return part, nil
}

// incomingPart is a part of an upload whose content is being received.
type incomingPart struct {
	bucket, key string
	upload      *index.Upload
	objectKey   *seal.ObjectKey
	body        Body
	part        *index.UploadedPart // the row for the index
	cached      *cache.Writer       // gets a copy of the sealed part
}

// describePart records size, checksums and time of a part after its body was read.
func describePart(part *index.UploadedPart, d Digests, sealer *seal.PartWriter) {
	part.Size = d.Size
	part.Salt = sealer.Part().Salt
	part.MD5 = d.MD5
	part.Checksum = d.Checksum
	part.ETag = hex.EncodeToString(d.MD5)
	part.Modified = time.Now().UnixNano()
}

// streamPart streams a part to the backend. It sends the final chunk under the part's lock, so that the backend and
// the index agree on which of two concurrent attempts won.
//
// From then on, it ignores the cancellation of ctx. The backend may already have replaced an earlier attempt, and would
// refuse every completion of the upload if the index still described that one.
func (s *Store) streamPart(ctx context.Context, in *incomingPart) error {
	upload := in.upload
	part := in.part
	loc, err := s.locate(in.bucket, in.key, upload.Object.Version)
	if err != nil {
		return err
	}

	sending, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	detach := context.AfterFunc(ctx, cancel)
	defer detach()

	name := loc.file(upload.Object.FileGeneration)
	request := startTransfer(func(sealed io.Reader) (err error) {
		size := seal.SealedSize(in.body.Size())
		part.BackendETag, err = s.backend.PutPart(sending, name, upload.BackendID, part.Number, sealed, size)
		return wrapNoUpload(err)
	})

	sealer, err := in.objectKey.NewPartWriter(io.MultiWriter(request, in.cached), part.Number)
	if err != nil {
		return request.abort(err)
	}
	if err := in.body.CopyTo(sealer); err != nil {
		return request.abort(err)
	}
	describePart(part, in.body.Digests(), sealer)

	unlock, err := s.locks.lock(ctx, fmt.Sprintf("part %s %d", upload.ID, part.Number))
	if err != nil {
		return request.abort(err)
	}
	defer unlock()

	if !detach() {
		return request.abort(ctx.Err())
	}
	if err := sealer.Close(); err != nil {
		return request.abort(err)
	}
	if err := request.close(); err != nil {
		return err
	}
	return s.recordPart(sending, in)
}

// wrapNoUpload wraps err in index.ErrNoUpload if the backend no longer has the upload because it was completed,
// aborted or expired.
func wrapNoUpload(err error) error {
	if errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("%w: %w", index.ErrNoUpload, err)
	}
	return err
}

// spoolPart encrypts a part of a multipart upload into a synced file in the local spool directory, and adds the part
// to the index.
func (s *Store) spoolPart(ctx context.Context, in *incomingPart) (err error) {
	// The random suffix separates concurrent attempts at the same part.
	in.part.Spool = fmt.Sprintf("%s-%d-%s", in.upload.ID, in.part.Number, newRandomID())
	path := filepath.Join(s.spoolDir(), in.part.Spool)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("spooling a part: %w", err)
	}
	defer func() {
		if err != nil {
			// If this fails, cleanSpool removes the file.
			_ = os.Remove(path)
		}
	}()

	if err := cmp.Or(sealPart(f, in), f.Close()); err != nil {
		return err
	}
	if err := durable.SyncDir(s.spoolDir()); err != nil {
		return err
	}
	return s.recordPart(ctx, in)
}

// sealPart encrypts a part into f and syncs it.
func sealPart(f *os.File, in *incomingPart) error {
	buffered := bufio.NewWriterSize(f, 256<<10)
	sealer, err := in.objectKey.NewPartWriter(io.MultiWriter(buffered, in.cached), in.part.Number)
	if err != nil {
		return err
	}
	if err := in.body.CopyTo(sealer); err != nil {
		return err
	}
	describePart(in.part, in.body.Digests(), sealer)

	if err := sealer.Close(); err != nil {
		return err
	}
	if err := buffered.Flush(); err != nil {
		return err
	}
	return f.Sync()
}

// recordPart records a received part in the index, and fails if the multipart upload has ended meanwhile. If the part
// replaces one with the same number, recordPart removes the old part's local spool file.
func (s *Store) recordPart(ctx context.Context, in *incomingPart) error {
	id := in.upload.ID
	unlock, err := s.lockUpload(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()

	if _, err := s.index.Upload(in.bucket, in.key, id); err != nil {
		return err
	}
	old, err := s.index.UploadedPart(id, in.part.Number)
	if err != nil {
		return err
	}

	c := s.index.NewBatch()
	c.PutPart(id, in.part)
	if err := c.Commit(); err != nil {
		return err
	}

	if old != nil {
		// If this fails, cleanSpool removes the file.
		_ = s.removeSpool([]index.UploadedPart{*old})
	}
	return nil
}

// PartList selects the parts that form an object.
type PartList struct {
	Parts    []index.UploadedPart // by number
	Checksum seal.Checksum
}

// PartSelector selects the parts of an object from all parts of its upload.
type PartSelector func(*index.Upload, []index.UploadedPart) (PartList, error)

// UploadVersion returns the ID of the version that an upload creates, or has created. It returns "" for the null
// version, and if the upload cannot be found.
func (s *Store) UploadVersion(bucket, key, id string) string {
	if u, err := s.Upload(bucket, key, id); err == nil {
		return u.Object.Version
	}
	if done, err := s.completedObject(bucket, key, id); err == nil && done != nil {
		return done.Version
	}

	// The upload is unknown or unreadable. [Store.Complete] reports this.
	return ""
}

// completedObject returns the object that the multipart upload with the given ID created, or nil. The two can be
// matched because an upload ID ends with the first bytes of the object ID; see newUploadID.
func (s *Store) completedObject(bucket, key, id string) (*index.Object, error) {
	if err := s.catchUpUnlocked(bucket, key); err != nil {
		return nil, err
	}
	return s.index.Find(bucket, key, func(o *index.Object) bool { return strings.HasSuffix(id, uploadIDSuffix(o.ID)) })
}

// Complete finishes the multipart upload with the given ID, using the parts that the callback choose returns. If the
// upload is already complete, it returns the existing object, because a client that missed the response will retry.
func (s *Store) Complete(ctx context.Context, w *Write, id string, selectParts PartSelector) (*index.Object, error) {
	unlock, err := s.lockUpload(ctx, id)
	if err != nil {
		return nil, err
	}
	defer unlock()

	u, err := s.Upload(w.Bucket, w.Key, id)
	if errors.Is(err, index.ErrNoUpload) {
		done, findErr := s.completedObject(w.Bucket, w.Key, id)
		if findErr != nil || done != nil {
			return done, findErr
		}
	}
	if err != nil {
		return nil, err
	}

	all, err := s.index.UploadedParts(u.ID)
	if err != nil {
		return nil, err
	}
	chosen, err := selectParts(u, all)
	if err != nil {
		return nil, err
	}
	o, err := s.assemble(ctx, w, u, chosen)
	if err != nil {
		return nil, err
	}

	c := s.index.NewBatch()
	c.DropUpload(w.Bucket, w.Key, u.ID, all)
	if err := c.Commit(); err != nil {
		return nil, err
	}
	s.dropCachedParts(u, all)
	return o, s.removeSpool(all)
}

// assemble joins the chosen parts in the backend, and makes the result the newest version of its key.
func (s *Store) assemble(ctx context.Context, w *Write, u *index.Upload, chosen PartList) (*index.Object, error) {
	key, err := seal.OpenObjectKey(s.keys, u.Object.Header, "")
	if err != nil {
		return nil, err
	}
	loc, err := s.locate(w.Bucket, w.Key, u.Object.Version)
	if err != nil {
		return nil, err
	}
	o := &u.Object
	o.Headers = w.withLock(o.Headers, objectlock.Of(o.Headers))
	table := describeParts(u, chosen)

	// An earlier call may have completed the upload in the backend without receiving the result.
	if err := s.resolveKey(ctx, w.Bucket, w.Key); err != nil {
		return nil, err
	}
	current, err := s.index.Version(w.Bucket, w.Key, o.VersionID())
	if err != nil {
		return nil, err
	}
	if current != nil && current.ID == o.ID {
		return current, nil
	}

	return o, s.replace(ctx, w, loc, o, table, func(ctx context.Context) error {
		return wrapNoUpload(s.joinParts(ctx, loc, u, key, chosen.Parts, table))
	})
}

// describeParts fills in the size, ETag, checksum and modification time of u.Object for the chosen parts, and returns
// the part table for the object's footer.
func describeParts(u *index.Upload, chosen PartList) []seal.PartInfo {
	o := &u.Object
	o.PartCount = len(chosen.Parts)
	o.Modified = time.Now().UnixNano()
	o.Checksum = chosen.Checksum

	sums := md5.New()
	table := make([]seal.PartInfo, len(chosen.Parts))
	for i, part := range chosen.Parts {
		o.Size += part.Size
		sums.Write(part.MD5)
		table[i] = seal.PartInfo{Number: part.Number, Size: part.Size, Salt: part.Salt, MD5: part.MD5}

		// Without an algorithm, no response contains the checksum of a part.
		if u.Algorithm != "" {
			table[i].Checksum, _ = base64.StdEncoding.DecodeString(part.Checksum.Value)
		}
	}

	// As in S3, the ETag is the MD5 of the parts' MD5s, followed by the number of parts.
	o.ETag = fmt.Sprintf("%s-%d", hex.EncodeToString(sums.Sum(nil)), len(chosen.Parts))
	return table
}

// joinParts uploads the object's encrypted footer and completes the multipart upload in the backend. If the last part
// is still in the local spool directory, that part and the footer are uploaded together as one part.
func (s *Store) joinParts(
	ctx context.Context, loc location, u *index.Upload, key *seal.ObjectKey, parts []index.UploadedPart, table []seal.PartInfo,
) error {
	o := &u.Object
	footer, err := key.Footer(table, footerRecord(loc, o))
	if err != nil {
		return err
	}

	// Sum up the size of the file, and list the parts that the backend already has.
	o.SealedSize = int64(len(footer))
	var sent []upstream.Part
	for i, part := range parts {
		o.SealedSize += table[i].Sealed()
		if part.Spool == "" {
			sent = append(sent, upstream.Part{Number: part.Number, ETag: part.BackendETag})
		}
	}

	// The footer normally becomes an extra part. Nothing can follow a spooled part, which is either too small or has
	// the highest number, so in that case the footer is appended to it.
	last := parts[len(parts)-1]
	number := last.Number + 1
	size := int64(len(footer))
	body := io.Reader(bytes.NewReader(footer))
	if last.Spool != "" {
		f, err := os.Open(filepath.Join(s.spoolDir(), last.Spool))
		if err != nil {
			return fmt.Errorf("opening the spool: %w", err)
		}
		defer f.Close()
		number = last.Number
		size += table[len(table)-1].Sealed()
		body = io.MultiReader(f, body)
	}

	name := loc.file(o.FileGeneration)
	etag, err := s.backend.PutPart(ctx, name, u.BackendID, number, body, size)
	if err != nil {
		return err
	}
	sent = append(sent, upstream.Part{Number: number, ETag: etag})
	if _, err := s.backend.CompleteMultipart(ctx, name, u.BackendID, sent, upstream.PutOptions{}); err != nil {
		return err
	}
	s.joinCachedParts(o, table, footer)
	return nil
}
