// Package keyring creates the backup key, stores it on this machine ([Ring]) and finds the repositories that it
// unlocks ([Open]).
//
// The key is 256 random bits. Its owner can get it back through several unlock methods: a paper key ([Paper]), a
// password held by a vault ([Vault]), a [Passkey], or any two of three sheets given to heirs ([Kit]).
//
// A target holds one repository per key, with a public [Profile] that lists the unlock methods, although the key
// works without it. When the key is replaced, the older keys are stored encrypted in the new repository, so that the
// newest key unlocks all backups ([Ring.Sync], [WithOlderKeys]).
package keyring

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/flock"
	"coffer/internal/human"
	"coffer/internal/jsonkeep"
	"coffer/internal/secret"
	"coffer/seal"
)

// keyFile is the file in the state folder that holds the [State]. Using a single file makes every change atomic.
const keyFile = "backup.key"

// stateVersion is the format version of keyFile. Unknown fields are preserved, and a higher version is rejected.
const stateVersion = 1

// nextLifetime is how long an unused key keeps being offered. After that, someone may have seen it.
const nextLifetime = 24 * time.Hour

// State holds a machine's keys. The caller must not modify its slices.
type State struct {
	Version int `json:"version"`

	Own         paperKeys   `json:"own"`            // the newest key, then older ones; empty only during the setup
	ReadOnly    paperKeys   `json:"read,omitempty"` // keys of other machines, only for reading
	Next        paperKeys   `json:"next,omitempty"` // at most one key, which is not in use yet
	NextCreated time.Time   `json:"made,omitzero"`  // when Next was made
	Replacement Replacement `json:"newer,omitzero"` // not zero if another machine has replaced the newest key
	Profile     Profile     `json:"profile"`        // describes the newest key

	// Recovering means that the keys are those of a recovery that has not finished.
	Recovering bool `json:"recovering,omitempty"`

	// Abandoned holds the keys of abandoned recoveries. They are never used, because an attacker or someone else may know
	// them, but are kept because the paper key or password may since have been lost.
	Abandoned paperKeys `json:"aside,omitempty"`

	unknown jsonkeep.Unknown
}

func (s State) MarshalJSON() ([]byte, error) {
	type known State
	s.Version = stateVersion
	return jsonkeep.Marshal(known(s), s.unknown)
}

func (s *State) UnmarshalJSON(raw []byte) error {
	type known State
	return jsonkeep.Unmarshal(raw, (*known)(s), &s.unknown)
}

// All returns this machine's own keys followed by the read-only ones.
func (s State) All() []seal.Key { return Union(s.Own, s.ReadOnly...) }

// Outdated reports whether a newer key than this machine's is known to exist.
func (s State) Outdated() bool { return !s.Replacement.Since.IsZero() }

// Retiring reports whether this machine's newest key is being retired, either because a replacement has been generated
// here or because another machine has already replaced it.
func (s State) Retiring() bool { return len(s.Next) > 0 || s.Outdated() }

// profileIsValid reports whether the MAC of s.Profile is valid for the newest key. It returns true if s has no key yet.
func (s State) profileIsValid() bool { return len(s.Own) == 0 || s.Profile.MatchesKey(s.Own[0]) }

// cancelRecovery returns the state that results from canceling an unfinished recovery. The recovered keys are no longer
// used, but are preserved in [State.Abandoned].
func (s State) cancelRecovery() State { return State{Abandoned: Union(s.Abandoned, s.Own...)} }

// Ring contains the keys of this machine. Several goroutines and processes may use it at the same time.
type Ring struct {
	file string
	last atomic.Pointer[State] // used while the file cannot be read
}

// At returns the ring in the state folder dir, which may have no key yet.
func At(dir string) *Ring {
	r := &Ring{file: filepath.Join(dir, keyFile)}
	r.last.Store(new(State))
	return r
}

// InMemory returns an immutable ring that is not backed by a file. keys are ordered newest first, and p describes the
// newest.
func InMemory(p Profile, keys ...seal.Key) *Ring {
	r := new(Ring)
	r.last.Store(&State{Own: keys, Profile: p})
	return r
}

// Load returns the ring in the state folder dir. The error is [ErrNotSetUp] if the machine has no key.
func Load(dir string) (*Ring, error) {
	r := At(dir)
	s, err := r.read()
	if err != nil {
		return r, err
	}
	if len(s.Own) == 0 {
		return r, errhint.Reword(ErrNotSetUp, "this computer has no key in "+dir)
	}
	return r, nil
}

