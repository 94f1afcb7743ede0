package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"coffer/app/op"
	"coffer/app/sources"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/machine/s3keys"
)

// BackupChoice says whether a bucket is backed up.
type BackupChoice int

// The choices for a bucket's backup.
const (
	BackupIfNew          BackupChoice = iota // BackupUnlessDeclined if the bucket or its access key is new, and otherwise as it is
	BackupUnlessDeclined                     // on, unless the user has chosen otherwise before
	BackupOn
	BackupOff
)

// AddBucket creates a bucket, its access key and its backup configuration, skipping whatever already exists so that
// it can be rerun after an interruption. It returns the machine with the new configuration.
//
// If another access key has the name of an existing bucket, or the user has removed the bucket's own, it only applies an explicit
// choice; see [HasOwnKey].
func AddBucket(ctx context.Context, s *op.Session, m *machine.Machine, name string, backup BackupChoice) (*machine.Machine, error) {
	_, err := hasBucketKey(&m.Settings.S3, name)
	if err != nil && backup != BackupIfNew {
		return chooseWithoutKey(ctx, s, m, name, backup, err)
	}
	if err != nil {
		return nil, err
	}

	// Only the service can create a bucket, so change nothing unless it runs.
	if _, err := service.NewClient(m.Settings.Control).Status(ctx); err != nil {
		return nil, fmt.Errorf("creating the bucket %q: %w", name, err)
	}

	const listen, takeOver = "", false
	if err := Prepare(ctx, s, m, listen, takeOver); err != nil {
		return nil, err
	}

	// The target may have had the key, or its revocation.
	hasKey, err := hasBucketKey(&m.Settings.S3, name)
	if err != nil {
		return nil, err
	}
	if !hasKey {
		switch err := checkNotRemoved(ctx, s, m, name); {
		case errors.Is(err, errKeyRemoved) && backup != BackupIfNew:
			return chooseWithoutKey(ctx, s, m, name, backup, err)
		case errors.Is(err, errKeyRemoved):
			s.Tell(ask.Info, "Its own access key has been removed.", advice.Do("To create another one", action.AddBucketKey.For(name)))
			return s.OpenToWrite()
		case err != nil:
			return nil, err
		}
		if _, err := CreateAccessKey(ctx, s, m, bucketKey(name)); err != nil {
			return nil, err
		}
		backup = cmp.Or(backup, BackupUnlessDeclined)
	}

	// Read the settings again, because they now contain the gateway and the key.
	if m, err = s.OpenToWrite(); err != nil {
		return nil, err
	}
	if err := Verify(ctx, s, m); err != nil {
		return nil, err
	}

	if _, err := CreateBucket(ctx, s, m, name, backup); err != nil {
		return nil, err
	}
	return s.OpenToWrite()
}

var errKeyRemoved = errors.New("the access key of the bucket has been removed")

// checkNotRemoved returns errKeyRemoved if the bucket exists, and the user has removed the access key of the same name.
func checkNotRemoved(ctx context.Context, s *op.Session, m *machine.Machine, name string) error {
	state, err := s3keys.Observe(m)
	if err != nil || !state.Keys.WasRemoved(name) {
		return err
	}

	// The gateway knows its buckets only once it works.
	if err := Verify(ctx, s, m); err != nil {
		return err
	}
	if exists, err := bucketExists(ctx, m, name); err != nil || !exists {
		return err
	}
	return errKeyRemoved
}

// chooseWithoutKey applies the choice for a bucket that cannot get an access key of its own because of keyErr. It returns
// that error unless the bucket exists.
func chooseWithoutKey(
	ctx context.Context, s *op.Session, m *machine.Machine, name string, backup BackupChoice, keyErr error,
) (*machine.Machine, error) {
	if exists, err := bucketExists(ctx, m, name); err != nil || !exists {
		return nil, keyErr
	}
	if err := SetBackup(ctx, s, m, name, backup != BackupOff); err != nil {
		return nil, err
	}
	return s.OpenToWrite()
}

// bucketExists asks the service whether its gateway has the named bucket.
func bucketExists(ctx context.Context, m *machine.Machine, name string) (bool, error) {
	status, err := service.NewClient(m.Settings.Control).Status(ctx)
	if err != nil || status.EndpointHealth == nil {
		return false, err
	}
	return slices.ContainsFunc(status.EndpointHealth.Buckets, func(b daemon.BucketStatus) bool { return b.Name == name }), nil
}

