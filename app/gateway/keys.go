package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"coffer/app/op"
	"coffer/backup/report"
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

func findKey(s3 *config.S3, id string) (config.S3Key, error) {
	i := slices.IndexFunc(s3.Keys, func(k config.S3Key) bool { return k.AccessKey == id })
	if i < 0 {
		return config.S3Key{}, errhint.Do(op.Usagef("there is no access key %q", id), "", action.ListAccessKeys)
	}
	return s3.Keys[i], nil
}

// AddAccessKey creates the access key k with a new secret, and returns it. It turns the gateway on if it is off. If the target cannot
// store the key, there is none afterwards.
func AddAccessKey(ctx context.Context, s *op.Session, m *machine.Machine, k config.S3Key) (*config.S3Key, error) {
	if err := m.Settings.S3.Check(); err != nil {
		return nil, errhint.Do(err, "Correct it", action.EditSettings)
	}
	if err := findEndpointTarget(ctx, s, m); err != nil {
		return nil, err
	}

	k, err := CreateAccessKey(ctx, s, m, k)
	if err != nil {
		return nil, err
	}
	if m.Settings.S3.Listen == "" {
		// The first key turns the gateway on.
		if err := config.SetS3Listen(s.ConfigFile, config.DefaultS3Listen); err != nil {
			return nil, err
		}
	}
	return &k, s.ReloadService(ctx, m.Settings)
}

// CreateAccessKey is like [SaveAccessKey] with a new secret, but also stores the key on the target, or else removes it again.
func CreateAccessKey(ctx context.Context, s *op.Session, m *machine.Machine, k config.S3Key) (config.S3Key, error) {
	k, err := SaveAccessKey(s, m, k, rand.Text()+rand.Text())
	if err != nil {
		return k, err
	}

	result, err := storeKeys(ctx, s, m)
	if err != nil {
		undo := errors.Join(s3keys.Withdraw(m, k.AccessKey), s.ReloadService(context.WithoutCancel(ctx), m.Settings))
		return k, errors.Join(fmt.Errorf("the access key was not created: %w", err), undo)
	}
	if result.Standby {
		s.Tell(ask.Warning, "Another computer's gateway serves the objects, so the key does not work yet.",
			advice.Do("To take over", action.EnableEndpoint))
	}
	return k, nil
}

// storeKeys applies the changes to the access keys in the settings file, and stores them on the target. It prefers to let the
// service do that, because the target may be reachable only in its environment.
func storeKeys(ctx context.Context, s *op.Session, m *machine.Machine) (endpoint.KeysResult, error) {
	if _, err := s3keys.Observe(m); err != nil {
		return endpoint.KeysResult{}, errors.Join(err, s.ReloadService(ctx, m.Settings))
	}
	if err := s.ReloadService(ctx, m.Settings); err != nil {
		return endpoint.KeysResult{}, err
	}

	result, err := service.NewClient(m.Settings.Control).SyncKeys(ctx)
	if errors.Is(err, service.ErrNotRunning) {
		return endpoint.SyncKeys(ctx, m)
	}
	return result, err
}

// storeRevocation is [storeKeys] after keys have been removed, which stays in effect on this machine even if the target is down.
func storeRevocation(ctx context.Context, s *op.Session, m *machine.Machine) error {
	result, err := storeKeys(ctx, s, m)
	if result.Standby {
		s.Warn("Another computer's gateway serves the objects. It keeps its own access keys until this one takes over.")
	}
	if err == nil {
		return nil
	}

	err = fmt.Errorf("the revocation has not reached the target, so a new computer would not know of it: %w", err)
	err = errhint.Advise(err, machine.HintOf(err).Do("The service keeps trying. To see when it has succeeded", action.ShowStatus))
	return s.ReportGaps([]report.Gap{op.GapFromError(report.Failed, err)})
}

// SaveAccessKey writes secret to a file, adds the access key k to the settings file, and returns the key. A key without
// a name gets a random one. m.Settings does not change.
func SaveAccessKey(s *op.Session, m *machine.Machine, k config.S3Key, secret string) (config.S3Key, error) {
	if k.AccessKey == "" {
		k.AccessKey = "COFFER" + rand.Text()[:14]
	}
	k.SecretFile = s3keys.SecretFile(k.AccessKey)

	// Check the name before it becomes part of a file name.
	if err := checkNewKey(m.Settings, k); err != nil {
		return k, err
	}

	if err := machine.SaveSecret(s.ConfigFile, k.SecretFile, secret); err != nil {
		return k, err
	}
	if err := config.Add(s.ConfigFile, &config.Settings{S3: config.S3{Keys: []config.S3Key{k}}}); err != nil {
		return k, errors.Join(err, os.Remove(filepath.Join(filepath.Dir(s.ConfigFile), k.SecretFile)))
	}
	return k, nil
}

// checkNewKey returns an error if k is invalid, or if its name is in use.
func checkNewKey(settings *config.Settings, k config.S3Key) error {
	if _, err := findKey(&settings.S3, k.AccessKey); err == nil {
		return errhint.Do(op.Usagef("access key %q already exists", k.AccessKey), "", action.ListAccessKeys)
	}

	k.SecretFile = s3keys.SecretFile(k.AccessKey)
	next := *settings
	next.S3.Keys = append(slices.Clone(next.S3.Keys), k)
	return checkS3Settings(&next)
}

// RemoveAccessKey revokes an access key, removes it from the settings, and deletes its secret.
func RemoveAccessKey(ctx context.Context, s *op.Session, m *machine.Machine, id string) error {
	if _, err := findKey(&m.Settings.S3, id); err != nil {
		return err
	}
	if err := s3keys.Remove(m, id); err != nil {
		return err
	}
	s.Note("%s was removed.", id)
	return storeRevocation(ctx, s, m)
}

// RestoreAccessKey makes a revoked access key valid again, which the user has put back into the settings.
func RestoreAccessKey(ctx context.Context, s *op.Session, m *machine.Machine, id string) error {
	if _, err := findKey(&m.Settings.S3, id); err != nil {
		return err
	}
	err := s3keys.Restore(m, id)
	if errors.Is(err, s3keys.ErrNotRevoked) {
		return op.Usagef("the access key %q is not revoked", id)
	}
	if err != nil {
		return err
	}

	if _, err := storeKeys(ctx, s, m); err != nil {
		return fmt.Errorf("the access key works again, but the target does not know that yet: %w", err)
	}
	s.Done("The access key %q works again.", id)
	return nil
}
