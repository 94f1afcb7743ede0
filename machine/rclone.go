package machine

import (
	"context"

	"coffer/internal/config"
	"coffer/upstream/open"
)

// IsRcloneBucket reports whether t reaches an S3 or Backblaze bucket through rclone. coffer writes each file there under
// a temporary name, and rclone renames by copying, so a bucket that keeps versions holds everything twice.
func IsRcloneBucket(ctx context.Context, t config.Target) bool {
	at, _ := t.Location() // an invalid address has no type
	kind := open.RcloneType(ctx, at)
	return kind == "s3" || kind == "b2"
}
