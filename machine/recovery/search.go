package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/machine/setup"
	"coffer/seal"
	"coffer/upstream/open"
	"coffer/upstream/s3"
)

// connectTimeout is how long a recovery waits for the first response of a target, unless it is the first target.
const connectTimeout = 30 * time.Second

// A Search is the first stage of a recovery. It has read the backups that the user's keys open, and has written nothing.
type Search struct {
	Machines []*catalog.Listing // all machines with backups at the targets, by the age of their key and then by date
	StolenAt time.Time          // when the user last had the old machine; zero if it was not stolen

	file     string              // the settings file, which does not exist yet
	local    *config.Settings    // the targets to start with, and where this machine keeps its state
	keys     []seal.Key          // the newest first
	newerKey keyring.Replacement // says that the key was replaced; may be zero

	targets         []*candidateTarget // those that the keys open
	failed          []*candidateTarget
	formerAddresses []*candidateTarget // addresses in the old machine's settings of targets that were found elsewhere
}

// Find opens the backups on the targets of settings without writing anything to this machine. The keys must be
// ordered newest first. If no target has backups, Find returns the first target's error.
//
// If a nonzero time of theft is given, snapshots uploaded after that time are ignored, and files and settings come only
// from the first target. The attacker may have been able to backdate a forgery on any of the others.
func Find(
	ctx context.Context, file string, settings *config.Settings, keys []seal.Key, stolenAt time.Time,
) (*Search, error) {
	s := &Search{StolenAt: stolenAt, file: file, local: settings, keys: keys}
	targets := s.openTargets(ctx)
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	var found []*catalog.Listing
	for i, c := range targets {
		if c.err != nil {
			s.failed = append(s.failed, c)
			continue
		}
		s.targets = append(s.targets, c)
		if len(c.listing.Snapshots) > 0 && (stolenAt.IsZero() || i == 0) {
			found = append(found, c.listing)
		}
	}

	first := targets[0]
	switch {
	case len(found) > 0:
		s.Machines = catalog.MergeListings(found).Machines()
		return s, nil
	case first.err != nil:
		return nil, first.err
	case !stolenAt.IsZero():
		err := fmt.Errorf("%s: %w that were stored by %s", first.Name, catalog.ErrNoBackups,
			human.When(stolenAt, time.Now()))
		return nil, errhint.With(err,
			"Check the time. If this is a copy of your backups, use the original: a copy is dated when it was made. "+
				"Backups from which a file was removed are dated at that removal.")
	}
	return nil, fmt.Errorf("%s: %w", first.Name, catalog.ErrNoBackups)
}

// candidateTarget is an address at which a recovery looks for backups.
type candidateTarget struct {
	config.Target

	err     error // why its backups cannot be read
	backend open.Backend
	profile keyring.Profile // of its newest key; not verified
	id      seal.ID
	listing *catalog.Listing // the backups of all machines
}

// openTargets lists the backups at all targets of s.local. It adds the older keys that it finds to s.keys.
func (s *Search) openTargets(ctx context.Context) []*candidateTarget {
	var targets []*candidateTarget
	var connecting sync.WaitGroup
	for i, t := range s.local.Targets {
		c := &candidateTarget{Target: t}
		targets = append(targets, c)
		withTimeout := i > 0
		connecting.Go(func() { c.err = c.connect(ctx, s.file, s.StolenAt, withTimeout) })
	}
	connecting.Wait()

	// Unlock in two passes. A disk that was long unplugged may need an older key, which only a later target reveals.
	for _, c := range targets {
		if c.err == nil {
			c.err = s.unlock(ctx, c)
		}
	}
	for _, c := range targets {
		if errors.Is(c.err, seal.ErrKey) {
			c.err = s.unlock(ctx, c)
		}
	}

	for _, c := range targets {
		s.listSnapshots(ctx, c)
	}
	return targets
}

// listFormerAddresses lists the snapshots at the old addresses of targets that seem to have moved. The target at the new
// address could be an outdated copy. Each address is tried once. Failures are not reported, because the target may
// really have moved.
func (s *Search) listFormerAddresses(ctx context.Context) (found []*catalog.Listing) {
	for _, c := range s.formerAddresses {
		if c.err != nil || c.listing != nil {
			continue
		}
		const withTimeout = true
		c.err = c.connect(ctx, s.file, s.StolenAt, withTimeout)
		if c.err == nil {
			c.err = s.unlock(ctx, c)
		}
		s.listSnapshots(ctx, c)
		if c.err == nil {
			s.targets = append(s.targets, c)
			found = append(found, c.listing)
		}
	}
	return found
}

// knowsAddress reports whether the recovery has already tried or noted the address of t.
func (s *Search) knowsAddress(t config.Target) bool {
	return slices.ContainsFunc(slices.Concat(s.targets, s.failed, s.formerAddresses), func(c *candidateTarget) bool {
		return c.SameAddress(t)
	})
}

// connect opens c's backend read-only. If a time of theft is given, a versioned bucket is read as it was at that
// time. Relative paths are resolved against the directory of the configuration file, which need not exist yet. If
// withTimeout is set, connect gives up after connectTimeout.
func (c *candidateTarget) connect(ctx context.Context, file string, stolenAt time.Time, withTimeout bool) error {
	t, err := setup.WithAbsPaths(file, c.Target)
	if err != nil {
		return err
	}
	t.ReadOnly = true

	if withTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, connectTimeout)
		defer cancel()
	}

	// A denied request becomes a gap in [planner.setBucketsAsOf].
	if t, err = setup.AsOf(ctx, t, stolenAt); err != nil && !s3.IsDenied(err) {
		return err
	}
	if c.backend, err = machine.OpenBackend(ctx, t); err != nil {
		return err
	}
	public, err := keyring.ReadPublic(ctx, c.backend)
	c.profile = public.Profile
	return err
}

