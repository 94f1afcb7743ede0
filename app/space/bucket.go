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
	showBackups := func() (bool, error) { return showBucketBackups(ctx, s, m, path) }
	deleteBackups, err := gateway.RemoveBucket(ctx, s, m, name, o, showBackups)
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
	if purgeErr := Purge(ctx, s, m, path, PurgeOptions{Yes: o.Yes, confirmed: !o.Yes}); !errors.Is(purgeErr, catalog.ErrNotBackedUp) {
		return errors.Join(err, purgeErr)
	}
	return err
}

// showBucketBackups says what a purge of the bucket at path would delete, and reports whether any target may have backups of it.
func showBucketBackups(ctx context.Context, s *op.Session, m *machine.Machine, path string) (exist bool, err error) {
	s.ShowStatus("Looking through your backups")
	found, gaps := search(ctx, m.Targets(), path)
	if len(found.holders) > 0 {
		d, err := describePurge(ctx, s, found.holders, path, found.where, PurgeOptions{})
		if err != nil {
			return false, err
		}
		s.Say("The bucket is in %s. If you delete its backups:", found.where)
		sayLines(s, d.lines())
	}
	for _, gap := range gaps {
		s.Warn("%s", gap.Text)
	}
	return len(found.holders)+len(gaps) > 0, nil
}
