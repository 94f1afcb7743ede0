package machine

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/collector"
	"coffer/internal/errhint"
	"coffer/internal/telemetry"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// Repository contains the backups of one key at a target.
type Repository struct {
	*backup.Repo
	Name     string // of the target, followed by "new key" or "old key" unless backups go to this repository
	Active   bool   // backups go to this repository
	ReadOnly bool   // the key belongs to another machine
	ID       seal.ID
	KeyAge   int // of the key; 0 is the newest
}

// Retired reports whether r's key has been replaced and r no longer receives backups.
//
// Callers must not let a "needs a newer coffer" error in a retired repository block work on the others. An attacker
// with the old key can provoke that error.
func (r *Repository) Retired() bool { return r.KeyAge > 0 && !r.Active }

// Explain prepares an error from checking or pruning r for display by adding the repository's name. A
// [report.ErrVersion] is reworded to advise updating coffer.
func (r *Repository) Explain(err error) error {
	if !errors.Is(err, report.ErrVersion) {
		return fmt.Errorf("%s: %w", r.Name, err)
	}

	text := fmt.Sprintf("%q has backups from a newer coffer. Nothing was deleted", r.Name)
	hint := report.UpdateHint.Say("Details: " + err.Error())
	return errhint.Advise(errhint.Reword(report.ErrVersion, text), hint)
}

// NewKeyName returns the display name of the new key's repository on a target during key rotation.
func NewKeyName(target string) string { return target + ", new key" }

// Repositories opens the repositories on a target, of which there is one for each of this machine's keys.
type Repositories struct{ target *Target }

// Repositories returns the target's repositories, without contacting it.
func (t *Target) Repositories() Repositories { return Repositories{t} }

// Active returns the active repository, which receives new backups.
func (rs Repositories) Active(ctx context.Context) (*backup.Repo, error) {
	return rs.openFirst(ctx, func(r *Repository) bool { return r.Active })
}

// Newest returns the repository of the newest backup key. If a key rotation is stalled because the target lacks
// space, it returns the older repository that still receives backups.
func (rs Repositories) Newest(ctx context.Context) (*backup.Repo, error) {
	// The newest key comes first, so during key rotation the first repository matches.
	return rs.openFirst(ctx, func(r *Repository) bool { return r.Active || rs.target.BackupKeys().Rotating() })
}

// openFirst returns the first repository on the target that matches the predicate, or the newest key's repository if
// none does.
func (rs Repositories) openFirst(ctx context.Context, match func(*Repository) bool) (*backup.Repo, error) {
	all, err := rs.All(ctx)
	if err != nil {
		return nil, err
	}
	return all[max(0, slices.IndexFunc(all, match))].Repo, nil
}

// open returns the repository for keys, without contacting the target.
func (rs Repositories) open(keys *seal.Keys) (*backup.Repo, error) {
	t := rs.target
	t.mu.Lock()
	defer t.mu.Unlock()
	if repo := t.repos[keys.RepositoryID()]; repo != nil {
		return repo, nil
	}

	c := rs.config(keys)

	// The metrics of the target describe only the repository in use. While that is unknown, it is the first one opened.
	active := t.State().ActiveRepo
	firstByDefault := active == zeroID && len(t.repos) == 0
	if active == keys.RepositoryID() || firstByDefault {
		t.metrics.UnregisterAll()
		c.Metrics = telemetry.Counters(&t.metrics)
	}

	repo, err := backup.Open(c)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", t.Name, err)
	}
	t.repos[keys.RepositoryID()] = repo
	return repo, nil
}

