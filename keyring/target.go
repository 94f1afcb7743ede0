package keyring

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/seal"
	"coffer/upstream"
	"coffer/vault/client"
)

// TargetName is the object that contains the id of a target. It never changes.
const TargetName = "coffer.json"

// repositories is the folder of a target that contains a repository for each key.
const repositories = "repo/"

const (
	maxRepositories = 256 // that are listed at a target
	maxProbes       = 16  // objects of a folder on which a key is tried, because some may be damaged
)

var targetHeader = header{"coffer target", 1}

type targetFile struct {
	header
	Target seal.StoreID `json:"target"`
}

// LoadTarget reads the id of a target. No key proves it. The error is [ErrNoStore] if it is missing or damaged.
func LoadTarget(ctx context.Context, b upstream.Bucket) (seal.StoreID, error) {
	var f targetFile
	raw, err := load(ctx, b, TargetName, maxProfile)
	if lost(err) {
		return f.Target, ErrNoStore
	}
	if err == nil {
		err = decode(raw, targetHeader, &f, ErrNoStore)
	}
	return f.Target, err
}

// SaveTarget writes the id of a target.
func SaveTarget(ctx context.Context, b upstream.Bucket, id seal.StoreID, o upstream.PutOptions) error {
	return put(ctx, b, TargetName, encode(targetFile{targetHeader, id}), o)
}

// Folder returns the folder of a target that contains a repository. It ends with a slash.
func Folder(id seal.StoreID) string { return repositories + id.String() + "/" }

// Repository returns the objects of one repository of the target b.
func Repository(b upstream.Bucket, id seal.StoreID) upstream.Bucket {
	return upstream.Sub(b, Folder(id))
}

// Exists reports whether the target b contains anything of a repository.
func Exists(ctx context.Context, b upstream.Bucket, id seal.StoreID) (bool, error) {
	found, err := names(ctx, b, Folder(id), "", 1)
	return len(found) > 0, err
}

// List returns a profile for each repository of a target, the newest key first. The profiles are not verified. If a
// profile is lost, only its Store is set. The error is [ErrNoStore] if there is no repository.
func List(ctx context.Context, b upstream.Bucket) (all []Profile, err error) {
	if _, err := LoadTarget(ctx, b); errors.Is(err, ErrVersion) {
		return nil, err
	}
	after := ""
	for range maxRepositories {
		next, err := names(ctx, b, repositories, after, 1)
		if err != nil {
			return nil, err
		}
		if len(next) == 0 {
			break
		}
		after = next[0]
		folder, _, inside := strings.Cut(strings.TrimPrefix(after, repositories), "/")
		if !inside {
			continue
		}
		after = repositories + folder + "/~" // the last name that the folder can contain
		id, err := seal.ParseStoreID(folder)
		if err != nil {
			continue
		}
		p := Profile{Store: id}
		for _, name := range profileNames {
			raw, _ := load(ctx, Repository(b, id), name, maxProfile) // a key needs no profile
			if found, err := parseProfile(raw); err == nil && found.Store == id {
				p = found
				break
			}
		}
		all = append(all, p)
	}
	if len(all) == 0 {
		return nil, ErrNoStore
	}
	slices.SortStableFunc(all, func(a, b Profile) int { return b.Created.Compare(a.Created) })
	return all, nil
}

// Find returns the id of a target at which one of the keys opens a repository. It needs no public file. The error is
// [ErrNoStore] if the target has no repository, and [seal.ErrKey] if the keys open none.
func Find(ctx context.Context, b upstream.Bucket, keys ...seal.Key) (target seal.StoreID, err error) {
	all, err := List(ctx, b)
	if err != nil {
		return target, err
	}
	for _, key := range keys {
		for _, p := range all {
			k := key.Keys(p.Store)
			if ok, err := opens(ctx, Repository(b, p.Store), p, k); ok || err != nil {
				return k.Target(), err
			}
		}
	}
	do := "This key does not open these backups."
	for _, p := range all {
		if !p.Created.IsZero() {
			do += "\nLook for a paper key from " + p.Created.Local().Format("2 January 2006") + "."
		}
	}
	return target, upstream.WithHint(seal.ErrKey, do)
}

// opens reports whether keys have written the profile of a repository, or one of its sealed objects.
func opens(ctx context.Context, repo upstream.Bucket, p Profile, keys *seal.Keys) (bool, error) {
	if p.Verify(keys) == nil {
		return true, nil
	}
	for _, dir := range []string{"snapshots/", olderFolder} {
		some, err := names(ctx, repo, dir, "", maxProbes)
		if err != nil {
			return false, err
		}
		for _, name := range some {
			raw, err := load(ctx, repo, name, seal.ObjectHeaderSize-1)
			if err != nil && !lost(err) {
				return false, err
			}
			if _, err := seal.OpenObjectKey(keys, raw, name); err == nil {
				return true, nil
			}
		}
	}
	return false, nil
}

// names returns the first n names of [upstream.Bucket.List].
func names(ctx context.Context, b upstream.Bucket, prefix, after string, n int) (all []string, err error) {
	enough := errors.New("enough names")
	err = b.List(ctx, prefix, after, func(i upstream.Info) error {
		if all = append(all, i.Name); len(all) == n {
			return enough
		}
		return nil
	})
	if err != nil && !errors.Is(err, enough) {
		return nil, fmt.Errorf("listing %s: %w", prefix, err)
	}
	return all, nil
}

// FindCard returns the card of the newest key that has one at the target b.
func FindCard(ctx context.Context, b upstream.Bucket) (card client.Card, err error) {
	all, err := List(ctx, b)
	for _, p := range all {
		if card, err = LoadCard(ctx, Repository(b, p.Store)); !errors.Is(err, upstream.ErrNotExist) {
			break
		}
	}
	return card, err
}
