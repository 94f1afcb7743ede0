package objects

import (
	"bufio"
	"bytes"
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
	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

// PutPart stores a part of an upload, and replaces an earlier part with the same number. If two calls send the same
// number at the same time, the part of the call that ends last remains. The size of the body must be known.
func (s *Store) PutPart(ctx context.Context, bucket, key string, u *index.Upload, number int, b Body) (*index.Part, error) {
	object, err := seal.OpenObjectKey(s.keys, u.Object.Header, "")
	if err != nil {
		return nil, err
	}
	part := &index.Part{Number: number}
	// Spool small parts, because the backend accepts a small part only as the last one. Also spool part 10,000: no part
	// can follow it, so the footer must be added to it.
	if b.Size() < upstream.MinPart || number == upstream.MaxParts {
		return part, s.spoolPart(ctx, bucket, key, u, object, b, part)
	}
	return part, s.streamPart(ctx, bucket, key, u, object, b, part)
}

// describePart records size, checksums and time of a part after its body was read.
func describePart(part *index.Part, d Digests, w *seal.PartWriter) {
	part.Size, part.Salt, part.MD5, part.Checksum = d.Size, w.Part().Salt, d.MD5, d.Checksum
	part.ETag, part.Modified = hex.EncodeToString(d.MD5), time.Now().UnixNano()
}

// streamPart sends a part to the backend while it arrives. It sends the last chunk only while it holds the lock of the
// part. So if two attempts run at the same time, the backend and the index keep the same one.
func (s *Store) streamPart(ctx context.Context, bucket, key string, u *index.Upload, object *seal.ObjectKey, b Body, part *index.Part) error {
	at, err := s.locate(bucket, key, u.Object.Version)
	if err != nil {
		return err
	}
	name := at.file(u.Object.Envelope)
	up := startTransfer(func(body io.Reader) error {
		var err error
		part.BackendETag, err = s.backend.PutPart(ctx, name, u.BackendID, part.Number, body, seal.SealedSize(b.Size()))
		return uploadEnded(err)
	})
	pw, err := object.NewPartWriter(up, part.Number)
	if err == nil {
		err = b.CopyTo(pw)
	}
	if err != nil {
		return up.abort(err)
	}
	describePart(part, b.Digests(), pw)
	unlock, err := s.locks.lock(ctx, fmt.Sprintf("part %s %d", u.ID, part.Number))
	if err != nil {
		return up.abort(err)
	}
	defer unlock()
	if err := pw.Close(); err != nil {
		return up.abort(err)
	}
	if err := up.close(); err != nil {
		return err
	}
	return s.keepPart(ctx, bucket, key, u, part)
}

// uploadEnded adds index.ErrNoUpload if the backend no longer knows the upload: it was completed,
// aborted or too old.
func uploadEnded(err error) error {
	if errors.Is(err, upstream.ErrNotExist) {
		return fmt.Errorf("%w: %w", index.ErrNoUpload, err)
	}
	return err
}

// spoolPart seals a part into a local file.
func (s *Store) spoolPart(ctx context.Context, bucket, key string, u *index.Upload, object *seal.ObjectKey, b Body, part *index.Part) error {
	part.Spool = fmt.Sprintf("%s-%d-%s", u.ID, part.Number, newVersion())
	path := filepath.Join(s.spoolDir(), part.Spool)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("spooling a part: %w", err)
	}
	err = sealPart(f, object, b, part)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = durable.SyncDir(s.spoolDir())
	}
	if err == nil {
		err = s.keepPart(ctx, bucket, key, u, part)
	}
	if err != nil {
		_ = os.Remove(path) // if this fails, cleanSpool removes the file
	}
	return err
}

