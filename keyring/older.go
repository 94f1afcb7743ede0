package keyring

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"coffer/seal"
	"coffer/upstream"
)

// Folders that link a repository to those of other keys. Each object in them is named after the other repository's
// ID.
const (
	olderFolder = "older/" // an object contains the age of an older key in one byte, and then this key
	newerFolder = "newer/" // an object contains a [Replacement]
)

// maxKeys limits the number of keys on a machine, because an attacker with an old key can add older ones.
const maxKeys = 200

// Replacement tells machines with an old key that the key was replaced. Anyone with the old key can write it.
type Replacement struct {
	Host  string    `json:"host"`
	Since time.Time `json:"since"`
}

// Sync synchronizes the key ring with target b, and returns the newest key's merged profile (its public metadata).
//
// It uploads the profile and encrypted copies of the older keys, and marks those keys as replaced. Files that are up to
// date are skipped. It then imports what other machines have written: older keys, unlock methods and any notice of a
// [Replacement] key.
func (r *Ring) Sync(ctx context.Context, b upstream.Backend, target seal.ID) (Profile, error) {
	state := r.State()
	newest := state.Own[0].Repository(target)

	// These reads do not depend on the writes below, which add only what this machine knows.
	var older []seal.Key
	var newer Replacement
	var olderErr, newerErr error
	var reading sync.WaitGroup
	reading.Go(func() { older, olderErr = olderKeys(ctx, b, newest) })
	reading.Go(func() { newer, newerErr = FindReplacement(ctx, b, newest) })
	profile, err := SyncProfile(ctx, b, newest, state.Profile)
	reading.Wait()
	if err != nil {
		return profile, err
	}

	for age, key := range state.Own[1:] {
		if err := storeOlder(ctx, b, newest, key, age); err != nil {
			return profile, err
		}
		if err := markReplaced(ctx, b, key.Repository(target), profile); err != nil {
			return profile, err
		}
	}

	// Keep what other machines have written, even if only a part of it can be read.
	updateErr := r.update(state.Own[0], func(s *State) {
		s.Own = Union(s.Own, older...)
		s.Profile = s.Profile.Merge(profile)
		if newer.Since.After(s.Replacement.Since) {
			s.Replacement = newer
		}
	})
	return profile, errors.Join(olderErr, newerErr, updateErr)
}

// storeOlder encrypts an older backup key and stores it in the newest key's repository, so that the newest key also
// unlocks the older backups. age is the key's position among the older keys, starting at 0 for the most recently
// replaced.
func storeOlder(ctx context.Context, b upstream.Backend, newest *seal.Keys, older seal.Key, age int) error {
	name := olderFolder + older.Repository(newest.Target()).RepositoryID().String()
	raw := older.Bytes()
	return ensureSealed(ctx, b, newest, name, append([]byte{byte(age)}, raw[:]...))
}

// markReplaced tells other machines that a backup key has been replaced, by writing a marker to the old key's
// repository. The profile describes the new key.
//
// It also revokes the heirs' recovery sheets for the old key, once the owner has issued or canceled sheets for the new
// key.
func markReplaced(ctx context.Context, b upstream.Backend, old *seal.Keys, newest Profile) error {
	// Only a repository that exists at this target gets the mark.
	objects, err := listNames(ctx, b, Folder(old.RepositoryID()), "", 1)
	if err != nil {
		return err
	}
	if len(objects) > 0 {
		mark := encode(Replacement{Host: newest.Host, Since: newest.Created})
		if err := ensureSealed(ctx, b, old, newerFolder+newest.Repository.String(), mark); err != nil {
			return err
		}
	}

	// New sheets unlock older backups through the newest key, so the old sheets are revoked as soon as the owner
	// creates new ones or removes them.
	if newest.Has(MethodHeirs) {
		return removeKit(ctx, b, old)
	}
	return nil
}

// ensureSealed encrypts plain with keys and stores it as the named object in the corresponding repository. It leaves
// an existing object alone if that object decrypts correctly or has a newer format.
func ensureSealed(ctx context.Context, b upstream.Backend, keys *seal.Keys, name string, plain []byte) error {
	repo := Repository(b, keys.RepositoryID())
	raw, err := load(ctx, repo, name, maxObject)
	if err != nil {
		return err
	}
	if _, err := keys.Open(name, raw); err == nil || errors.Is(err, seal.ErrVersion) {
		return nil
	}
	return put(ctx, repo, name, keys.Seal(name, plain), upstream.PutOptions{Reserve: true})
}

