package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/s3utils"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/sleep"
	"coffer/machine/internal/bucket"
)

// CreateBucket creates a bucket on the S3 gateway if it does not exist. It authenticates with the access key named
// after the bucket, which also proves that the key works.
func (m *Machine) CreateBucket(ctx context.Context, name string) (created bool, err error) {
	endpoint := m.Settings.S3
	isOther := func(key config.S3Key) bool { return key.AccessKey != name }
	endpoint.Keys = slices.DeleteFunc(slices.Clone(endpoint.Keys), isOther)
	return bucket.Create(ctx, endpoint, name)
}

// CheckBucketName returns an error unless name is valid for a new bucket.
func CheckBucketName(name string) error {
	if s3utils.CheckValidBucketNameStrict(name) == nil {
		return nil
	}

	var rule string
	switch {
	case len(name) < 3 || len(name) > 63 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789.-") != "":
		rule = `use 3 to 63 lower-case letters, digits, "-" and "."`
	case strings.Trim(name, ".-") != name:
		rule = "begin and end it with a letter or a digit"
	case strings.Trim(name, "0123456789.") == "" && !strings.Contains(name, ".."):
		rule = "it must not look like an IP address"
	default:
		rule = `a "." needs a letter or a digit on both sides`
	}
	return fmt.Errorf("%q is not a valid bucket name: %s", name, rule)
}

// readBucket backs up f, which is a bucket of the S3 gateway.
func (m *Machine) readBucket(
	ctx context.Context, repo *backup.Repo, f config.Folder, o backup.BackupOptions,
) (*snapshot.Snapshot, report.Report, error) {
	if err := m.checkNotRestoring(f); err != nil {
		return nil, report.Report{}, err
	}
	source, err := bucket.Open(ctx, m.Settings.S3, f.Bucket, &o)
	if err != nil {
		return nil, report.Report{}, err
	}
	defer source.Close()

	done := m.expectExpired(f, &o)
	s, r, err := repo.Backup(ctx, o)
	if err == nil && s != nil && !s.Incomplete {
		done()
		m.recordEmptied(f.Bucket, false)
	}
	if errors.Is(err, report.ErrUnmounted) {
		m.recordEmptied(f.Bucket, true)
		err = errhint.Advise(errhint.Reword(err, f.Path+" is unexpectedly empty"),
			advice.Do("Get its objects back", action.Restore.For(f.Path)).
				Say("If that is intended, set allow_unmounted = true for it."))
	}
	return s, r, err
}

// BeforeRestoreTag marks the snapshots of [Target.BackUpBeforeRestore]. Like any tag, it exempts them from the retention policy.
const BeforeRestoreTag = "before-restore"

// BackUpBeforeRestore saves the bucket f because a restore is about to replace or delete some of its objects. f need not be in
// the settings. It waits for a running backup of f, but never for the maintenance lock, and deletes nothing to make room.
//
// It does not run the commands of f, which might start the application that the user has stopped for the restore.
func (t *Target) BackUpBeforeRestore(
	ctx context.Context, f config.Folder, progress func(report.Progress),
) (*backup.Repo, *snapshot.Snapshot, error) {
	o := BackupOptions{Input: t.Machine.BackupInput(f), Tags: []string{BeforeRestoreTag}, Progress: progress, purpose: beforeRestore}
	s, _, err := t.Backup(ctx, f, o)
	for errors.Is(err, backup.ErrBusy) && sleep.For(ctx, time.Second) {
		s, _, err = t.Backup(ctx, f, o)
	}
	if err != nil {
		return nil, nil, cmp.Or(ctx.Err(), t.Explain(err))
	}
	repo, err := t.Repositories().Active(ctx)
	return repo, s, err
}