// read returns the state in the file. If there is no file, or after an error, it returns the last known state.
func (r *Ring) read() (State, error) {
	if r.file == "" {
		return *r.last.Load(), nil
	}

	s, err := readState(r.file)
	if errors.Is(err, fs.ErrNotExist) {
		return *r.last.Load(), nil
	}
	if err != nil {
		return *r.last.Load(), err
	}

	r.last.Store(&s)
	return s, nil
}

// ErrKeyFileDamaged means that this machine's key file cannot be decoded.
var ErrKeyFileDamaged = errors.New("the key file is damaged")

// readState reads a key file, rejecting one that is corrupt, in a newer format or readable by other users.
func readState(file string) (State, error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return State{}, err
	}
	if info, err := os.Stat(file); err == nil && secret.Exposed(info, 0o077) {
		err := fmt.Errorf("%s: mode %v lets others read the backup key", file, info.Mode().Perm())
		return State{}, errhint.With(err, "chmod 600 "+human.ShellWord(file))
	}

	if jsonkeep.Version(raw, "version") > stateVersion {
		return State{}, errhint.Reword(ErrVersion, file+" was written by a newer coffer")
	}

	// The error of the decoder is not reported, because it may contain a part of a key.
	var s State
	if json.Unmarshal(raw, &s) != nil || !s.profileIsValid() {
		return State{}, errhint.Reword(ErrKeyFileDamaged, file+" is damaged")
	}
	return s, nil
}

// State returns the current state. It reads the file each time, because another process may have changed it. If the
// file cannot be read, State returns the last known state.
func (r *Ring) State() State {
	// Ignore the error: Load reports a bad file, and a running service must keep going.
	s, _ := r.read()
	return s
}

// Key returns the newest key.
func (r *Ring) Key() seal.Key { return r.State().Own[0] }

// Profile returns the profile of the newest key.
func (r *Ring) Profile() Profile { return r.State().Profile }

// change applies fn to the state under a file lock and saves the result unless fn fails.
func (r *Ring) change(fn func(*State) error) error {
	if r.file == "" {
		return errors.New("changing the keys: they are only in memory")
	}

	if err := durable.MkdirAll(filepath.Dir(r.file), 0o700); err != nil {
		return err
	}
	unlock, err := flock.Lock(filepath.Join(filepath.Dir(r.file), "keys.lock"))
	if err != nil {
		return err
	}
	defer unlock()

	s, err := r.read()
	if err != nil {
		return err
	}
	before := encode(s)
	unknown := s.unknown
	if err := fn(&s); err != nil {
		return err
	}

	// Preserve unknown fields even if fn replaced the whole state, since they may contain keys.
	s.unknown = unknown
	changed := encode(s)
	if bytes.Equal(before, changed) {
		return nil
	}
	return durable.WriteFile(r.file, changed, 0o600)
}

// Init stores the backup keys of a machine that is being set up. The keys are ordered newest first, and p describes
// the newest.
//
// Begin fails rather than drop the machine's current key, because backups may depend on it. Keys left by an unfinished
// recovery do not cause this error; they are preserved in [State.Abandoned].
func (r *Ring) Init(p Profile, keys ...seal.Key) error {
	const recovering = false
	return r.initKeys(p, keys, recovering)
}

// StartRecovery is like [Ring.Init], but also sets [State.Recovering], which marks the keys as provisional until
// [Ring.FinishRecovery] is called.
func (r *Ring) StartRecovery(p Profile, keys ...seal.Key) error {
	const recovering = true
	return r.initKeys(p, keys, recovering)
}

// FinishRecovery marks the recovery as finished, so that its keys become the machine's own.
func (r *Ring) FinishRecovery() error {
	return r.change(func(s *State) error {
		s.Recovering = false
		return nil
	})
}

// initKeys implements [Ring.Init] and [Ring.StartRecovery].
func (r *Ring) initKeys(p Profile, keys []seal.Key, recovering bool) error {
	return r.change(func(s *State) error {
		hasOtherKey := len(s.Own) > 0 && !slices.ContainsFunc(keys, s.Own[0].Equal)
		if hasOtherKey && !s.Recovering {
			err := fmt.Errorf("%s contains a different key", r.file)
			return errhint.With(err, "If you do not need that key, rename its folder.")
		}

		if hasOtherKey {
			*s = s.cancelRecovery()
		}
		*s = State{Own: Union(keys, s.Own...), Profile: p, Recovering: recovering, Abandoned: s.Abandoned}
		return nil
	})
}