// CreateBucket creates a bucket unless it exists, applies the choice of its backup, and reports whether it is backed up now.
// It uses the access key of the same name, which proves that the key works.
func CreateBucket(ctx context.Context, s *op.Session, m *machine.Machine, name string, backup BackupChoice) (bool, error) {
	// After a takeover, the choice of the previous computer must be in the settings before this one changes it.
	if err := sources.StoreBucketChoice(ctx, s, m, name); err != nil {
		return false, err
	}
	m, err := s.OpenToWrite()
	if err != nil {
		return false, err
	}

	// The service starts the backups of a new bucket unless they have been declined before.
	if backup == BackupOff {
		if err := SetBackup(ctx, s, m, name, false); err != nil {
			return false, err
		}
	}

	created, err := m.CreateBucket(ctx, name)
	if err != nil {
		return false, err
	}
	if created {
		backup = cmp.Or(backup, BackupUnlessDeclined)
	}

	// The service may have changed the settings.
	if m, err = s.OpenToWrite(); err != nil {
		return false, err
	}
	if backup == BackupOn || (backup == BackupUnlessDeclined && !m.Settings.DeclinesBucket(name)) {
		return true, SetBackup(ctx, s, m, name, true)
	}
	return m.Settings.BacksUpBucket(name), sources.StoreBucketChoice(ctx, s, m, name)
}

// SetBackup records whether a bucket is backed up. The existing backups are kept in either case.
func SetBackup(ctx context.Context, s *op.Session, m *machine.Machine, name string, on bool) error {
	if err := endpoint.BeginBackupChoice(m.Settings, name); err != nil {
		return err
	}
	backedUp := m.Settings.BacksUpBucket(name)
	if m.Settings.HasBucketChoice(name) && on == backedUp {
		return sources.StoreBucketChoice(ctx, s, m, name)
	}
	if backedUp {
		var err error
		for _, f := range m.Settings.Folders {
			if f.Bucket == name {
				err = errors.Join(err, sources.Remove(ctx, s, m, f.Path))
			}
		}
		return err
	}

	if err := config.Edit(s.ConfigFile, func(cfg *config.Settings) { cfg.SetBucketBackup(name, on) }); err != nil {
		return err
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return err
	}
	return sources.StoreBucketChoice(ctx, s, m, name)
}

// bucketKey returns the access key that belongs to a bucket.
func bucketKey(name string) config.S3Key {
	return config.S3Key{AccessKey: name, Buckets: []string{name}}
}

// KeysOf returns the access keys that may use a bucket. The best one for an application comes first, which is one that
// can write to this bucket and no other. One that may bypass governance comes last, because it would defeat the locks.
func KeysOf(s3 *config.S3, bucket string) []config.S3Key {
	rank := func(k config.S3Key) int {
		switch {
		case k.Rights == "bypass":
			return 3
		case !slices.Equal(k.Buckets, []string{bucket}):
			return 2
		case k.Rights == "read":
			return 1
		}
		return 0
	}

	keys := slices.DeleteFunc(slices.Clone(s3.Keys), func(k config.S3Key) bool { return !endpoint.MayUse(k, bucket) })
	slices.SortStableFunc(keys, func(a, b config.S3Key) int { return cmp.Compare(rank(a), rank(b)) })
	return keys
}

// HasOwnKey reports whether a bucket has the access key that [AddBucket] creates for it.
func HasOwnKey(s3 *config.S3, bucket string) bool {
	hasKey, err := hasBucketKey(s3, bucket)
	return hasKey && err == nil
}

// hasBucketKey reports whether the bucket has an access key of the same name. Such a key must grant write access to
// this bucket only. Different permissions or an invalid name are an error.
func hasBucketKey(s3 *config.S3, name string) (bool, error) {
	if err := machine.CheckBucketName(name); err != nil {
		return false, op.UsageError{Err: err}
	}

	k, notFoundErr := findKey(s3, name)
	if notFoundErr != nil {
		return false, nil
	}
	if k.Rights == "read" || !slices.Equal(k.Buckets, []string{name}) {
		err := op.Usagef("access key %q already exists with different permissions", name)
		return false, errhint.Advise(err, advice.Say("For a new bucket, choose another name.").
			Do("To back up an existing bucket", action.BackUpBucket.For(name)))
	}
	return true, nil
}

// EnableInContainer enables the S3 gateway for other containers, and sets the secret of the bucket's
// access key. It returns the machine with the new configuration.
func EnableInContainer(s *op.Session, m *machine.Machine, bucket, secret string) (*machine.Machine, error) {
	hasKey, err := hasBucketKey(&m.Settings.S3, bucket)
	if err != nil {
		return nil, err
	}

	// Other containers arrive through the network interface of this one, so they look like other machines. The
	// container's network and its published ports decide who can connect.
	if m.Settings.S3.Listen == "" {
		err := config.Edit(s.ConfigFile, func(cfg *config.Settings) {
			cfg.S3.Listen = net.JoinHostPort("0.0.0.0", portOf(config.DefaultS3Listen))
			cfg.S3.Target = m.Settings.S3.Target
			cfg.S3.AllowPlain = true
		})
		if err != nil {
			return nil, err
		}
	}

	// The old secret is revoked only if it has been recorded.
	if _, err := s3keys.Observe(m); err != nil {
		return nil, err
	}
	if hasKey {
		err = machine.SaveSecret(s.ConfigFile, s3keys.SecretFile(bucket), secret)
	} else {
		_, err = SaveAccessKey(s, m, bucketKey(bucket), secret)
	}
	if err != nil {
		return nil, err
	}
	return s.OpenToWrite()
}