// unlock opens the target c with the known keys and records its ID. It also collects any older keys stored there. If
// the target says that the user's key has been replaced, s keeps the most recent such notice.
func (s *Search) unlock(ctx context.Context, c *candidateTarget) error {
	id, keys, err := keyring.Open(ctx, c.backend, s.keys...)
	if err != nil {
		return err
	}
	c.id = id
	s.keys = keys

	newer, err := keyring.FindReplacement(ctx, c.backend, keys[0].Repository(id))
	if newer.Since.After(s.newerKey.Since) {
		s.newerKey = newer
	}
	return err
}

// listSnapshots lists the snapshots on the target c under all known keys, and stores the result in c.listing or c.err. It skips
// the listing if c.err is already set, but always closes c's backend.
func (s *Search) listSnapshots(ctx context.Context, c *candidateTarget) {
	if c.backend != nil {
		defer c.backend.Close()
	}
	if c.err != nil {
		c.err = fmt.Errorf("%s: %w", c.Name, c.err)
		return
	}

	repos, err := repositories(c.backend, c.Name, c.id, s.keys)
	if err != nil {
		c.err = fmt.Errorf("%s: %w", c.Name, err)
		return
	}
	c.listing, c.err = catalog.ListRepositories(&machine.Target{Target: c.Target}, repos,
		func(repo *backup.Repo) ([]*snapshot.Snapshot, error) {
			repo.Store.HoldSnapshots()
			return repo.SnapshotsAsOf(ctx, s.StolenAt)
		})
}

// listTarget is like [catalog.ListTarget], but does not fetch the snapshots again that the search has read at the address of t.
func (s *Search) listTarget(ctx context.Context, t *machine.Target) (*catalog.Listing, error) {
	// After a theft, the search may have read an attacker's version of an object that t reads as it was before.
	i := slices.IndexFunc(s.targets, func(c *candidateTarget) bool { return c.SameAddress(t.Target) })
	if i < 0 || !s.StolenAt.IsZero() {
		return catalog.ListTarget(ctx, t, s.StolenAt)
	}

	repos, err := t.Repositories().All(ctx)
	if err != nil {
		return nil, err
	}
	for _, repo := range repos {
		for _, searched := range s.targets[i].listing.Repos {
			if searched.ID == repo.ID {
				repo.Store.InheritSnapshots(searched.Store)
			}
		}
	}
	return catalog.ListRepositories(t, repos, func(repo *backup.Repo) ([]*snapshot.Snapshot, error) { return repo.Snapshots(ctx) })
}

// listTargets lists the targets concurrently, and returns the listing or the error of each. If the first fails, it stops the others.
func (s *Search) listTargets(ctx context.Context, targets []*machine.Target) ([]*catalog.Listing, []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	listings := make([]*catalog.Listing, len(targets))
	errs := make([]error, len(targets))
	var listing sync.WaitGroup
	for i, t := range targets {
		listing.Go(func() {
			listings[i], errs[i] = s.listTarget(ctx, t)
			if i == 0 && errs[i] != nil {
				cancel()
			}
		})
	}
	listing.Wait()
	return listings, errs
}

// repositories opens one repository per key on the backend b. The name and id are those of the backend's target.
func repositories(b open.Backend, name string, id seal.ID, keys []seal.Key) (all []*machine.Repository, err error) {
	for age, key := range keys {
		keys := key.Repository(id)
		repo, err := backup.Open(backup.Config{Backend: keyring.Repository(b, keys.RepositoryID()), Keys: keys})
		if err != nil {
			return nil, err
		}
		all = append(all, &machine.Repository{Repo: repo, Name: name, ID: keys.RepositoryID(), KeyAge: age})
	}
	return all, nil
}

// OpenBackups opens every repository on t that key gives access to, newest first. The target need not be configured
// on this machine.
func OpenBackups(ctx context.Context, t config.Target, key seal.Key) ([]*machine.Repository, error) {
	b, err := machine.OpenBackend(ctx, t)
	if err != nil {
		return nil, err
	}
	id, keys, err := keyring.Open(ctx, b, key)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return repositories(b, t.Name, id, keys)
}

// Opened returns the targets whose backups the recovery was able to list.
func (s *Search) Opened() (all []config.Target) {
	for _, c := range s.targets {
		all = append(all, c.Target)
	}
	return all
}

// has reports whether c contains the snapshot s.
func (c *candidateTarget) has(s *snapshot.Snapshot) bool {
	return slices.ContainsFunc(c.listing.Snapshots, func(other *snapshot.Snapshot) bool { return other.ID == s.ID })
}

// matches reports whether the discovered target c is the configured target t. It compares c's ID with id, which the
// backup recorded for t. If id is empty, it compares addresses and names instead.
func (c *candidateTarget) matches(t config.Target, id string) bool {
	if id != "" {
		return id == c.id.String()
	}
	return t.SameAddress(c.Target) || (t.URL == c.URL && t.Name == c.Name)
}

// settingsFor merges the discovered target c with t, its backed-up settings. The address and access key come from c,
// and the name from t. The region, object lock and storage class carry over from t only if the target has not moved.
func (c *candidateTarget) settingsFor(t config.Target) config.Target {
	found := c.Target
	found.Name = t.Name

	// At another address, it is a copy, and may not support these settings.
	was, _ := t.Location()
	at, _ := found.Location()
	if at == was {
		found.Region = t.Region
		found.Lock = t.Lock
		found.StorageClass = t.StorageClass
	}
	return found
}