// FirstKey generates a backup key for a machine that is being set up, and saves it in the state folder dir. If an
// interrupted setup has left a key there, FirstKey reuses that key, because it may already be stored in a vault. Keys
// left by an unfinished recovery are not reused but moved to [State.Abandoned].
func FirstKey(dir string) (seal.Key, error) {
	r := At(dir)
	err := r.change(func(s *State) error {
		if s.Recovering {
			*s = s.cancelRecovery()
		}
		return nil
	})
	if err != nil {
		return seal.Key{}, err
	}

	if own := r.State().Own; len(own) > 0 {
		return own[0], nil
	}
	return r.Next()
}

// Next returns a new, unused key for [Ring.UseNext]. The key is saved and returned again by later calls, because the
// user may already have written it down. It expires after nextLifetime unless it is the machine's first key.
func (r *Ring) Next() (key seal.Key, err error) {
	err = r.change(func(s *State) error {
		// The first key of a machine never expires, because a vault may know it already.
		expired := len(s.Own) > 0 && time.Since(s.NextCreated).Abs() > nextLifetime
		if len(s.Next) == 0 || expired {
			s.Next = paperKeys{seal.NewKey()}
			s.NextCreated = time.Now()
		}
		key = s.Next[0]
		return nil
	})
	return key, err
}

// DropNext deletes the unused key that [Ring.Next] has made.
func (r *Ring) DropNext() error {
	return r.change(func(s *State) error {
		s.Next = nil
		return nil
	})
}

// UseNext makes key, which must come from [Ring.Next], the newest backup key and keeps all others as older keys. The
// new key's profile records this machine's host name and the given unlock methods.
func (r *Ring) UseNext(key seal.Key, host string, methods ...Method) error {
	return r.change(func(s *State) error {
		// A concurrent command may have received the same key from Next and already activated it.
		if s.Own[0].Equal(key) {
			for _, method := range methods {
				s.Profile = s.Profile.With(method).signed(key.Keys(s.Profile.Repository))
			}
			return nil
		}
		if !slices.ContainsFunc(s.Next, key.Equal) {
			return errors.New("another command changed the keys in the meantime, so the new key opens nothing")
		}

		// The new profile must be the newest even if the clock is wrong, because a recovery tries the newest card first.
		created := monotonicTime(time.Now(), s.Profile.Created)
		target := s.Own[0].Keys(s.Profile.Repository).Target()
		profile := NewProfile(key.Repository(target), host, created, methods...)
		*s = State{Own: Union(s.Next, s.All()...), Profile: profile, Abandoned: s.Abandoned}
		return nil
	})
}

// Import adds a backup key supplied by the user to the ring. The slice holds that key followed by its predecessors (see
// [WithOlderKeys]), and p describes it.
//
// The key becomes current only if it is a successor of this machine's current key. Otherwise the keys are used only for
// reading, because an attacker may know them.
func (r *Ring) Import(p Profile, keys []seal.Key) error {
	return r.change(func(s *State) error {
		// Drop the unused key from [Ring.Next]. Once in use, it would open the entered keys, which may be newer.
		s.Next = nil

		replacesOurs := slices.ContainsFunc(keys[1:], s.Own[0].Equal)
		if !replacesOurs {
			s.ReadOnly = Union(s.ReadOnly, keys...)
			return nil
		}

		s.Own = Union(keys, s.Own...)
		s.Profile = p
		s.Replacement = Replacement{}
		return nil
	})
}

// Add adds an unlock method for the newest key, replacing any of the same kind.
func (r *Ring) Add(method Method) error {
	return r.update(r.Key(), func(s *State) { s.Profile = s.Profile.With(method) })
}

// update applies fn to the state, re-signs the profile and saves the result. It does nothing if key is no longer the
// newest, since fn's changes would then apply to the wrong key.
func (r *Ring) update(key seal.Key, fn func(*State)) error {
	return r.change(func(s *State) error {
		if s.Own[0].Equal(key) {
			fn(s)
			s.Profile = s.Profile.signed(key.Keys(s.Profile.Repository))
		}
		return nil
	})
}

// Forget deletes all keys from this machine but keeps the vault's state file.
func (r *Ring) Forget() error { return durable.Remove(r.file) }
