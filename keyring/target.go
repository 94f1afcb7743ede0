package keyring

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"coffer/internal/errhint"
	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// TargetName is the object that contains the id of a target. It never changes.
const TargetName = "coffer.json"

// repositories is the folder of a target that contains a repository for each key.
const repositories = "repo/"

// maxProbes is how many objects per folder a key is tried on, in case some are damaged.
const maxProbes = 16

var (
	// ErrNotSetUp means that the target or this machine is not set up.
	ErrNotSetUp = errors.New("there are no coffer backups")
	// ErrVersion means that a newer coffer has created the target, or written a file.
	ErrVersion = errors.New("the target belongs to a newer version of coffer")
	// ErrTargetVersion is the [ErrVersion] for [TargetName]. That object is not authenticated, so it may also just be
	// corrupt.
	ErrTargetVersion = errhint.With(ErrVersion, "Install a newer coffer. If there is none, the file "+TargetName+
		" at the target is damaged: change its version to 1.")
)

const (
	targetFormat  = "coffer target"
	targetVersion = 1
)

type targetFile struct {
	Format  string  `json:"format"`
	Version int     `json:"version"`
	Target  seal.ID `json:"target"`
}

// LoadTarget reads a target's ID, which is not authenticated. It returns [ErrNotSetUp] if the ID is missing or
// corrupt.
func LoadTarget(ctx context.Context, b upstream.Backend) (seal.ID, error) {
	raw, err := load(ctx, b, TargetName, maxObject)
	if err != nil {
		return seal.ID{}, err
	}

	// The version comes first, because a newer one may have fields that cannot be decoded.
	var head struct {
		Format  string `json:"format"`
		Version int    `json:"version"`
	}
	if json.Unmarshal(raw, &head) == nil && head.Format == targetFormat && head.Version > targetVersion {
		return seal.ID{}, ErrTargetVersion
	}

	var f targetFile
	if json.Unmarshal(raw, &f) != nil || f.Target == (seal.ID{}) {
		return f.Target, ErrNotSetUp
	}
	return f.Target, nil
}

// SaveTarget writes the id of a target.
func SaveTarget(ctx context.Context, b upstream.Backend, id seal.ID, o upstream.PutOptions) error {
	return put(ctx, b, TargetName, encode(targetFile{Format: targetFormat, Version: targetVersion, Target: id}), o)
}

// Folder returns the path, within a target, of the repository with the given ID. The path ends with a slash.
func Folder(id seal.ID) string { return repositories + id.String() + "/" }

// Repository returns a backend scoped to one repository of target b.
func Repository(b upstream.Backend, id seal.ID) upstream.Backend {
	return upstream.Sub(b, Folder(id))
}

// HasRepository reports whether the folder of a repository contains any object. It verifies nothing.
func HasRepository(ctx context.Context, b upstream.Backend, id seal.ID) (bool, error) {
	some, err := listNames(ctx, b, Folder(id), "", 1)
	return len(some) > 0, err
}

// listProfiles returns the profiles of all repositories at a target, the newest key first. If the two copies of a
// profile differ, it returns both. It verifies nothing. The error is [ErrNotSetUp] if there is no repository.
//
// It does not limit the number of repositories. Otherwise, anyone who can write to the target could hide a repository
// behind empty ones.
func listProfiles(ctx context.Context, b upstream.Backend) ([]Profile, error) {
	if _, err := LoadTarget(ctx, b); errors.Is(err, ErrVersion) {
		return nil, err
	}

	// Each round reads one name, and then skips the rest of its repository.
	var all []Profile
	next, err := listNames(ctx, b, repositories, "", 1)
	for len(next) > 0 {
		last := next[0]
		folder, _, inFolder := strings.Cut(strings.TrimPrefix(last, repositories), "/")

		var reading sync.WaitGroup
		if id, err := seal.ParseID(folder); inFolder && err == nil {
			reading.Go(func() {
				// Ignore errors, since a key works without its profile.
				copies, _ := readProfiles(ctx, b, id)
				all = append(all, slices.CompactFunc(copies, Profile.sameFile)...)
			})

			// All names that coffer writes sort before "~".
			last = max(last, Folder(id)+"~")
		}
		next, err = listNames(ctx, b, repositories, last, 1)
		reading.Wait()
	}
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, ErrNotSetUp
	}

	slices.SortStableFunc(all, func(a, b Profile) int { return b.Created.Compare(a.Created) })
	return all, nil
}

