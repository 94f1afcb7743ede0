package keyring

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"math"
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

// Sync writes the small files that describe and link the keys at the target b, if they are missing or out of date. It
// also reads what other machines have written there about the newest key. It returns the profile of this key.
func (r *Ring) Sync(ctx context.Context, b upstream.Backend, target seal.ID) (Profile, error) {
	s := r.State()
	newest := s.Own[0].Repository(target)
	p, err := SyncProfile(ctx, b, newest, s.Profile)
	if err != nil {
		return p, err
	}
	for age, key := range s.Own[1:] {
		old, raw := key.Repository(target), key.Bytes()
		if err := keepSealed(ctx, b, newest, olderFolder+old.RepositoryID().String(), append([]byte{byte(age)}, raw[:]...)); err != nil {
			return p, err
		}
		used, err := names(ctx, b, Folder(old.RepositoryID()), "", 1)
		if len(used) > 0 {
			err = keepSealed(ctx, b, old, newerFolder+p.Repository.String(), encode(Newer{p.Host, p.Created}))
		}
		// New sheets open the older backups through the newest key. So the sheets of older keys end as soon as the owner
		// has made new sheets, or removed them.
		if err == nil && p.Has(MethodHeirs) {
			err = removeKit(ctx, b, old)
		}
		if err != nil {
			return p, err
		}
	}
	older, err := olderKeys(ctx, b, newest)
	newer, e := FindNewer(ctx, b, newest)
	return p, errors.Join(err, e, r.update(s.Own[0], func(s *State) {
		s.Own, s.Profile = Union(s.Own, older...), s.Profile.Merge(p)
		if newer.Since.After(s.Newer.Since) {
			s.Newer = newer
		}
	}))
}

// keepSealed writes an object to the repository of keys, unless an undamaged object has this name.
func keepSealed(ctx context.Context, b upstream.Backend, keys *seal.Keys, name string, plain []byte) error {
	repo := Repository(b, keys.RepositoryID())
	raw, err := load(ctx, repo, name, maxObject)
	if err != nil {
		return err
	}
	if _, err := keys.Open(name, raw); err == nil {
		return nil
	}
	return put(ctx, repo, name, keys.Seal(name, plain), upstream.PutOptions{Reserve: true})
}

// readSealed returns the contents of the undamaged objects in a folder of the repository of keys, in byte order.
func readSealed(ctx context.Context, b upstream.Backend, keys *seal.Keys, dir string) ([]string, error) {
	repo, found := Repository(b, keys.RepositoryID()), make(map[string]bool)
	all, err := names(ctx, repo, dir, "", math.MaxInt)
	for _, name := range all {
		raw, err := load(ctx, repo, name, maxObject)
		if err != nil {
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
func Reach(ctx context.Context, b upstream.Backend, target seal.ID, keys ...seal.Key) ([]seal.Key, error) {
	for i := 0; i < len(keys); i++ {
		older, err := olderKeys(ctx, b, keys[i].Repository(target))
		if keys = Union(keys, older...); err != nil {
			return keys, err
		}
	}
	return keys, nil
}

// olderKeys returns the keys in the repository of keys, the newest first.
func olderKeys(ctx context.Context, b upstream.Backend, keys *seal.Keys) (older []seal.Key, err error) {
	all, err := readSealed(ctx, b, keys, olderFolder)
	for _, plain := range all {
		if key, err := seal.KeyFromBytes([]byte(plain[min(1, len(plain)):])); err == nil {
			older = append(older, key)
		}
	}
	return older, err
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
func FindNewer(ctx context.Context, b upstream.Backend, keys *seal.Keys) (last Newer, err error) {
	all, err := readSealed(ctx, b, keys, newerFolder)
	for _, plain := range all {
		var n Newer
		// A thief can write a time that JSON can read, but not write.
		if json.Unmarshal([]byte(plain), &n) == nil && n.Since.After(last.Since) && n.Since.Year() < 9999 {
			last = Newer{n.Host, n.Since.UTC()}
		}
	}
	return last, err
}
