package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"coffer/backup"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// A repository keeps its key for good. A new key begins a second repository at each target. Backups go to both, until
// the new one has every folder. Then they go only to the new one, and never to the old one again: otherwise, a thief
// who deletes new backups could read the next ones.

// UseKey switches to key, which [keyring.Ring.Next] has returned. ways say how the user can get it back.
func (m *Machine) UseKey(key seal.Key, ways []keyring.Method) error {
	created := keyring.After(time.Now(), m.Ring.Profile().Created) // a recovery tries the newest card first
	return m.Ring.UseNext(key, keyring.NewProfile(key.Repository(m.targets[0].State().ID), m.Settings.Host, created, ways...))
}

// EnterKey adds a key that the user has entered, as [keyring.Ring.Enter] says. It returns the profile of the key.
func (m *Machine) EnterKey(ctx context.Context, key seal.Key) (p keyring.Profile, err error) {
	keys, found := []seal.Key{key}, m.Ring.Profile().Describes(key)
	for _, t := range slices.Backward(m.targets) { // the profile of the first target counts, because it has the passkeys
		id, e := keyring.Find(ctx, t.bucket, key)
		if e == nil {
			keys, e = keyring.Reach(ctx, t.bucket, id, keys...)
		}
		if e == nil {
			p, e = keyring.LoadProfile(ctx, t.bucket, key.Repository(id), m.Settings.Host)
		}
		if found = found || e == nil; e != nil {
			err = fmt.Errorf("%s: %w", t.Name, e)
		}
	}
	if !found {
		return p, err
	}
	return p, m.Ring.Enter(p, keys)
}

// SyncKey writes the small files that describe and link the keys at the target, if they are missing or out of date.
// Then it decides which key the backups use. Each backup does this first.
func (t *Target) SyncKey(ctx context.Context) error {
	id, err := t.identify(ctx, true)
	if err != nil {
		return err
	}
	if err := t.syncKey(ctx, id); err != nil {
		return fmt.Errorf("%s: %w", t.Name, err)
	}
	return nil
}

func (t *Target) syncKey(ctx context.Context, id seal.StoreID) error {
	p := t.Machine.Ring.Profile()
	own, _ := t.Machine.Ring.All()
	if len(own) == 0 || !p.Describes(own[0]) { // the key was locked or replaced a moment ago
		return keyring.ErrLocked
	}
	newest := own[0].Repository(id)
	if _, err := t.bucket.Head(ctx, keyring.Folder(newest.Store())+keyring.ProfileName); errors.Is(err, upstream.ErrNotExist) {
		if err := t.bucket.CreateFolders(ctx, open.Folders(keyring.Folder(newest.Store()))); err != nil {
			return err
		}
	}
	p, err := keyring.SyncProfile(ctx, t.bucket, newest, p)
	if err != nil {
		return err
	}
	if err := keyring.Link(ctx, t.bucket, id, own, keyring.Newer{Host: p.Host, Since: p.Created}); err != nil {
		return err
	}
	newer, err := keyring.FindNewer(ctx, t.bucket, newest)
	if err == nil && !newer.Since.IsZero() {
		err = t.Update(func(s *State) { s.Newer, s.Replaced = newer, newest.Store() })
	}
	return errors.Join(err, t.Machine.Ring.Merge(own[0], p), t.syncHeirs(ctx, id, own, p), t.chooseKey(ctx, newest.Store()))
}

// chooseKey moves the backups to the newest key that has all folders. It deletes the unfinished backups of a key that
// this machine has given up, because the repository in use has the same files.
func (t *Target) chooseKey(ctx context.Context, newest seal.StoreID) error {
	before := t.State().Using
	if before == newest {
		return nil
	}
	repos, err := t.Writable(ctx)
	if err != nil {
		return err
	}
	using := slices.IndexFunc(repos, func(r *Repository) bool { return r.ID == before })
	if before == none {
		using = len(repos) - 1
	}
	if using < 0 { // another process has a newer key
		return nil
	}
	own := make([][]*backup.Snapshot, using+1)
	for i := 0; using > 0 && i < len(own); i++ {
		all, err := repos[i].Snapshots(ctx)
		if Unreadable(err) {
			return err
		}
		own[i] = repos[i].Own(all)
	}
	for i := using - 1; i >= 0; i-- {
		if _, complete := t.Machine.missing(own[using], own[i]); complete {
			using = i
		}
	}
	room := true
	if using > 0 {
		size, _ := t.Machine.missing(own[using], own[0])
		if room, err = t.HasRoom(ctx, size); err != nil {
			return err
		}
	}
	err = t.Update(func(s *State) {
		if s.Using == before { // otherwise, another process has decided meanwhile
			s.Using, s.NoRoom = repos[using].ID, !room
		}
	})
	for i := range using {
		if i > 0 || !room {
			err = errors.Join(err, repos[i].Delete(ctx, own[i], func(s *backup.Snapshot) bool { return s.Incomplete }))
		}
	}
	return err
}

// missing compares this machine's backups in two repositories. It looks only at the folders of the settings that old
// has. complete means that next has them, too. size is about the number of bytes that next still needs.
func (m *Machine) missing(old, next []*backup.Snapshot) (size int64, complete bool) {
	complete = true
	for _, f := range m.Settings.Folders {
		var need, have int64
		saved, done := false, false
		for _, s := range old {
			if s.Source == f.Name && !s.Incomplete {
				need, saved = s.Stats.Bytes, true
			}
		}
		for _, s := range next {
			if s.Source == f.Name {
				have, done = s.Stats.Bytes, done || !s.Incomplete
			}
		}
		if saved && !done {
			size, complete = size+max(need-have, 0), false
		}
	}
	return size, complete
}

