package objects

import (
	"cmp"
	"context"

	"coffer/proxy/internal/index"
)

// removeBatch is the number of versions that [Store.RemoveBucket] deletes at once.
const removeBatch = 1000

// RemoveBucket deletes a bucket with all its versions and unfinished uploads. It returns [ErrNotEmpty] if a client has written to the
// bucket meanwhile. After any error, some versions may be gone, and it can be called again.
//
// A bucket with Object Lock needs ignoreLocks, and is otherwise left as it is.
func (s *Store) RemoveBucket(ctx context.Context, bucket string, ignoreLocks bool) error {
	b, err := s.Bucket(bucket)
	if err != nil {
		return err
	}
	if b.Options.ObjectLock && !ignoreLocks {
		return errLockedBucket
	}

	q := index.Query{Max: removeBatch}
	for {
		page, err := s.Versions(ctx, bucket, q, "")
		if err != nil {
			return err
		}

		var requests []DeleteRequest
		for _, e := range page.Entries {
			requests = append(requests, DeleteRequest{Bucket: bucket, Key: e.Key, ID: e.Object.VersionID(), ignoreLock: ignoreLocks})

			// The page's last key may have more versions, so the next page starts with it.
			if e.Key != page.Last {
				q.After = e.Key
			}
		}
		_, failures := s.DeleteMany(ctx, requests)
		if err := cmp.Or(failures...); err != nil {
			return err
		}
		if !page.Truncated {
			return s.DeleteBucket(ctx, bucket)
		}
	}
}