// readSealed decrypts the objects in the folder dir of the repository that keys identifies. It returns their distinct
// contents, sorted bytewise, and skips objects that cannot be decrypted.
func readSealed(ctx context.Context, b upstream.Backend, keys *seal.Keys, dir string) ([]string, error) {
	repo := Repository(b, keys.RepositoryID())
	all, err := listNames(ctx, repo, dir, "", math.MaxInt)
	if err != nil {
		return nil, err
	}

	found := make(map[string]bool)
	for _, name := range all {
		for _, ctx := range []context.Context{ctx, upstream.WithRepair(ctx)} {
			raw, err := load(ctx, repo, name, maxObject)
			if err != nil {
				return nil, err
			}
			if plain, err := keys.Open(name, raw); err == nil {
				found[string(plain)] = true
				break
			}
		}
	}
	return slices.Sorted(maps.Keys(found)), nil
}

// WithOlderKeys returns the given backup keys followed by all older keys that can be recovered with them from target b. Each
// key's repository stores its predecessors in encrypted form, and these links are followed transitively. On error,
// it returns the keys found so far.
func WithOlderKeys(ctx context.Context, b upstream.Backend, target seal.ID, keys ...seal.Key) ([]seal.Key, error) {
	// keys grows during the loop, because an older key may unlock still older ones.
	for i := 0; i < len(keys); i++ {
		older, err := olderKeys(ctx, b, keys[i].Repository(target))
		if err != nil {
			return keys, err
		}
		keys = Union(keys, older...)
	}
	return keys, nil
}

// CheckOlderKeys returns an error if some older backups on the target cannot be opened with the given keys. It finds
// these backups by following each repository's links to its predecessors. Call it on the result of [WithOlderKeys], which
// silently skips stored keys that it cannot decrypt.
func CheckOlderKeys(ctx context.Context, b upstream.Backend, target seal.ID, keys []seal.Key) error {
	var reached []seal.ID
	for _, key := range keys {
		reached = append(reached, key.Repository(target).RepositoryID())
	}

	for _, id := range reached {
		links, err := listNames(ctx, Repository(b, id), olderFolder, "", math.MaxInt)
		if err != nil {
			return err
		}
		for _, name := range links {
			older, err := seal.ParseID(strings.TrimPrefix(name, olderFolder))
			if err != nil || slices.Contains(reached, older) {
				continue
			}

			exists, err := HasRepository(ctx, b, older)
			if err != nil {
				return err
			}
			if exists {
				return fmt.Errorf("%s%s cannot be decrypted, so backups with an older key need their own paper key",
					Folder(id), name)
			}
		}
	}
	return nil
}

// olderKeys returns the previous backup keys saved in a repository by [storeOlder], newest first. The keys argument
// selects the repository. Damaged objects are skipped.
func olderKeys(ctx context.Context, b upstream.Backend, keys *seal.Keys) ([]seal.Key, error) {
	// Each object starts with its key's age, so bytewise order puts the newest first.
	all, err := readSealed(ctx, b, keys, olderFolder)
	if err != nil {
		return nil, err
	}

	var older []seal.Key
	for _, plain := range all {
		if plain == "" {
			continue
		}
		if key, err := seal.KeyFromBytes([]byte(plain[1:])); err == nil {
			older = append(older, key)
		}
	}
	return older, nil
}

// Union appends the additional keys to the first list, skipping duplicates and stopping at a total of maxKeys. It
// does not modify the original slice.
func Union(keys []seal.Key, more ...seal.Key) []seal.Key {
	for _, key := range more {
		if len(keys) < maxKeys && !slices.ContainsFunc(keys, key.Equal) {
			keys = append(slices.Clip(keys), key)
		}
	}
	return keys
}

// FindReplacement checks whether a backup key has been replaced, by reading the [Replacement] markers in that key's repository on
// target b. It returns the latest marker, or the zero value if there is none.
func FindReplacement(ctx context.Context, b upstream.Backend, keys *seal.Keys) (Replacement, error) {
	all, err := readSealed(ctx, b, keys, newerFolder)
	if err != nil {
		return Replacement{}, err
	}

	var last Replacement
	for _, plain := range all {
		// An attacker could store a time too late for JSON to encode in UTC, which would make the state impossible to
		// save.
		var mark Replacement
		if json.Unmarshal([]byte(plain), &mark) != nil || mark.Since.Year() >= maxYear {
			continue
		}
		if mark.Since.After(last.Since) {
			last = Replacement{Host: mark.Host, Since: mark.Since.UTC()}
		}
	}
	return last, nil
}
