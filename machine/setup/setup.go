// Package setup initializes this machine with a new key ([Create]), whereas machine/recovery continues existing backups.
// For both, it converts the folders, disks and addresses that a user enters into configuration, and looks at targets that
// are not configured yet.
package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
)

// ErrSetUp is returned when this machine already has a configuration file.
var ErrSetUp = errors.New("this computer is already set up")

// Create sets this machine up with a new key and initializes the configured targets. The configuration file is
// written last, so its presence means that setup completed.
func Create(
	ctx context.Context, file string, settings *config.Settings, key seal.Key, methods ...keyring.Method,
) (*machine.Machine, error) {
	resolved, err := settings.Completed(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	m, err := NewMachine(file, resolved)
	if err != nil {
		return nil, err
	}
	for _, t := range m.Targets() {
		if _, err := t.Create(ctx, key); err != nil {
			return nil, fmt.Errorf("%s: %w", t.Name, err)
		}
	}

	p := keyring.NewProfile(key.Repository(m.Targets()[0].State().ID), m.Settings.Host, time.Now(), methods...)
	if err := m.Ring.Init(p, key); err != nil {
		return nil, err
	}
	for _, t := range m.Targets() {
		if err := t.BackupKeys().Sync(ctx); err != nil {
			return nil, err
		}
	}
	return m, config.Write(file, settings)
}

// FirstKey returns the key to pass to [Create]; see [keyring.FirstKey]. It first deletes any machine ID that an
// unfinished recovery left in stateDir, so that the new setup does not continue the old machine's backups.
func FirstKey(stateDir string) (seal.Key, error) {
	if keyring.At(stateDir).State().Recovering {
		if err := snapshot.ForgetMachine(stateDir); err != nil {
			return seal.Key{}, err
		}
	}
	return keyring.FirstKey(stateDir)
}

// TryTarget checks that [Create] can use the target t, without creating a folder on a disk. The settings in t must
// have passed through [config.Settings.Completed]. It returns [machine.ErrForeignBackups] if t holds backups that key does
// not open.
func TryTarget(ctx context.Context, t config.Target, key seal.Key) error {
	if t.URL == "" && !machine.HasBackups(t.Dir()) {
		return tryFolder(t.Dir())
	}

	// Test that the server accepts a write. A bucket with an access key needs no test, because the test of that key has
	// written there already.
	if t.URL != "" && t.AccessKeyFile == "" {
		if _, err := machine.TryAccessKeys(ctx, t, "", ""); err != nil {
			return err
		}
	}

	_, err := ReadPublic(ctx, t, key)
	switch {
	case errors.Is(err, seal.ErrKey):
		return machine.ErrForeignBackups
	case errors.Is(err, keyring.ErrNotSetUp):
		return nil
	}
	return err
}

// tryFolder returns an error if this user can neither write to dir nor create it.
func tryFolder(dir string) error {
	if !disk.Exists(dir) {
		dir = filepath.Dir(dir)
	}
	if err := checkWritable(dir); err != nil {
		return fmt.Errorf("coffer cannot write to %s: %w", dir, err)
	}
	return nil
}

// NewMachine returns a Machine that is still being set up and may have no key yet. Its settings must have passed through
// [config.Settings.Completed]. It returns [ErrSetUp] if the settings file already exists.
func NewMachine(file string, resolved *config.Settings) (*machine.Machine, error) {
	if _, err := os.Lstat(file); err == nil {
		return nil, fmt.Errorf("%w: %s", ErrSetUp, file)
	}
	return machine.New(file, resolved, keyring.At(resolved.StateDir), machine.Options{})
}
