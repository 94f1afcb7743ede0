package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"coffer/app/op"
	"coffer/backup/change"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/s3keys"
)

// Buckets asks the service for the state of its gateway, which must know its buckets.
func Buckets(ctx context.Context, m *machine.Machine) (*daemon.EndpointHealth, error) {
	if m.Settings.S3.Listen == "" {
		return nil, errhint.Do(errors.New("the S3 gateway is off"), "", action.EnableEndpoint)
	}
	status, err := service.NewClient(m.Settings.Control).Status(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing the buckets: %w", err)
	}

	switch health := status.EndpointHealth; {
	case health == nil:
		return nil, errhint.Do(errors.New("the service has not started the S3 gateway"), "", action.EnableEndpoint)
	case health.State != daemon.EndpointWorking && len(health.Buckets) == 0:
		// An empty list would claim that there are none.
		return nil, errhint.Do(fmt.Errorf("the S3 gateway %s", health), "", action.ShowStatus)
	default:
		return health, nil
	}
}

// FindBucket returns the status of one of the [Buckets].
func FindBucket(ctx context.Context, m *machine.Machine, name string) (daemon.BucketStatus, error) {
	health, err := Buckets(ctx, m)
	if err != nil {
		return daemon.BucketStatus{}, err
	}
	i := slices.IndexFunc(health.Buckets, func(b daemon.BucketStatus) bool { return b.Name == name })
	if i < 0 {
		return daemon.BucketStatus{}, errhint.Do(op.Usagef("there is no bucket %q", name), "", action.ListBuckets)
	}
	return health.Buckets[i], nil
}

// RemoveOptions are the flags of "s3 remove".
type RemoveOptions struct {
	KeepKeys      bool // those that are limited to the bucket
	DeleteBackups bool
	IgnoreLocks   bool // also delete what Object Lock protects
	Yes           bool // ask nothing
}

// RemoveBucket deletes a bucket with its objects and the access keys that are limited to it, and ends its backups. It asks about each
// unless o.Yes is set. It deletes no backup, but reports whether the user wants that. Before the user decides, it calls showBackups,
// which says what deleting the backups would lose, and reports whether there are any.
func RemoveBucket(
	ctx context.Context, s *op.Session, m *machine.Machine, name string, o RemoveOptions, showBackups func() (bool, error),
) (deleteBackups bool, err error) {
	bucket, err := FindBucket(ctx, m, name)
	if err != nil {
		return false, err
	}

	var keys []string
	for _, k := range m.Settings.S3.Keys {
		if slices.Equal(k.Buckets, []string{name}) {
			keys = append(keys, k.AccessKey)
		}
	}
	if bucket.ObjectLock && !o.IgnoreLocks {
		if err := confirmIgnoringLocks(ctx, s, name, &o); err != nil {
			return false, err
		}
	}
	if !o.Yes {
		if err := confirmRemoval(ctx, s, bucket, keys, &o, showBackups); err != nil {
			return false, err
		}
	}

	if err := deleteBucket(ctx, s, m, endpoint.RemoveRequest{Bucket: name, IgnoreLocks: o.IgnoreLocks}); err != nil {
		return false, err
	}
	s.Done("The bucket %q and its objects were deleted.", name)
	if o.KeepKeys || len(keys) == 0 {
		return o.DeleteBackups, nil
	}

	if err := s3keys.Remove(m, keys...); err != nil {
		return false, err
	}
	s.Detail("This has revoked %s.", describeKeys(keys))
	return o.DeleteBackups, storeRevocation(ctx, s, m)
}

// describeKeys returns a phrase such as `the access keys "a" and "b"`.
func describeKeys(ids []string) string {
	var quoted []string
	for _, id := range ids {
		quoted = append(quoted, strconv.Quote(id))
	}
	if len(ids) == 1 {
		return "the access key " + quoted[0]
	}
	return "the access keys " + human.And(quoted)
}

// confirmIgnoringLocks asks whether to delete locked versions, which --yes alone does not answer.
func confirmIgnoringLocks(ctx context.Context, s *op.Session, name string, o *RemoveOptions) (err error) {
	if o.Yes || !s.Interactive {
		return errhint.With(op.Usagef("the bucket %q has Object Lock", name), "To delete it in spite of all locks, add --ignore-locks.")
	}
	question := fmt.Sprintf("The bucket %q has Object Lock. Delete even versions under retention or a legal hold?", name)
	o.IgnoreLocks, err = s.ConfirmRisky(ctx, "Delete them", "Cancel", question)
	if err == nil && !o.IgnoreLocks {
		return op.ErrDeclined
	}
	return err
}

