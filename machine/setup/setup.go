// Package setup sets this computer up: with a new key ([Create]), or to continue existing backups ([Recovery]). It also
// turns the folders, disks and addresses that a person names into settings.
package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/upstream"
)

// ErrSetUp means that this computer has settings already.
var ErrSetUp = errors.New("this machine is set up already")

// Create sets this computer up with a new key. It creates the targets of the settings. It writes the settings file
// last, so a computer with this file is set up completely.
func Create(ctx context.Context, file string, settings *config.User, key seal.Key, ways ...keyring.Method) (*machine.Machine, error) {
	m, err := establish(file, settings, []seal.Key{key}, func(t *machine.Target) (keyring.Profile, error) {
		id, err := t.Create(ctx, key)
		return keyring.NewProfile(key.Repository(id), t.Machine.Settings.Host, time.Now(), ways...), err
	})
	if err != nil {
		return nil, err
	}
	for _, t := range m.Targets() {
		if err := t.SyncKey(ctx); err != nil {
			return nil, err
		}
	}
	return m, config.WriteUser(file, settings)
}

// establish prepares everything except the settings file. keys begins with the newest key. establish calls open for
// each target. open prepares the target, and returns its profile. The machine keeps the profile of the first target.
func establish(file string, settings *config.User, keys []seal.Key, open func(*machine.Target) (keyring.Profile, error)) (*machine.Machine, error) {
	if _, err := os.Lstat(file); err == nil {
		return nil, fmt.Errorf("%w: %s", ErrSetUp, file)
	}
	whole, err := settings.Completed(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	switch p, err := keyring.ReadProfile(whole.StateDir); {
	case errors.Is(err, keyring.ErrNoStore):
	case err != nil: // for example, the folder belongs to root, who has interrupted a recovery
		return nil, err
	case !slices.ContainsFunc(keys, p.Describes): // an interrupted setup would have left the same key
		return nil, upstream.WithHint(fmt.Errorf("%s contains another key", whole.StateDir), "If you do not need that key, rename the folder.")
	}
	m, err := machine.New(file, whole, new(keyring.Ring), machine.Options{})
	if err != nil {
		return nil, err
	}
	for i, t := range m.Targets() {
		p, err := open(t)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", t.Name, err)
		}
		if i > 0 {
			continue
		}
		if err := keyring.Save(whole.StateDir, p, keys...); err != nil {
			return nil, err
		}
		if m.Ring, err = keyring.Load(whole.StateDir); err != nil {
			return nil, err
		}
	}
	return m, nil
}