func sealPart(w io.Writer, object *seal.ObjectKey, b Body, part *index.Part) error {
	buffered := bufio.NewWriterSize(w, 256<<10)
	pw, err := object.NewPartWriter(buffered, part.Number)
	if err != nil {
		return err
	}
	if err := b.CopyTo(pw); err != nil {
		return err
	}
	describePart(part, b.Digests(), pw)
	if err := pw.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

// keepPart adds a part to the index unless the upload has ended, and removes the file of an earlier attempt.
func (s *Store) keepPart(ctx context.Context, bucket, key string, u *index.Upload, part *index.Part) error {
	unlock, err := s.lockUpload(ctx, u.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := s.ix.Upload(bucket, key, u.ID); err != nil {
		return err
	}
	old, err := s.ix.UploadedPart(u.ID, part.Number)
	if err != nil {
		return err
	}
	c := s.ix.Change()
	c.PutPart(u.ID, part)
	if err := c.Commit(); err != nil {
		return err
	}
	if old != nil {
		_ = s.removeSpool([]index.Part{*old}) // if this fails, cleanSpool removes the file
	}
	return nil
}

// Choice selects the parts that form an object.
type Choice struct {
	Parts    []index.Part // by number
	Checksum seal.Checksum
}

// UploadVersion returns the version that an upload creates, or has created.
func (s *Store) UploadVersion(bucket, key, id string) string {
	if u, err := s.Upload(bucket, key, id); err == nil {
		return u.Object.Version
	}
	if done, err := s.completed(bucket, key, id); err == nil && done != nil {
		return done.Version
	}
	return "" // Complete reports the reason
}

// completed returns the object that an upload has created, or nil.
func (s *Store) completed(bucket, key, id string) (*index.Object, error) {
	return s.ix.Find(bucket, key, func(o *index.Object) bool { return strings.HasSuffix(id, uploadEnding(o.ID)) })
}

// Complete creates the object of an upload from the parts that choose selects. It returns the existing
// object if the upload was already completed, because a client that lost the answer repeats the
// request.
func (s *Store) Complete(ctx context.Context, w *Write, id string, choose func(*index.Upload, []index.Part) (Choice, error)) (*index.Object, error) {
	unlock, err := s.lockUpload(ctx, id)
	if err != nil {
		return nil, err
	}
	defer unlock()
	u, err := s.Upload(w.Bucket, w.Key, id)
	if errors.Is(err, index.ErrNoUpload) {
		if done, derr := s.completed(w.Bucket, w.Key, id); derr != nil || done != nil {
			return done, derr
		}
	}
	if err != nil {
		return nil, err
	}
	all, err := s.ix.UploadedParts(u.ID)
	if err != nil {
		return nil, err
	}
	chosen, err := choose(u, all)
	if err != nil {
		return nil, err
	}
	o, err := s.assemble(ctx, w, u, chosen)
	if err != nil {
		return nil, err
	}
	c := s.ix.Change()
	c.DropUpload(w.Bucket, w.Key, u.ID, all)
	if err := c.Commit(); err != nil {
		return nil, err
	}
	return o, s.removeSpool(all)
}

// assemble joins the chosen parts.
func (s *Store) assemble(ctx context.Context, w *Write, u *index.Upload, chosen Choice) (*index.Object, error) {
	key, err := seal.OpenObjectKey(s.keys, u.Object.Header, "")
	if err != nil {
		return nil, err
	}
	at, err := s.locate(w.Bucket, w.Key, u.Object.Version)
	if err != nil {
		return nil, err
	}
	o := &u.Object
	o.PartCount, o.Modified, o.Checksum = len(chosen.Parts), time.Now().UnixNano(), chosen.Checksum
	sums := md5.New()
	table := make([]seal.Part, len(chosen.Parts))
	for i, part := range chosen.Parts {
		o.Size += part.Size
		sums.Write(part.MD5)
		table[i] = seal.Part{Number: part.Number, Size: part.Size, Salt: part.Salt, MD5: part.MD5}
		if u.Algorithm != "" { // otherwise no response contains it
			table[i].Checksum, _ = base64.StdEncoding.DecodeString(part.Checksum.Value)
		}
	}
	o.ETag = fmt.Sprintf("%s-%d", hex.EncodeToString(sums.Sum(nil)), len(chosen.Parts))
	// An earlier call may have completed the upload in the backend without learning the result.
	if err := s.resolveKey(ctx, w.Bucket, w.Key); err != nil {
		return nil, err
	}
	now, err := s.ix.Version(w.Bucket, w.Key, index.VersionID(u.Object.Version))
	if err != nil || now != nil && now.ID == o.ID {
		return now, err
	}
	return o, s.replace(ctx, w, at, o, table, func(ctx context.Context) error {
		return uploadEnded(s.join(ctx, at, u, o, key, chosen.Parts, table))
	})
}

// join sends the footer and makes the object visible. If the last part is in the spool, join sends it together with the
// footer.
func (s *Store) join(ctx context.Context, at location, u *index.Upload, o *index.Object, key *seal.ObjectKey, parts []index.Part, table []seal.Part) error {
	footer, err := key.Footer(table, footerRecord(at, o))
	if err != nil {
		return err
	}
	o.Sealed = int64(len(footer))
	var pieces []upstream.Part
	for i, part := range parts {
		o.Sealed += table[i].Sealed()
		if part.Spool == "" {
			pieces = append(pieces, upstream.Part{Number: part.Number, ETag: part.BackendETag})
		}
	}
	last := parts[len(parts)-1]
	number, size := last.Number+1, int64(len(footer))
	body := io.Reader(bytes.NewReader(footer))
	if last.Spool != "" {
		f, err := os.Open(filepath.Join(s.spoolDir(), last.Spool))
		if err != nil {
			return fmt.Errorf("opening the spool: %w", err)
		}
		defer f.Close()
		number, size = last.Number, size+table[len(table)-1].Sealed()
		body = io.MultiReader(f, body)
	}
	name := at.file(o.Envelope)
	etag, err := s.backend.PutPart(ctx, name, u.BackendID, number, body, size)
	if err != nil {
		return err
	}
	pieces = append(pieces, upstream.Part{Number: number, ETag: etag})
	_, err = s.backend.CompleteMultipart(ctx, name, u.BackendID, pieces, upstream.PutOptions{})
	return err
}
