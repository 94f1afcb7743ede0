// Package setup sets this computer up: with a new key ([Create]), or to continue existing backups ([Recovery]). It also
// turns the folders, disks and addresses that a person names into settings.
package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
)

// ErrSetUp means that this computer has settings already.
var ErrSetUp = errors.New("this machine is set up already")

// Create sets this computer up with a new key. It creates the targets of the settings. It writes the settings file
// last, so a computer with this file is set up completely.
func Create(ctx context.Context, file string, settings *config.User, key seal.Key, ways ...keyring.Method) (*machine.Machine, error) {
	m, err := prepare(file, settings)
	if err != nil {
		return nil, err
	}
	for _, t := range m.Targets() {
		if _, err := t.Create(ctx, key); err != nil {
			return nil, fmt.Errorf("%s: %w", t.Name, err)
		}
	}
	p := keyring.NewProfile(key.Repository(m.Targets()[0].State().ID), m.Settings.Host, time.Now(), ways...)
	if err := m.Ring.Begin(p, key); err != nil {
		return nil, err
	}
	for _, t := range m.Targets() {
		if err := t.SyncKey(ctx); err != nil {
			return nil, err
		}
	}
	return m, config.WriteUser(file, settings)
}

// prepare opens a machine that has no settings file, and may have no key yet.
func prepare(file string, settings *config.User) (*machine.Machine, error) {
	if _, err := os.Lstat(file); err == nil {
		return nil, fmt.Errorf("%w: %s", ErrSetUp, file)
	}
	whole, err := settings.Completed(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	return machine.New(file, whole, keyring.At(whole.StateDir), machine.Options{})
}
