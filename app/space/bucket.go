package space

import (
	"context"
	"errors"

	"coffer/app/gateway"
	"coffer/app/op"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/machine"
	"coffer/machine/catalog"
)

// RemoveBucket calls [gateway.RemoveBucket], and then purges the bucket's backups if the user wants that.
func RemoveBucket(ctx context.Context, s *op.Session, m *machine.Machine, name string, o gateway.RemoveOptions) error {
	path := config.BucketsDir + "/" + name
	deleteBackups, err := gateway.RemoveBucket(ctx, s, m, name, o)
	if !deleteBackups {
		if err == nil && m.Settings.BacksUpBucket(name) {
			s.Suggest(advice.Do("Its backups are kept. To delete them", action.Purge.For(path)))
		}
		return err
	}

	// The settings no longer have the bucket as a source.
	m, openErr := s.OpenToWrite()
	if openErr != nil {
		return errors.Join(err, openErr)
	}
	if purgeErr := Purge(ctx, s, m, path, PurgeOptions{Yes: true}); !errors.Is(purgeErr, catalog.ErrNotBackedUp) {
		return errors.Join(err, purgeErr)
	}
	return err
}
