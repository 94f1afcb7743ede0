package app

import (
	"context"
	"fmt"
	"slices"

	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
)

// AddBucket creates a bucket, its access key and its backup configuration, skipping whatever already exists so that
// it can be rerun after an interruption. It returns the machine with the new configuration.
func (a *App) AddBucket(ctx context.Context, m *machine.Machine, name string) (*machine.Machine, error) {
	hasKey, err := hasBucketKey(&m.Settings.S3, name)
	if err != nil {
		return nil, err
	}

	// Only the service can create a bucket, so change nothing unless it runs.
	if _, err := service.NewClient(m.Settings.Control).Status(ctx); err != nil {
		return nil, fmt.Errorf("creating the bucket %q: %w", name, err)
	}

	const listen, takeOver = "", false
	if err := a.PrepareEndpoint(ctx, m, listen, takeOver); err != nil {
		return nil, err
	}
	if !hasKey {
		if _, err := a.SaveAccessKey(m, bucketKey(name), NewSecret()); err != nil {
			return nil, err
		}
	}

	// Read the settings again, because they now contain the endpoint and the key.
	if m, err = a.OpenToWrite(); err != nil {
		return nil, err
	}
	if err := a.TestEndpoint(ctx, m); err != nil {
		return nil, err
	}

	// Create the bucket with the client's own key, which proves that the printed settings work.
	if err := m.CreateBucket(ctx, name); err != nil {
		return nil, err
	}

	if !m.Settings.BacksUpBucket(name) {
		if err := config.Add(a.ConfigFile, &config.Settings{Folders: []config.Folder{{Bucket: name}}}); err != nil {
			return nil, err
		}
	}
	return m, a.ReloadService(ctx, m.Settings)
}

// bucketKey returns the access key that belongs to a bucket.
func bucketKey(name string) config.S3Key {
	return config.S3Key{AccessKey: name, Buckets: []string{name}}
}

// hasBucketKey reports whether the bucket has an access key of the same name. Such a key must grant write access to
// this bucket only. Different permissions or an invalid name are an error.
func hasBucketKey(s3 *config.S3, name string) (bool, error) {
	if err := machine.CheckBucketName(name); err != nil {
		return false, UsageError{err}
	}

	k, notFoundErr := findKey(s3, name)
	if notFoundErr != nil {
		return false, nil
	}
	if k.Rights == "read" || !slices.Equal(k.Buckets, []string{name}) {
		err := Usagef("access key %q already exists with different permissions", name)
		return false, errhint.With(err, fmt.Sprintf("For a new bucket, choose another name.\n"+
			"To back up an existing bucket, add these lines with %s:\n[[folder]]\nbucket = %q", action.EditSettings, name))
	}
	return true, nil
}