// confirmRemoval asks about the objects, the keys and the backups of b, and records the answers in o.
func confirmRemoval(
	ctx context.Context, s *op.Session, b daemon.BucketStatus, keys []string, o *RemoveOptions, showBackups func() (bool, error),
) error {
	if !s.Interactive {
		return errhint.With(op.Usagef("this would delete the bucket %q with all its objects", b.Name), "Run the command in a terminal. "+op.YesFlagHint)
	}

	switch {
	case b.OldVersions.Count > 0:
		s.Note("The bucket has %s and %s.", b.Objects.Describe("object"), b.OldVersions.Describe("old version"))
	case b.Objects.Count > 0:
		s.Note("The bucket has %s.", b.Objects.Describe("object"))
	}
	switch {
	case o.DeleteBackups:
		s.Note("Its backups will be deleted too, so its objects cannot be restored.")
		if _, err := showBackups(); err != nil {
			return err
		}
	case b.BackedUp:
		s.Note("Its backups lack old versions, and what was written after the last one.")
	default:
		s.Note("It is not backed up, so its objects cannot be restored.")
	}
	typed, err := s.AskField(ctx, "", ask.Field{Label: fmt.Sprintf("To delete the bucket and all its objects, type %q", b.Name)})
	if err != nil {
		return err
	}
	if typed != b.Name {
		return errors.New("nothing was changed")
	}

	if len(keys) > 0 && !o.KeepKeys {
		revoke, err := s.Confirm(ctx, "Revoke", "Keep", fmt.Sprintf("Revoke %s? Otherwise, a client can create the bucket again.", describeKeys(keys)))
		if err != nil {
			return err
		}
		o.KeepKeys = !revoke
	}
	if o.DeleteBackups {
		return nil
	}

	// A bucket whose backups are off may still have earlier ones.
	if exist, err := showBackups(); err != nil || !exist {
		return err
	}
	o.DeleteBackups, err = s.ConfirmRisky(ctx, "Delete them", "Keep them", "Delete its backups, too?")
	return err
}

// deleteBucket has the service delete a bucket, and removes it from the settings. Its backups end first, because one that saw the
// deletion would raise an alert, and leave an emptied bucket as the last snapshot.
func deleteBucket(ctx context.Context, s *op.Session, m *machine.Machine, q endpoint.RemoveRequest) error {
	isSource := func(f config.Folder) bool { return f.Bucket == q.Bucket }
	for _, f := range m.Settings.Folders {
		// Removing the source would close the alert, and let the clean snapshots expire.
		if isSource(f) && slices.ContainsFunc(m.Alerts(), func(a change.Alert) bool { return a.Source == f.Name }) {
			return errhint.Do(fmt.Errorf("the bucket %q has an open alert", q.Bucket), "Resolve it first", action.ShowStatus)
		}
	}

	var sources []config.Folder
	err := config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		sources = slices.DeleteFunc(slices.Clone(cfg.Folders), func(f config.Folder) bool { return !isSource(f) })
		cfg.Folders = slices.DeleteFunc(cfg.Folders, isSource)
	})
	if err != nil {
		return err
	}

	s.ShowStatus("Deleting the objects")
	if err = s.ReloadService(ctx, m.Settings); err == nil {
		err = service.NewClient(m.Settings.Control).RemoveBucket(ctx, q)
	}
	if err != nil {
		undo := errors.Join(config.Add(s.ConfigFile, &config.Settings{Folders: sources}), s.ReloadService(context.WithoutCancel(ctx), m.Settings))
		return errors.Join(fmt.Errorf("the bucket %q still exists, but some of its objects may be gone: %w", q.Bucket, err), undo)
	}

	// A later bucket of this name must not inherit the choice against backups.
	err = config.Edit(s.ConfigFile, func(cfg *config.Settings) {
		cfg.S3.NoBackup = slices.DeleteFunc(cfg.S3.NoBackup, func(pattern string) bool { return pattern == q.Bucket })
	})
	if err != nil {
		return err
	}
	return s.ReloadService(ctx, m.Settings)
}
