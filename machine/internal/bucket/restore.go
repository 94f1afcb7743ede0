package bucket

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
)

const (
	// lostHeader is the header with which the endpoint marks an object that its target has lost or damaged.
	lostHeader = "X-Coffer-Lost"

	maxPut = 5 << 30 // bytes in one PUT
)

// Restore writes the objects in s back to the named bucket, creating it if necessary. Existing objects are replaced
// only if they are marked as lost. It returns the number of objects written, and the objects that are missing or
// damaged in the snapshot.
func Restore(
	ctx context.Context, settings config.S3, name string, repo *backup.Repo, s *snapshot.Snapshot,
) (n int64, failed []report.FileError, err error) {
	c, err := connect(ctx, settings, name, forWriting)
	if err != nil {
		return 0, nil, err
	}
	if err := c.create(ctx); err != nil {
		return 0, nil, err
	}

	err = repo.Walk(ctx, s, "", func(file string, e snapshot.Entry) error {
		if e.Dir() && !e.Missing {
			return nil
		}
		file = strings.TrimPrefix(path.Clean(file), "/")
		written, err := c.restore(ctx, repo, s, file, e)
		if isGap(err) {
			failed = append(failed, report.FileError{Path: path.Join(s.Path, file), Err: err.Error()})
		} else if err != nil {
			return fmt.Errorf("restoring %q to bucket %q: %w", file, name, err)
		}
		if written {
			n++
		}
		return nil
	})
	return n, failed, err
}

// isGap reports whether err means that a file is missing or damaged in the snapshot.
func isGap(err error) bool {
	return errors.Is(err, report.ErrNeverSaved) ||
		errors.Is(err, report.ErrCorrupt) ||
		errors.Is(err, report.ErrNotExist)
}

// restore uploads one file from the snapshot s as an object. It overwrites an existing object only if the endpoint
// reports that object's data as lost.
func (c *client) restore(
	ctx context.Context, repo *backup.Repo, s *snapshot.Snapshot, file string, e snapshot.Entry,
) (written bool, err error) {
	if e.Missing {
		return false, report.ErrNeverSaved
	}
	key, ok := keyOf(file)
	if !ok || e.Type != "file" {
		return false, fs.ErrInvalid
	}
	options, err := putOptions(e)
	if err != nil {
		return false, err
	}

	// The conditional PUT protects an object that a client writes after this HEAD.
	current, err := c.StatObject(ctx, c.bucket, key, getOptions())
	switch {
	case minio.ToErrorResponse(err).Code == minio.NoSuchKey:
		options.SetMatchETagExcept("*")
	case err != nil:
		return false, err
	case current.Headers.Get(lostHeader) != "":
		options.SetMatchETag(current.ETag)
	default:
		return false, nil
	}

	content, err := repo.ReadFile(ctx, s, file)
	if err != nil {
		return false, err
	}
	_, err = c.PutObject(ctx, c.bucket, key, content, e.Size, options)
	if minio.ToErrorResponse(err).Code == minio.PreconditionFailed {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, c.completeTags(ctx, key, options.UserTags)
}

// putOptions returns the options of the PUT that restores a file with its headers.
func putOptions(e snapshot.Entry) (minio.PutObjectOptions, error) {
	var h map[string]string
	if value, ok := e.Xattrs[headersXattr]; ok {
		if err := json.Unmarshal(value, &h); err != nil {
			return minio.PutObjectOptions{}, fmt.Errorf("headers: %w", err)
		}
	}
	userTags, err := decodeTags(h[tagsHeader])
	if err != nil {
		return minio.PutObjectOptions{}, err
	}
	delete(h, tagsHeader)

	o := minio.PutObjectOptions{
		CacheControl:       h["Cache-Control"],
		ContentDisposition: h["Content-Disposition"],
		ContentEncoding:    h["Content-Encoding"],
		ContentLanguage:    h["Content-Language"],
		ContentType:        h["Content-Type"],
		StorageClass:       h["X-Amz-Storage-Class"],
		UserTags:           userTags,
		DisableMultipart:   e.Size <= maxPut,
	}

	// The remaining headers are the metadata.
	for _, name := range storedHeaders {
		delete(h, name)
	}
	o.UserMetadata = h
	return o, nil
}
