package objects

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/upstream"
)

const (
	// MaxUploadAge is the age at which an abandoned upload is removed.
	MaxUploadAge = 7 * 24 * time.Hour

	// orphanUploadAge is the age at which an upload unknown to the index is removed. The extra day allows for clock skew.
	orphanUploadAge = MaxUploadAge + 24*time.Hour
)

// newUploadID returns an ID that sorts by time, so that a key's uploads are listed in the order they started. Its
// suffix is taken from the object ID, so that the object can be found if the client repeats the completion request.
func newUploadID(now time.Time, object seal.ObjectID) string {
	return fmt.Sprintf("%016x", now.UnixNano()) + uploadIDSuffix(object)
}

// uploadIDSuffix returns the upload ID suffix for an object; see newUploadID.
func uploadIDSuffix(object seal.ObjectID) string { return hex.EncodeToString(object[:8]) }

// StartUpload starts a multipart upload. The algorithm and type of the object's checksum may be "".
func (s *Store) StartUpload(ctx context.Context, w *Write, algorithm, kind string) (*index.Upload, error) {
	loc, err := s.locate(w.Bucket, w.Key, w.version)
	if err != nil {
		return nil, err
	}
	key, err := seal.NewObjectKey(s.keys, seal.Options{Multipart: true})
	if err != nil {
		return nil, err
	}

	// The default retention starts when the upload is completed.
	o := &index.Object{Headers: w.Lock.In(w.Headers), Meta: w.Meta}
	o.ID = key.ID()
	o.Header = key.Header()
	o.Version = w.version
	o.FileGeneration, err = s.index.NextGeneration()
	if err != nil {
		return nil, err
	}

	// The envelope is sent now, because the backend does not allow a change later.
	options, err := s.putOptions(loc, o, attributesInFooter)
	if err != nil {
		return nil, err
	}

	release := s.pinBucket(w.Bucket)
	defer release()
	if _, err := s.index.Bucket(w.Bucket); err != nil {
		return nil, err
	}

	now := time.Now()
	u := &index.Upload{
		ID: newUploadID(now, o.ID), Started: now.UnixNano(), Object: *o, Algorithm: algorithm, Type: kind,
	}
	u.BackendID, err = s.backend.StartMultipart(ctx, loc.file(o.FileGeneration), options)
	if err != nil {
		return nil, err
	}

	c := s.index.NewBatch()
	c.PutUpload(w.Bucket, w.Key, u)
	return u, c.Commit()
}

// Upload returns an unfinished upload.
func (s *Store) Upload(bucket, key, id string) (*index.Upload, error) {
	if _, err := s.index.Bucket(bucket); err != nil {
		return nil, err
	}
	if !IsVersionID(id) {
		return nil, index.ErrNoUpload
	}
	return s.index.Upload(bucket, key, id)
}

// UploadedParts returns the acknowledged parts of an upload.
func (s *Store) UploadedParts(u *index.Upload) ([]index.UploadedPart, error) {
	return s.index.UploadedParts(u.ID)
}

// Uploads returns a page of the unfinished uploads in a bucket, ordered by key and start time. If id is set, the page
// starts after the upload identified by id and the key q.After.
func (s *Store) Uploads(bucket string, q index.Query, id string) (index.Page, error) {
	if _, err := s.index.Bucket(bucket); err != nil {
		return index.Page{}, err
	}
	return s.index.Uploads(bucket, q, id)
}

// AbortUpload removes an upload and its parts.
func (s *Store) AbortUpload(ctx context.Context, bucket, key, id string) error {
	unlock, err := s.lockUpload(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()

	u, err := s.Upload(bucket, key, id)
	if err != nil {
		return err
	}
	return s.endUpload(ctx, bucket, key, u)
}

// endUpload aborts an upload in the backend, then removes its rows and files. The caller must hold its lock.
func (s *Store) endUpload(ctx context.Context, bucket, key string, u *index.Upload) error {
	loc, err := s.locate(bucket, key, u.Object.Version)
	if err != nil {
		return err
	}
	if err := s.backend.AbortMultipart(ctx, loc.file(u.Object.FileGeneration), u.BackendID); err != nil {
		return err
	}

	parts, err := s.index.UploadedParts(u.ID)
	if err != nil {
		return err
	}
	c := s.index.NewBatch()
	c.DropUpload(bucket, key, u.ID, parts)
	if err := c.Commit(); err != nil {
		return err
	}
	s.dropCachedParts(u, parts)
	return s.removeSpool(parts)
}

// endUploads aborts all uploads that satisfy match.
func (s *Store) endUploads(ctx context.Context, match func(bucket string, u *index.Upload) bool) error {
	return s.index.EachUpload(func(bucket, key string, u *index.Upload) error {
		if !match(bucket, u) {
			return nil
		}
		unlock, err := s.lockUpload(ctx, u.ID)
		if err != nil {
			return err
		}
		defer unlock()
		return s.endUpload(ctx, bucket, key, u)
	})
}

// expireUploads removes the unfinished uploads that are older than MaxUploadAge.
func (s *Store) expireUploads(ctx context.Context) error {
	return s.endUploads(ctx, func(_ string, u *index.Upload) bool {
		return time.Since(time.Unix(0, u.Started)) >= MaxUploadAge
	})
}

// sweepUploads aborts orphaned multipart uploads in the backend, such as those left by a crash. Any upload older than
// orphanUploadAge is an orphan, because tracked uploads expire sooner. MinIO does not list orphans, but removes them
// itself after a day.
func (s *Store) sweepUploads(ctx context.Context) error {
	return s.backend.ListMultipart(ctx, s.prefix(), func(u upstream.Upload) error {
		if time.Since(u.Started) < orphanUploadAge {
			return nil
		}
		return s.backend.AbortMultipart(ctx, u.Name, u.ID)
	})
}

func (s *Store) spoolDir() string { return spoolPath(s.dir, s.keys.RepositoryID()) }

// spoolPath returns the directory, below the state directory dir, in which the store with the given ID keeps multipart
// parts that cannot be uploaded yet.
func spoolPath(dir string, id seal.ID) string { return filepath.Join(dir, "spool", id.String()) }

// cleanSpool removes orphaned spool files left by a crash or a failed removal. It runs before the first upload.
func (s *Store) cleanSpool() error {
	known := make(map[string]bool)
	err := s.index.EachUpload(func(_, _ string, u *index.Upload) error {
		parts, err := s.index.UploadedParts(u.ID)
		for _, part := range parts {
			known[part.Spool] = true
		}
		return err
	})
	if err != nil {
		return err
	}

	files, err := os.ReadDir(s.spoolDir())
	if err != nil {
		return fmt.Errorf("reading the spool: %w", err)
	}
	var parts []index.UploadedPart
	for _, f := range files {
		if !known[f.Name()] {
			parts = append(parts, index.UploadedPart{Spool: f.Name()})
		}
	}
	return s.removeSpool(parts)
}

// removeSpool deletes the files of those parts that are in the spool.
func (s *Store) removeSpool(parts []index.UploadedPart) error {
	for _, part := range parts {
		if part.Spool == "" {
			continue
		}
		err := os.Remove(filepath.Join(s.spoolDir(), part.Spool))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("removing a part from the spool: %w", err)
		}
	}
	return nil
}
