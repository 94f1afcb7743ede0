package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// A repository's key never changes, so key rotation starts a new repository on each target. Backups go to both until
// the new one contains every folder, and from then on only to the new one. They never fall back to the old one, or an
// attacker could gain access to future backups by deleting the new ones.

// EnterKey adds a backup key supplied by the user to the key ring, along with the older keys that it decrypts on the
// targets. It returns the key's profile, or an error if the key unlocks no target. [keyring.Ring.Import] decides
// whether the key becomes this machine's current key.
func (m *Machine) EnterKey(ctx context.Context, key seal.Key) (p keyring.Profile, err error) {
	// Collect the keys reachable from key on all targets, taking the profile from the first one that opens. Errors
	// matter only if none does.
	var keys []seal.Key
	for _, t := range m.targets {
		id, more, e := keyring.Open(ctx, t.backend, key)
		if e == nil && keys == nil {
			p, e = keyring.LoadProfile(ctx, t.backend, key.Repository(id), m.Settings.Host)
		}
		if e != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", t.Name, e))
			continue
		}
		keys = keyring.Union(keys, more...)
	}
	if keys == nil {
		return p, err
	}
	return p, m.Ring.Import(p, keys)
}

// BackupKeys tracks which of this machine's backup keys a target uses, and rotates it to the newest one.
type BackupKeys struct{ target *Target }

// BackupKeys returns the state of the backup keys on the target.
func (t *Target) BackupKeys() BackupKeys { return BackupKeys{t} }

// Sync brings the key files on the target up to date (see [keyring.Ring.Sync]), and then selects the key that
// encrypts new backups there, which changes during a key rotation. It runs before every backup.
func (k BackupKeys) Sync(ctx context.Context) error {
	t := k.target
	id, err := t.identify(ctx, withRepair)
	if err != nil {
		return err
	}

	// Without a profile, the repository of the newest key is new at this target.
	folder := keyring.Folder(k.NewestRepository())
	if _, err := t.backend.Head(ctx, folder+keyring.ProfileName); errors.Is(err, upstream.ErrNotExist) {
		if err := open.CreateFolders(ctx, t.backend, folder); err != nil {
			return fmt.Errorf("%s: %w", t.Name, err)
		}
	}

	p, err := t.Machine.Ring.Sync(ctx, t.backend, id)
	if err == nil {
		err = errors.Join(t.Update(func(s *State) { s.SheetsVersion = SheetsVersion(p) }), k.selectActive(ctx, p.Repository))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", t.Name, err)
	}
	return nil
}

// NewestRepository returns the ID of the repository of the newest key. The id of the target must be known.
func (k BackupKeys) NewestRepository() seal.ID {
	return k.target.Machine.Ring.Key().Repository(k.target.State().ID).RepositoryID()
}

// selectActive decides which repository receives the target's backups during a key rotation. Each backup key has its own
// repository, and the argument identifies the newest.
//
// Backups switch to a newer repository once it holds every folder that the active one has. The choice is saved in
// [State.ActiveRepo]. If the target is too full to finish the rotation, it sets [State.NoSpaceForNewKey].
//
// It also deletes the incomplete snapshots of abandoned rotations, since the active repository has the same files.
func (k BackupKeys) selectActive(ctx context.Context, newest seal.ID) error {
	t := k.target
	before := t.State().ActiveRepo
	if before == newest {
		return nil
	}
	repos, err := t.Repositories().Writable(ctx)
	if err != nil || repos[0].ID != newest { // another process has just switched to an even newer key
		return err
	}

	// repos begins with the newest key, which is also the choice if the repository in use is unknown, as after a
	// recovery. The backups at the target cannot decide this, because an attacker could delete those with the new key.
	active := max(0, slices.IndexFunc(repos, func(r *Repository) bool { return r.ID == before }))

	// List this machine's backups with the key in use and with all newer keys, if there are newer ones.
	own := make([][]*snapshot.Snapshot, active+1)
	for i := 0; active > 0 && i < len(own); i++ {
		all, err := repos[i].Snapshots(ctx)
		if IsInaccessible(err) {
			return err
		}
		own[i] = repos[i].Own(all)
	}

	// Advance to each newer key that has all folders of the key in use.
	for i := active - 1; i >= 0; i-- {
		if _, complete := t.Machine.rotationRemaining(own[active], own[i]); complete {
			active = i
		}
	}

	// If the newest key still lacks folders, they must fit on the target.
	fits := true
	if active > 0 {
		size, _ := t.Machine.rotationRemaining(own[active], own[0])
		if fits, err = t.Space().Fits(ctx, size); err != nil {
			return err
		}
	}

	err = t.Update(func(s *State) {
		if s.ActiveRepo == before { // otherwise, another process has decided meanwhile
			s.ActiveRepo = repos[active].ID
			s.NoSpaceForNewKey = !fits
		}
	})

	// Abandon the keys between the newest and the active one, and the newest too if there is no room for it.
	for i := range active {
		if i > 0 || !fits {
			deleteErr := t.Machine.deleteCheckpoints(ctx, repos[i], own[i])

			// Checkpoints cannot be deleted from a repository that a newer coffer has written to.
			if !errors.Is(deleteErr, report.ErrVersion) {
				err = errors.Join(err, deleteErr)
			}
		}
	}
	return err
}

