// Package keyring creates the backup key, keeps it on this machine and recovers it. While
// the key is unlocked, the package provides the keys of each target.
//
// The key is 256 random bits. Its owner keeps it on paper ([Paper]), behind a password in a vault ([Vault]), or
// both. A [Passkey] can open it, too. On this machine, the key is in a systemd credential or a file (see [Load]).
//
// A target has one repository for each key. Its public [Profile] says whether there is a paper key or a password, but a
// key needs no profile ([Find]). A new key also opens the older ones ([Link], [Reach]).
//
// This package encrypts only the backup key, for passkeys. Package seal encrypts the backups.
package keyring

import (
	"errors"
	"fmt"
	"sync"

	"coffer/seal"
)

// ErrLocked means that the backup key is not in memory.
var ErrLocked = errors.New("the backups are locked")

// Ring contains the keys of this machine while it is unlocked. It is safe for concurrent use.
type Ring struct {
	dir string // the state folder

	mu      sync.Mutex
	profile Profile    // describes own[0]
	own     []seal.Key // the newest key, then older ones; empty while locked
	read    []seal.Key // only for reading
}

// Profile returns the profile of the newest key.
func (r *Ring) Profile() Profile {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.profile
}

// Reload reads the state folder again, because another process may have replaced the key, or got it back.
func (r *Ring) Reload() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, err := Load(r.dir)
	if err != nil {
		return err
	}
	if len(now.own) > 0 || now.profile.KeyID != r.profile.KeyID {
		r.own, r.read = now.own, now.read
	}
	r.profile = now.profile
	return nil
}

// Unlock keeps the backup key in memory. It returns [seal.ErrKey] if this is not the newest key of this machine, and
// [ErrProfile] if the profile was changed.
func (r *Ring) Unlock(key seal.Key) error {
	now, err := Load(r.dir)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil { // a damaged key file must not keep the backups locked
		now = &Ring{profile: r.profile}
	}
	if _, err := now.profile.find([]seal.Key{key}); err != nil {
		return fmt.Errorf("unlocking store %v: %w", now.profile.Store, err)
	}
	r.profile, r.own, r.read = now.profile, Union([]seal.Key{key}, now.own...), now.read
	return nil
}

// Lock forgets the key. Keys that [Ring.Keys] has returned remain valid.
func (r *Ring) Lock() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.own, r.read = nil, nil
}

// Locked reports whether the key is not in memory.
func (r *Ring) Locked() bool {
	_, err := r.Key()
	return err != nil
}

// Key returns the newest key, or [ErrLocked].
func (r *Ring) Key() (seal.Key, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.own) == 0 {
		return seal.Key{}, ErrLocked
	}
	return r.own[0], nil
}

// Keys returns the keys that verify [Ring.Profile], or [ErrLocked].
func (r *Ring) Keys() (*seal.Keys, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.own) == 0 {
		return nil, ErrLocked
	}
	return r.own[0].Keys(r.profile.Store), nil
}

// All returns the keys of this machine, the newest first, and the keys that are only for reading. Both are empty while
// the ring is locked. The caller must not change them.
func (r *Ring) All() (own, read []seal.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.own, r.read
}

// Learn keeps older keys in memory. keys is a result of [Reach] for the keys of this machine.
func (r *Ring) Learn(keys []seal.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.own) > 0 && r.own[0].Equal(keys[0]) {
		r.own = Union(r.own, keys...)
	}
}
