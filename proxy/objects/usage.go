package objects

import (
	"context"
	"errors"
	"time"

	"coffer/proxy/internal/index"
)

// Amount is a number of objects, versions or uploads, and the total size of their content in bytes.
type Amount struct{ Count, Bytes int64 }

func (a *Amount) add(bytes int64) {
	a.Count++
	a.Bytes += bytes
}

// BucketUsage describes what a bucket contains. Delete markers are not counted.
type BucketUsage struct {
	Objects     Amount // current versions
	OldVersions Amount
	Uploads     Amount    // unfinished ones, with their acknowledged parts
	FileBytes   int64     // of the backend files of all versions
	LastWrite   time.Time // of the newest version that still exists
}

// Usage reads the whole index, and returns the usage of each bucket that is not empty.
func (s *Store) Usage(ctx context.Context) (map[string]BucketUsage, error) {
	all := make(map[string]BucketUsage)

	// The first row of a key is its newest version.
	var previous index.Name
	err := s.index.EachObject(func(bucket, key string, o *index.Object) error {
		name := index.Name{Bucket: bucket, Key: key}
		u := all[bucket]
		switch {
		case o.DeleteMarker:
		case name == previous:
			u.OldVersions.add(o.Size)
		default:
			u.Objects.add(o.Size)
		}
		if o.Modified != 0 && o.ModTime().After(u.LastWrite) {
			u.LastWrite = o.ModTime()
		}
		u.FileBytes += o.SealedSize
		all[bucket] = u
		previous = name
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}

	err = s.index.EachUpload(func(bucket, _ string, upload *index.Upload) error {
		bytes, _, err := s.uploadProgress(upload)
		u := all[bucket]
		u.Uploads.add(bytes)
		all[bucket] = u
		return err
	})
	return all, err
}

// Commits returns a number that increases whenever the index changes.
func (s *Store) Commits() uint64 { return s.index.Commits() }

// uploadProgress returns the size of an upload's acknowledged parts, and how long ago it started or got the last of them.
func (s *Store) uploadProgress(u *index.Upload) (bytes int64, idle time.Duration, err error) {
	parts, err := s.index.UploadedParts(u.ID)
	active := u.Started
	for _, part := range parts {
		bytes += part.Size
		active = max(active, part.Modified)
	}
	return bytes, max(time.Since(time.Unix(0, active)), 0), err
}

// AbortIdleUploads aborts the unfinished uploads that have received no part for at least minIdle, and returns their amount.
// With dryRun, it only counts them.
func (s *Store) AbortIdleUploads(ctx context.Context, minIdle time.Duration, dryRun bool) (total Amount, err error) {
	err = s.index.EachUpload(func(bucket, key string, u *index.Upload) error {
		bytes, idle, err := s.uploadProgress(u)
		if err != nil || idle < minIdle {
			return err
		}
		if !dryRun {
			err = s.AbortUpload(ctx, bucket, key, u.ID)
		}
		if errors.Is(err, index.ErrNoUpload) || errors.Is(err, index.ErrNoBucket) {
			// A client has ended it meanwhile.
			return nil
		}
		if err == nil {
			total.add(bytes)
		}
		return err
	})
	return total, err
}