// config returns the [backup.Config] for the target's repository with the given keys.
func (rs Repositories) config(keys *seal.Keys) backup.Config {
	cfg := rs.target.Machine.Settings
	c := backup.Config{Backend: keyring.Repository(rs.target.backend, keys.RepositoryID()), Keys: keys,
		StateDir: cfg.StateDir, Log: rs.target.Machine.Log.Named("backup")}
	c.SaveLock = filepath.Join(cfg.StateDir, "save-"+keys.RepositoryID().String()+".lock")
	c.OnShare = rs.target.onShare
	if collector.LowMemory() {
		c.Format = backup.SmallFormat()
	}
	if cfg.CacheDir != "" {
		c.CacheDir = filepath.Join(cfg.CacheDir, keys.RepositoryID().String())
	}
	return c
}

// All returns a repository for each key of this machine, the newest key first. Some may be empty.
func (rs Repositories) All(ctx context.Context) ([]*Repository, error) {
	if _, err := rs.target.identify(ctx, withoutRepair); err != nil {
		return nil, err
	}
	return rs.list(rs.open)
}

// list returns a repository for each of this machine's keys, newest first, using the given function to open each one.
// Unlike [Repositories.All], it does not contact the target to verify its identity.
func (rs Repositories) list(open func(*seal.Keys) (*backup.Repo, error)) (all []*Repository, err error) {
	t := rs.target
	ring := t.Machine.Ring.State()
	s := t.State()

	// Unless a repository is in use, it is called "new key" if it is the first, and "old key" otherwise.
	name := NewKeyName(t.Name)
	for age, key := range ring.All() {
		keys := key.Repository(s.ID)
		r := &Repository{Name: name, ReadOnly: age >= len(ring.Own), ID: keys.RepositoryID(), KeyAge: age}
		newestByDefault := s.ActiveRepo == zeroID && age == 0
		r.Active = s.ActiveRepo == r.ID || newestByDefault
		if r.Active {
			r.Name = t.Name
		}
		if r.Repo, err = open(keys); err != nil {
			return nil, err
		}
		all = append(all, r)
		name = t.Name + ", old key"
	}
	return all, nil
}

// Writable is like [Repositories.All] but omits read-only repositories.
func (rs Repositories) Writable(ctx context.Context) ([]*Repository, error) {
	all, err := rs.All(ctx)
	return slices.DeleteFunc(all, func(r *Repository) bool { return r.ReadOnly }), err
}

// IsInaccessible reports whether err means that a repository could not be accessed, for example because of a network
// failure. It is false for nil.
//
// Damage, missing snapshots and a newer format do not count. An attacker with an old key can cause these in an old
// repository, so they must not block the other repositories.
func IsInaccessible(err error) bool {
	content := []error{nil, snapshot.ErrRollback, snapshot.ErrBadSnapshot, report.ErrCorrupt, report.ErrVersion}
	return !slices.ContainsFunc(content, func(e error) bool { return errors.Is(err, e) })
}

// Cached is like [Repositories.All], but the repositories read only from the cache of this machine.
func (rs Repositories) Cached() ([]*Repository, error) {
	return rs.list(func(keys *seal.Keys) (*backup.Repo, error) {
		c := rs.config(keys)
		// This backend fails each request, like an unplugged disk.
		c.Backend = folder.NewLazy(func() (string, error) { return "", upstream.ErrUnavailable })
		return backup.Open(c)
	})
}

// ListedIDs returns the snapshot IDs seen in the most recent listings of the target, across this machine's keys. It
// reads only local state.
func (rs Repositories) ListedIDs() (ids []string) {
	for _, local := range rs.LocalStates() {
		ids = append(ids, local.ListedIDs()...)
	}
	return ids
}

// LocalStates returns this machine's local records of the snapshots that it has seen on the target, one
// [snapshot.LocalState] for each of its own backup keys.
func (rs Repositories) LocalStates() (all []*snapshot.LocalState) {
	id := rs.target.State().ID
	for _, key := range rs.target.Machine.Ring.State().Own {
		all = append(all, &snapshot.LocalState{Dir: rs.target.Machine.Settings.StateDir,
			Repo: key.Repository(id).RepositoryID(), Log: zap.NewNop()})
	}
	return all
}