// deleteCheckpoints deletes the incomplete ones of the given snapshots in repo. A backup must not wait for the maintenance
// lock, so if that is held, they stay until the next one.
func (m *Machine) deleteCheckpoints(ctx context.Context, repo *Repository, all []*snapshot.Snapshot) error {
	checkpoints := slices.DeleteFunc(slices.Clone(all), func(s *snapshot.Snapshot) bool { return !s.Incomplete })
	if len(checkpoints) == 0 {
		return nil
	}

	lock, err := m.TryLockMaintenance("a change of the key")
	if errors.Is(err, ErrMaintenanceBusy) {
		return nil
	}
	if err != nil {
		return err
	}
	defer lock.Release()

	_, err = lock.Delete(ctx, repo, checkpoints)
	return err
}

// rotationRemaining estimates how many bytes remain to be backed up in a key rotation. The arguments are this machine's
// snapshots under the old key and under the new key. The rotation is complete when every configured folder has a
// finished snapshot under the new key. Folders that had none under the old key are ignored.
func (m *Machine) rotationRemaining(old, next []*snapshot.Snapshot) (size int64, complete bool) {
	complete = true
	for _, f := range m.Settings.Folders {
		// The lists are sorted by time, so these become the sizes of the last backups. An incomplete backup in next
		// counts, too.
		var need, have int64
		saved := false
		done := false
		for _, s := range old {
			if s.Source == f.Name && !s.Incomplete {
				need = s.Stats.Bytes
				saved = true
			}
		}
		for _, s := range next {
			if s.Source == f.Name {
				have = s.Stats.Bytes
				done = done || !s.Incomplete
			}
		}
		if saved && !done {
			size += max(need-have, 0)
			complete = false
		}
	}
	return size, complete
}

// UsesNewest reports whether backups to the target use only the newest key of this machine.
func (k BackupKeys) UsesNewest() bool {
	active := k.target.State().ActiveRepo
	hasOnlyOneKey := active == zeroID && len(k.target.Machine.Ring.State().Own) == 1
	return active == k.NewestRepository() || hasOnlyOneKey
}

// HasBackupWithNewest reports whether the target has switched to the newest backup key and holds a complete snapshot
// encrypted with that key. It reads only the local cache.
func (k BackupKeys) HasBackupWithNewest(ctx context.Context) (bool, error) {
	repos, err := k.target.Repositories().Cached()
	if err != nil || !k.UsesNewest() {
		return false, err
	}
	return slices.ContainsFunc(repos[0].CachedSnapshots(ctx), func(s *snapshot.Snapshot) bool { return !s.Incomplete }), nil
}

// Rotating reports whether a key rotation is in progress on the target: backups still use an older key, and
// there is room for a second copy under the newest key. If so, the caller must also back up each folder with
// [Target.BackupWithNewKey].
func (k BackupKeys) Rotating() bool {
	s := k.target.State()
	return !k.UsesNewest() && s.ActiveRepo != zeroID && !s.NoSpaceForNewKey
}

// EndpointUsesOld reports whether the S3 gateway is known to use a key other than the newest.
func (k BackupKeys) EndpointUsesOld() bool {
	used := k.target.State().EndpointRepo
	return used != zeroID && used != k.NewestRepository()
}

// ForRepository returns the encryption keys for the repository with the given ID on the target. It returns nil unless the
// repository belongs to one of this machine's own backup keys; read-only keys do not count.
func (k BackupKeys) ForRepository(repository seal.ID) *seal.Keys {
	id := k.target.State().ID
	for _, key := range k.target.Machine.Ring.State().Own {
		if keys := key.Repository(id); keys.RepositoryID() == repository {
			return keys
		}
	}
	return nil
}

// NewestBackend returns a backend scoped to the repository of the newest backup key on the target.
func (k BackupKeys) NewestBackend(ctx context.Context) (upstream.Backend, error) {
	_, err := k.target.identify(ctx, withoutRepair)
	return keyring.Repository(k.target.backend, k.NewestRepository()), err
}

// AddUnlockMethod records an unlock method, such as a password, locally and in each target's public profile. Offline
// targets are not an error, because their next backup updates them.
func (m *Machine) AddUnlockMethod(ctx context.Context, method keyring.Method) error {
	err := m.Ring.Add(method)
	for _, t := range m.targets {
		if e := t.BackupKeys().Sync(ctx); !errors.Is(e, upstream.ErrUnavailable) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// SheetsVersion returns a version string for the heirs' recovery sheets in profile p. It changes whenever the backup key or
// the sheets are replaced, so callers store it to detect later that their state is out of date.
func SheetsVersion(p keyring.Profile) string {
	return fmt.Sprint(p.Created.Unix(), p.Heirs().Since.Unix())
}