// Public is the unverified information that can be read from a target without a key.
type Public struct {
	Profile Profile      // of the newest key
	Kits    Kits         // of all keys
	Card    *client.Card // of the newest key that has one; may be nil
}

// ReadPublic reads the public files of a target. The error is [ErrNotSetUp] if it has no repository.
func ReadPublic(ctx context.Context, b upstream.Backend) (Public, error) {
	all, err := listProfiles(ctx, b)
	if err != nil {
		return Public{}, err
	}

	found := Public{Profile: all[0]}
	for _, p := range all {
		if p.Heirs().Kit != nil {
			found.Kits = append(found.Kits, p.Heirs())
		}
		if found.Card == nil {
			// Ignore errors, since the paper key works without a card.
			found.Card, _ = loadCard(ctx, Repository(b, p.Repository))
		}
	}
	return found, nil
}

// Open looks on target b for a repository that one of the given backup keys can decrypt. It returns the target's ID,
// and the given keys followed by the older keys that [WithOlderKeys] recovers with them. It works even if the target's ID
// file and profiles are lost. The error is [ErrNotSetUp] if the target has no repository, and [seal.ErrKey] if no key
// matches.
func Open(ctx context.Context, b upstream.Backend, keys ...seal.Key) (seal.ID, []seal.Key, error) {
	all, err := listProfiles(ctx, b)
	if err != nil {
		return seal.ID{}, nil, err
	}

	for _, key := range keys {
		for _, p := range all {
			derived := key.Keys(p.Repository)
			fits, err := opens(ctx, Repository(b, p.Repository), p, derived)
			if err != nil {
				return seal.ID{}, nil, err
			}
			if fits {
				reached, err := WithOlderKeys(ctx, b, derived.Target(), keys...)
				return derived.Target(), reached, err
			}
		}
	}
	return seal.ID{}, nil, wrongKey(all)
}

// wrongKey returns a [seal.ErrKey] with a hint that lists the creation dates of the profiles' keys.
func wrongKey(all []Profile) error {
	var days []string
	for _, p := range all {
		if !p.Created.IsZero() {
			days = append(days, p.Created.Local().Format("2 January 2006"))
		}
	}

	err := errhint.Reword(seal.ErrKey, "this key does not open these backups")
	if days == nil {
		return err
	}
	dates := strings.Join(slices.Compact(days), " or ")
	return errhint.With(err, "Look for a recovery sheet from "+dates+`. It may be marked "old".`)
}

// opens reports whether keys unlocks a repository, judging by its profile or one of its encrypted objects.
func opens(ctx context.Context, repo upstream.Backend, p Profile, keys *seal.Keys) (bool, error) {
	if p.signedBy(keys) {
		return true, nil
	}

	// The profile may be missing or corrupt, so also try object headers, which identify the key even in a newer
	// format.
	for _, dir := range []string{"snapshots/", olderFolder} {
		some, err := listNames(ctx, repo, dir, "", maxProbes)
		if err != nil {
			return false, err
		}
		for _, name := range some {
			raw, err := load(ctx, repo, name, seal.ObjectHeaderSize)
			if err != nil {
				return false, err
			}
			if _, err := seal.OpenObjectKey(keys, raw, name); err == nil || errors.Is(err, seal.ErrVersion) {
				return true, nil
			}
		}
	}
	return false, nil
}