// HasRoom reports whether size more bytes fit on the target, and leave room for the next backups.
func (t *Target) HasRoom(ctx context.Context, size int64) (bool, error) {
	const spare = 32 << 20
	free, err := t.bucket.Free(ctx)
	return free >= size+size/20+spare, err
}

// HasNewestKey reports whether backups to the target use only the newest key of this machine.
func (t *Target) HasNewestKey() bool {
	own, _ := t.Machine.Ring.All()
	s := t.State()
	return len(own) == 0 || len(own) == 1 && s.Using == none || s.Using == own[0].Repository(s.ID).Store()
}

// NeedsNewBackups reports whether the target also needs [Target.BackupWithNewKey].
func (t *Target) NeedsNewBackups() bool {
	s := t.State()
	return !t.HasNewestKey() && s.Using != none && !s.NoRoom
}

// NewerKey returns what the targets have said about a replacement of this machine's newest key, or the zero value.
func (m *Machine) NewerKey() (n keyring.Newer) {
	for _, t := range m.targets {
		s := t.State()
		if keys, err := t.keyOf(s.ID, none); err == nil && keys.Store() == s.Replaced && s.Newer.Since.After(n.Since) {
			n = s.Newer
		}
	}
	return n
}

// Outdated reports whether a newer key than this machine's is known to exist.
func (m *Machine) Outdated() bool { return !m.NewerKey().Since.IsZero() }

// KeyEnds reports whether the newest key of this machine is being replaced, here or on another machine.
func (m *Machine) KeyEnds() bool {
	_, pending := m.Ring.Pending()
	return pending || m.Outdated()
}

// keyOf returns the keys of a repository at the target. id may be zero, and then means the newest key.
func (t *Target) keyOf(target, id seal.StoreID) (*seal.Keys, error) {
	own, read := t.Machine.Ring.All()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	for _, key := range slices.Concat(own, read) {
		if keys := key.Repository(target); id == keys.Store() || id == none {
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
	if err := t.Machine.Ring.Reload(); err != nil { // another process may have switched to a new key
		return nil, err
	}
	if _, err := t.ownKeys(ctx, target); err != nil {
		return nil, err
	}
	return t.keyOf(target, id)
}

// ownKeys returns the keys of this machine, and the older ones that they open at the target.
func (t *Target) ownKeys(ctx context.Context, target seal.StoreID) ([]seal.Key, error) {
	own, _ := t.Machine.Ring.All()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	own, err := keyring.Reach(ctx, t.bucket, target, own...)
	t.Machine.Ring.Learn(own)
	return own, err
}

// MeetEndpoint returns the keys of the S3 endpoint. It keeps the key with which it began, because its objects cannot
// move to a new one. Only the first call asks the target.
func (t *Target) MeetEndpoint(ctx context.Context) (*seal.Keys, error) {
	id, err := t.id(ctx)
	if err != nil {
		return nil, err
	}
	if used := t.State().Endpoint; used != none {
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

// EndpointHasOldKey reports whether the S3 endpoint is known to use another key than the newest.
func (t *Target) EndpointHasOldKey() bool {
	s := t.State()
	newest, err := t.keyOf(s.ID, none)
	return err == nil && s.Endpoint != none && s.Endpoint != newest.Store()
}

func (t *Target) useForEndpoint(keys *seal.Keys) (*seal.Keys, error) {
	return keys, t.Update(func(s *State) { s.Endpoint = keys.Store() })
}

// EndpointKeys is like [Target.MeetEndpoint], but sends no request. The error is [keyring.ErrLocked] while the key is
// locked, and [upstream.ErrUnavailable] if a request is necessary.
func (t *Target) EndpointKeys() (*seal.Keys, error) {
	own, _ := t.Machine.Ring.All()
	t.mu.Lock()
	keys := t.endpointKeys
	t.mu.Unlock()
	if len(own) == 0 {
		return nil, keyring.ErrLocked
	}
	if keys != nil {
		return keys, nil
	}
	s := t.State()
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

// NewestFolder returns the folder of the target that belongs to the newest key.
func (t *Target) NewestFolder(ctx context.Context) (upstream.Bucket, error) {
	id, err := t.identify(ctx, false)
	if err != nil {
		return nil, err
	}
	keys, err := t.keyOf(id, none)
	if err != nil {
		return nil, err
	}
	return keyring.Repository(t.bucket, keys.Store()), nil
}

// AddWay adds a way to open the backups, such as a password, to the public description of each connected target.
func (m *Machine) AddWay(ctx context.Context, way keyring.Method) error {
	key, err := m.Ring.Key()
	if err != nil {
		return err
	}
	err = m.Ring.Merge(key, m.Ring.Profile().With(way))
	for _, t := range m.targets {
		if e := t.SyncKey(ctx); !errors.Is(e, upstream.ErrUnavailable) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// syncHeirs completes [Target.SyncKey], which has written p for own[0]. New sheets open the older backups through the
// newest key. So the sheets of older keys end as soon as the owner has made new sheets, or removed them.
func (t *Target) syncHeirs(ctx context.Context, id seal.StoreID, own []seal.Key, p keyring.Profile) error {
	if !p.Has(keyring.MethodHeirs) {
		return nil
	}
	own, err := keyring.Reach(ctx, t.bucket, id, own...)
	if err == nil {
		err = keyring.RemoveKits(ctx, t.bucket, id, own[1:])
	}
	if err != nil {
		return err
	}
	return t.Update(func(s *State) { s.Sheets = Sheets(p) })
}

// Sheets returns a value that changes whenever the sheets do.
func Sheets(p keyring.Profile) string {
	return p.KeyID + " " + p.Heirs().Since.UTC().Format(time.RFC3339)
}
