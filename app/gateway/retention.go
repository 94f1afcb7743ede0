package gateway

import (
	"context"
	"slices"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/snapshot"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
)

// The retention policy of a bucket's backups is in the settings, like a folder's. The bucket's options also have the last
// one that a command has set, so that it applies again if the backups are turned off and on.

// AddBucketWithRetention is [AddBucket], and also sets the retention policy of the bucket's backups to retention, in the form
// of [config.ParseKeep]. If that is empty, a bucket whose backups start now gets the policy that is stored with it.
//
// A policy that keeps less applies at once only if the bucket has no backups yet. Otherwise, it needs a confirmation.
func AddBucketWithRetention(
	ctx context.Context, s *op.Session, m *machine.Machine, name string, backup BackupChoice, retention string,
) (*machine.Machine, error) {
	if retention != "" {
		if _, err := config.ParseKeep(retention); err != nil {
			return nil, op.UsageError{Err: err}
		}
	}
	starts := !m.Settings.BacksUpBucket(name)
	hasHistory := !starts || mayHaveSnapshots(ctx, m, config.BucketsDir+"/"+name)

	m, err := AddBucket(ctx, s, m, name, backup)
	switch {
	case err != nil:
		return nil, err
	case retention != "" && !m.Settings.BacksUpBucket(name):
		err := op.Usagef("the bucket %q is not backed up, so it has no retention policy", name)
		return nil, errhint.Do(err, "First turn on its backup", action.BackUpBucket.For(name))
	case retention != "":
		err = ChangeOptions(ctx, m, name, func(o *endpoint.BucketOptions) { o.Retention = retention })
	case starts && m.Settings.BacksUpBucket(name):
		var options endpoint.BucketOptions
		options, err = Options(ctx, m, name)
		retention = options.Retention
	}
	if err != nil || retention == "" {
		return m, err
	}

	if m, err = setRetention(ctx, s, m, name, retention); err != nil || hasHistory {
		return m, err
	}
	return m, confirmRetention(ctx, m, config.BucketsDir+"/"+name)
}

// mayHaveSnapshots reports whether this machine knows of a snapshot of the source at path, or cannot tell.
func mayHaveSnapshots(ctx context.Context, m *machine.Machine, path string) bool {
	for _, t := range m.Targets() {
		if len(t.Repositories().ListedIDs()) == 0 {
			continue
		}
		repos, err := t.Repositories().Cached()
		if err != nil {
			return true
		}

		// Without any snapshot although some are listed, the cache has been cleared.
		var known []*snapshot.Snapshot
		for _, repo := range repos {
			known = append(known, repo.CachedSnapshots(ctx)...)
		}
		if len(known) == 0 || slices.ContainsFunc(known, func(s *snapshot.Snapshot) bool { return s.Path == path }) {
			return true
		}
	}
	return false
}

// setRetention writes the policy of a bucket's backups to the settings, and returns the machine with those.
func setRetention(ctx context.Context, s *op.Session, m *machine.Machine, name, retention string) (*machine.Machine, error) {
	keep, err := config.ParseKeep(retention)
	if err != nil {
		return nil, err
	}
	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		for i, f := range cfg.Folders {
			if f.Bucket == name {
				cfg.Folders[i].Keep = keep
			}
		}
	})
	if err != nil {
		return nil, err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return nil, err
	}
	if err := sources.StoreBucketChoice(ctx, s, m, name); err != nil {
		return nil, err
	}
	return s.OpenToWrite()
}

// confirmRetention puts the policy of one source into force.
func confirmRetention(ctx context.Context, m *machine.Machine, source string) error {
	t, err := m.EndpointTarget()
	if err != nil {
		return err
	}
	repos, err := t.Repositories().Writable(ctx)
	if err != nil {
		return t.Explain(err)
	}
	inForce, err := m.Retention(ctx, repos[0])
	if err != nil {
		return err
	}

	own := slices.DeleteFunc(m.Settings.Reductions(inForce), func(r config.Reduction) bool { return r.Source != source })
	if len(own) == 0 {
		return nil
	}
	return m.ConfirmReductions(own...)
}
