package keyring

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"coffer/internal/durable"
	"coffer/upstream"
)

// passkeyFolder is in the state folder. It contains a copy of each passkey.
const passkeyFolder = "passkeys"

// maxPasskeys limits the number of files that are read.
const maxPasskeys = 64

// Passkeys are the passkeys of a target. They are stored at the target for other machines, and in the
// state folder, so that they work while the target is offline.
type Passkeys struct {
	Dir     string          // the state folder
	Profile Profile         // passkeys of another target or another key are ignored
	In      upstream.Bucket // the repository that Profile describes
}

// List returns the passkeys of this machine, the oldest first. If this machine has none, List copies
// them from the target.
func (k Passkeys) List(ctx context.Context) ([]Passkey, error) {
	all, err := k.Here()
	if errors.Is(err, fs.ErrNotExist) {
		if err = k.fetch(ctx); err == nil {
			all, err = k.Here()
		}
	}
	return all, err
}

// Here returns the copies on this machine, the oldest first. The error is [fs.ErrNotExist] if they were never copied
// from the target.
func (k Passkeys) Here() ([]Passkey, error) {
	entries, err := os.ReadDir(k.folder())
	if err != nil {
		return nil, fmt.Errorf("reading passkeys: %w", err)
	}
	var all []Passkey
	for _, e := range entries {
		raw, err := readBounded(filepath.Join(k.folder(), e.Name()), maxPasskey)
		if err != nil {
			return nil, fmt.Errorf("reading passkeys: %w", err)
		}
		all = k.add(all, e.Name(), raw)
	}
	slices.SortFunc(all, func(a, b Passkey) int { return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID(), b.ID())) })
	return all, nil
}

func (k Passkeys) folder() string { return filepath.Join(k.Dir, passkeyFolder) }

// add appends a passkey to all, if it belongs to this target. It ignores other files, because
// anyone who can write to the target can put files there.
func (k Passkeys) add(all []Passkey, name string, raw []byte) []Passkey {
	p, err := parsePasskey(raw)
	if err != nil || p.Store != k.Profile.Store || p.KeyID != k.Profile.KeyID || p.ObjectName() != name || len(all) == maxPasskeys {
		return all
	}
	return append(all, p)
}

// fetch copies the passkeys of the target to this machine.
func (k Passkeys) fetch(ctx context.Context) error {
	var all []Passkey
	found, err := names(ctx, k.In, passkeyPrefix, "", maxPasskeys)
	if err != nil {
		return err
	}
	for _, name := range found {
		raw, err := load(ctx, k.In, name, maxPasskey)
		if err != nil {
			return err
		}
		all = k.add(all, name, raw)
	}
	if err := durable.MkdirAll(k.folder(), 0o700); err != nil {
		return fmt.Errorf("saving a passkey: %w", err)
	}
	for _, p := range all {
		if err := k.keep(p); err != nil {
			return err
		}
	}
	return nil
}

func (k Passkeys) keep(p Passkey) error { return save(k.folder(), p.ObjectName(), p.Encode()) }

// Add stores p at the target and on this machine. It fails if the target has this passkey already.
func (k Passkeys) Add(ctx context.Context, p Passkey) error {
	all, err := k.List(ctx) // first, because List copies passkeys from the target only if this machine has none
	if err != nil {
		return err
	}
	if len(all) >= maxPasskeys {
		return fmt.Errorf("there are %d passkeys already", len(all))
	}
	if err := put(ctx, k.In, p.ObjectName(), p.Encode(), upstream.PutOptions{IfAbsent: true}); err != nil {
		return fmt.Errorf("storing a passkey: %w", err)
	}
	return k.keep(p)
}

// Remove deletes the passkey from the target, then from this machine. Copies elsewhere remain.
func (k Passkeys) Remove(ctx context.Context, p Passkey) error {
	if err := k.In.Delete(ctx, p.ObjectName()); err != nil {
		return fmt.Errorf("removing a passkey: %w", err)
	}
	if err := os.Remove(filepath.Join(k.folder(), p.ObjectName())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("removing a passkey: %w", err)
	}
	return durable.SyncDir(k.folder())
}
