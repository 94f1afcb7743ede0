package endpoint

import (
	"context"

	"coffer/internal/errhint"
	"coffer/proxy/objects"
)

// BucketOptions are the settings of a bucket that only its owner can change.
type BucketOptions = objects.BucketOptions

// OptionsChange replaces the options of a bucket, provided that they are still Old.
type OptionsChange struct {
	Bucket string                `json:"bucket"`
	Old    objects.BucketOptions `json:"old"`
	New    objects.BucketOptions `json:"new"`
}

// Options returns the options of a bucket.
func (runner *Runner) Options(ctx context.Context, bucket string) (options objects.BucketOptions, err error) {
	e, err := runner.current()
	if err != nil {
		return options, err
	}
	if err := e.Ready(ctx); err != nil {
		return options, e.explain(err)
	}

	err = e.WithStore(ctx, func(_ context.Context, s *objects.Store) error {
		b, err := s.Bucket(bucket)
		if err == nil {
			options = b.Options
		}
		return err
	})
	return options, err
}

// ChangeOptions stores the new options of a bucket on the target.
func (runner *Runner) ChangeOptions(ctx context.Context, q OptionsChange) error {
	e, err := runner.current()
	if err != nil {
		return err
	}
	return e.explain(e.Write(ctx, func(ctx context.Context, s *objects.Store) error {
		return s.SetBucketOptions(ctx, q.Bucket, q.Old, q.New)
	}))
}

// explain rewords an error of the store, which may be nil, for the user; see [explainFailure].
func (i *instance) explain(err error) error {
	if err == nil {
		return nil
	}
	reason, _ := explainFailure(i.target, err)
	return errhint.Reword(err, reason)
}
