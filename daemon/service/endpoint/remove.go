package endpoint

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"coffer/internal/errhint"
	"coffer/proxy/objects"
)

// RemoveRequest asks for a bucket to be deleted with everything in it.
type RemoveRequest struct {
	Bucket      string `json:"bucket"`
	IgnoreLocks bool   `json:"ignore_locks"` // the owner has confirmed that locked versions go too
}

// RemoveBucket deletes a bucket and its objects. It leaves the settings alone.
func (runner *Runner) RemoveBucket(ctx context.Context, q RemoveRequest) error {
	e, err := runner.current()
	if err != nil {
		return err
	}

	err = e.Write(ctx, func(ctx context.Context, s *objects.Store) error { return s.RemoveBucket(ctx, q.Bucket, q.IgnoreLocks) })
	runner.log.Info("removal of a bucket by its owner", zap.String("bucket", q.Bucket), zap.Error(err))
	if errors.Is(err, objects.ErrNotEmpty) {
		return errhint.Reword(err, "a client is still writing to it")
	}
	return e.explain(err)
}
