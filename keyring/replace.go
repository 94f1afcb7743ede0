package keyring

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/internal/durable"
	"coffer/seal"
)

// nextTime is how long an unused key is offered again. An older one may have been seen meanwhile.
const nextTime = 24 * time.Hour

// Next returns a key that is not in use yet, for [Ring.UseNext]. After an interruption, it returns the same key,
// because it may be on paper already.
func (r *Ring) Next() (key seal.Key, err error) {
	err = r.change(func() error {
		info, missing := os.Stat(filepath.Join(r.dir, nextFile))
		if pending, ok := r.Pending(); ok && missing == nil && time.Since(info.ModTime()).Abs() < nextTime {
			key = pending
			return nil
		}
		key = seal.NewKey()
		return saveKeys(r.dir, nextFile, []seal.Key{key})
	})
	return key, err
}

// Pending returns the key of [Ring.Next], as long as it is not in use.
func (r *Ring) Pending() (_ seal.Key, ok bool) {
	next, err := keysIn(filepath.Join(r.dir, nextFile))
	if own, _ := r.All(); err != nil || slices.ContainsFunc(own, next[0].Equal) {
		return seal.Key{}, false
	}
	return next[0], true
}

// DropNext deletes the key of [Ring.Next].
func (r *Ring) DropNext() error { return durable.Remove(filepath.Join(r.dir, nextFile)) }

// UseNext makes key, the result of [Ring.Next], the newest key. p describes it. All other keys become older ones.
func (r *Ring) UseNext(key seal.Key, p Profile) error {
	return r.change(func() error {
		own, read := r.All()
		if pending, _ := r.Pending(); !pending.Equal(key) || len(own) == 0 {
			return errors.New("another command has changed the keys meanwhile, so the new key opens nothing")
		}
		return r.use(p, Union([]seal.Key{key}, slices.Concat(own, read)...), readFile)
	})
}

// Enter adds keys that the user has entered: a result of [Reach], whose first key p describes. If they contain the
// newest key of this machine, the first one replaces it. Otherwise, they are only for reading, because a thief may have
// them. While the ring is locked, the error then is [seal.ErrKey].
func (r *Ring) Enter(p Profile, keys []seal.Key) error {
	return r.change(func() error {
		own, read := r.All()
		switch now := r.Profile(); {
		case now.Describes(keys[0]):
			return Save(r.dir, now, Union(keys, own...)...)
		case slices.ContainsFunc(keys, now.Describes):
			return r.use(p, Union(keys, own...))
		case len(own) == 0:
			return seal.ErrKey
		}
		if err := r.DropNext(); err != nil { // an unfinished key must not open a newer one
			return err
		}
		return saveKeys(r.dir, readFile, Union(read, keys...))
	})
}

// use switches to keys, and then deletes the files that belong to the earlier key.
func (r *Ring) use(p Profile, keys []seal.Key, files ...string) error {
	err := Save(r.dir, p, keys...)
	for _, name := range append(files, nextFile) {
		if err == nil {
			err = durable.Remove(filepath.Join(r.dir, name))
		}
	}
	return err
}
