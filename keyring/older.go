package keyring

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"coffer/seal"
	"coffer/upstream"
)

// Folders of a repository that link it to the repositories of other keys. Each object has the ID of the other
// repository as its name.
const (
	olderFolder = "older/" // an object contains the age of an older key in one byte, and then this key
	newerFolder = "newer/" // an object contains a [Newer]
)

// maxKeys limits the keys of a machine, because a thief with an old key can add older ones.
const maxKeys = 200

// Newer tells machines with an old key that the key was replaced. Anyone with the old key can write it.
type Newer struct {
	Host  string    `json:"host"`
	Since time.Time `json:"since"`
}

// Link lets the first of keys open the others at a target, and stores n in the repositories of the others. It writes
// only the objects that are missing or damaged.
func Link(ctx context.Context, b upstream.Bucket, target seal.StoreID, keys []seal.Key, n Newer) error {
	newest := keys[0].Repository(target)
	for age, key := range keys[1:] {
		old, raw := key.Repository(target), key.Bytes()
		if err := keepSealed(ctx, b, newest, olderFolder+old.Store().String(), append([]byte{byte(age)}, raw[:]...)); err != nil {
			return err
		}
		used, err := Exists(ctx, b, old.Store())
		if used {
			err = keepSealed(ctx, b, old, newerFolder+newest.Store().String(), encode(n))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// keepSealed writes an object to the repository of keys, unless an undamaged object has this name.
func keepSealed(ctx context.Context, b upstream.Bucket, keys *seal.Keys, name string, plain []byte) error {
	repo := Repository(b, keys.Store())
	raw, err := load(ctx, repo, name, maxProfile)
	if err != nil && !lost(err) {
		return err
	}
	if _, err := keys.Open(name, raw); err == nil {
		return nil
	}
	return put(ctx, repo, name, keys.Seal(name, plain), upstream.PutOptions{Reserve: true})
}

// readSealed returns the contents of the undamaged objects in a folder of the repository of keys, in byte order.
func readSealed(ctx context.Context, b upstream.Bucket, keys *seal.Keys, dir string) ([]string, error) {
	repo, found := Repository(b, keys.Store()), make(map[string]bool)
	all, err := names(ctx, repo, dir, "", maxKeys)
	for _, name := range all {
		raw, err := load(ctx, repo, name, maxProfile)
		if err != nil && !lost(err) {
			return nil, err
		}
		if plain, err := keys.Open(name, raw); err == nil {
			found[string(plain)] = true
		}
	}
	return slices.Sorted(maps.Keys(found)), err
}

// Reach returns keys, followed by the older keys that they open at a target. After an error, it returns those that it
// has found so far.
func Reach(ctx context.Context, b upstream.Bucket, target seal.StoreID, keys ...seal.Key) ([]seal.Key, error) {
	for i := 0; i < len(keys); i++ {
		older, err := readSealed(ctx, b, keys[i].Repository(target), olderFolder)
		if err != nil {
			return keys, err
		}
		for _, plain := range older {
			if key, err := seal.KeyFromBytes([]byte(plain[min(1, len(plain)):])); err == nil {
				keys = Union(keys, key)
			}
		}
	}
	return keys, nil
}

// Union returns keys, followed by those of more that are new. It does not change keys.
func Union(keys []seal.Key, more ...seal.Key) []seal.Key {
	for _, key := range more {
		if len(keys) < maxKeys && !slices.ContainsFunc(keys, key.Equal) {
			keys = append(slices.Clip(keys), key)
		}
	}
	return keys
}

// FindNewer returns the last replacement of keys that the target b knows, or the zero value.
func FindNewer(ctx context.Context, b upstream.Bucket, keys *seal.Keys) (last Newer, err error) {
	all, err := readSealed(ctx, b, keys, newerFolder)
	for _, plain := range all {
		var n Newer
		if json.Unmarshal([]byte(plain), &n) == nil && n.Since.After(last.Since) {
			last = n
		}
	}
	return last, err
}
