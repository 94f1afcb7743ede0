package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// SyncKey writes the small files that describe the keys at the target, if they are missing or out of date. Each backup
// does this first.
func (t *Target) SyncKey(ctx context.Context) error {
	id, err := t.identify(ctx, true)
	if err != nil {
		return err
	}
	key, err := t.m.Ring.Key()
	if err != nil {
		return err
	}
	keys := key.Repository(id)
	if _, err := t.bucket.Head(ctx, keyring.Folder(keys.Store())+"key.json"); errors.Is(err, upstream.ErrNotExist) {
		if err := t.bucket.CreateFolders(ctx, open.Folders(keyring.Folder(keys.Store()))); err != nil {
			return err
		}
	}
	p := t.m.Ring.Profile()
	if !p.Describes(key) {
		return errors.New("the key was replaced a moment ago")
	}
	if p, err = keyring.SyncProfile(ctx, t.bucket, keys, p); err != nil {
		return err
	}
	return t.m.Ring.Merge(key, p)
}

// keyOf returns the keys of a repository at the target. id may be zero, and then means the newest key.
func (t *Target) keyOf(target, id seal.StoreID) (*seal.Keys, error) {
	own, read := t.m.Ring.All()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	for _, key := range slices.Concat(own, read) {
		if keys := key.Repository(target); id == keys.Store() || id == (seal.StoreID{}) {
			return keys, nil
		}
	}
	return nil, fmt.Errorf("%s: an older key is missing: %w", t.Name, upstream.ErrUnavailable)
}

// reach is like keyOf, but also looks for older keys at the target. A machine needs this if it has got only its newest
// key back.
func (t *Target) reach(ctx context.Context, target, id seal.StoreID) (*seal.Keys, error) {
	if keys, err := t.keyOf(target, id); !errors.Is(err, upstream.ErrUnavailable) {
		return keys, err
	}
	if _, err := t.ownKeys(ctx, target); err != nil {
		return nil, err
	}
	return t.keyOf(target, id)
}

// ownKeys returns the keys of this machine, and the older ones that they open at the target.
func (t *Target) ownKeys(ctx context.Context, target seal.StoreID) ([]seal.Key, error) {
	own, _ := t.m.Ring.All()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	own, err := keyring.Reach(ctx, t.bucket, target, own...)
	t.m.Ring.Learn(own)
	return own, err
}

// MeetEndpoint returns the keys of the S3 endpoint. It keeps the key with which it began, because its objects cannot
// move to a new one. Only the first call asks the target.
func (t *Target) MeetEndpoint(ctx context.Context) (*seal.Keys, error) {
	id, err := t.id(ctx)
	if err != nil {
		return nil, err
	}
	if used := t.state().Endpoint; used != (seal.StoreID{}) {
		return t.reach(ctx, id, used)
	}
	own, err := t.ownKeys(ctx, id)
	if err != nil {
		return nil, err
	}
	for _, key := range own {
		keys := key.Repository(id)
		if _, err := t.bucket.Head(ctx, endpoints+keys.Store().String()); err == nil || errors.Is(err, upstream.ErrDamaged) {
			return t.useForEndpoint(keys)
		} else if !errors.Is(err, upstream.ErrNotExist) {
			return nil, err
		}
	}
	return t.useForEndpoint(own[0].Repository(id))
}

func (t *Target) useForEndpoint(keys *seal.Keys) (*seal.Keys, error) {
	return keys, t.update(func(s *targetState) { s.Endpoint = keys.Store() })
}

// EndpointKeys is like [Target.MeetEndpoint], but sends no request. The error is [keyring.ErrLocked] while the key is
// locked, and [upstream.ErrUnavailable] if a request is necessary.
func (t *Target) EndpointKeys() (*seal.Keys, error) {
	own, _ := t.m.Ring.All()
	t.mu.Lock()
	keys := t.endpointKeys
	t.mu.Unlock()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	if keys != nil {
		return keys, nil
	}
	s, none := t.state(), seal.StoreID{}
	if s.ID == none || s.Endpoint == none && len(own) > 1 {
		return nil, fmt.Errorf("%s has not answered yet: %w", t.Name, upstream.ErrUnavailable)
	}
	keys, err := t.keyOf(s.ID, s.Endpoint)
	if err == nil && s.Endpoint == none {
		_, err = t.useForEndpoint(keys)
	}
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endpointKeys = keys
	return keys, nil
}

// Passkeys returns the passkeys that open the newest key. They are stored at the first target.
func (m *Machine) Passkeys() keyring.Passkeys {
	p := m.Ring.Profile()
	return keyring.Passkeys{Dir: m.Settings.StateDir, Profile: p, In: keyring.Repository(m.targets[0].bucket, p.Store)}
}

// KeyFindings says what remains to be done about keys. It sends no request to a target.
func (m *Machine) KeyFindings() []Finding { return nil }

// newestFolder returns the folder of the target that belongs to the newest key.
func (t *Target) newestFolder(ctx context.Context) (upstream.Bucket, error) {
	id, err := t.identify(ctx, false)
	if err != nil {
		return nil, err
	}
	keys, err := t.keyOf(id, seal.StoreID{})
	if err != nil {
		return nil, err
	}
	return keyring.Repository(t.bucket, keys.Store()), nil
}
