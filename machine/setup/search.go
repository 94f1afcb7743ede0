package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/keyring"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
	"coffer/upstream/s3"
)

// connectTimeout is how long a recovery waits for the first response of a target, unless it is the first target.
const connectTimeout = 30 * time.Second

// candidateTarget is an address at which a recovery looks for backups.
type candidateTarget struct {
	config.Target

	err     error // why its backups cannot be read
	backend open.Backend
	profile keyring.Profile // of its newest key; not verified
	id      seal.ID
	listing *catalog.Listing // the backups of all machines
}

// openTargets lists the backups at all targets of r.settings. It adds the older keys that it finds to r.keys.
func (r *Recovery) openTargets(ctx context.Context) []*candidateTarget {
	var targets []*candidateTarget
	var connecting sync.WaitGroup
	for i, t := range r.settings.Targets {
		c := &candidateTarget{Target: t}
		targets = append(targets, c)
		withTimeout := i > 0
		connecting.Go(func() { c.err = c.connect(ctx, r.file, r.stolenAt, withTimeout) })
	}
	connecting.Wait()

	// Unlock in two passes. A disk that was long unplugged may need an older key, which only a later target reveals.
	for _, c := range targets {
		if c.err == nil {
			c.err = r.unlock(ctx, c)
		}
	}
	for _, c := range targets {
		if errors.Is(c.err, seal.ErrKey) {
			c.err = r.unlock(ctx, c)
		}
	}

	for _, c := range targets {
		r.listSnapshots(ctx, c)
	}
	return targets
}

// listFormerAddresses lists the snapshots at the old addresses of targets that seem to have moved. The target at the new
// address could be an outdated copy. Each address is tried once. Failures are not reported, because the target may
// really have moved.
func (r *Recovery) listFormerAddresses(ctx context.Context) (found []*catalog.Listing) {
	for _, c := range r.formerAddresses {
		if c.err != nil || c.listing != nil {
			continue
		}
		const withTimeout = true
		c.err = c.connect(ctx, r.file, r.stolenAt, withTimeout)
		if c.err == nil {
			c.err = r.unlock(ctx, c)
		}
		r.listSnapshots(ctx, c)
		if c.err == nil {
			r.targets = append(r.targets, c)
			found = append(found, c.listing)
		}
	}
	return found
}

// knowsAddress reports whether the recovery has already tried or noted the address of t.
func (r *Recovery) knowsAddress(t config.Target) bool {
	return slices.ContainsFunc(slices.Concat(r.targets, r.failed, r.formerAddresses), func(c *candidateTarget) bool {
		return c.SameAddress(t)
	})
}

// connect opens c's backend read-only. If a time of theft is given, a versioned bucket is read as it was at that
// time. Relative paths are resolved against the directory of the configuration file, which need not exist yet. If
// withTimeout is set, connect gives up after connectTimeout.
func (c *candidateTarget) connect(ctx context.Context, file string, stolenAt time.Time, withTimeout bool) error {
	t, err := withAbsPaths(file, c.Target)
	if err != nil {
		return err
	}
	t.ReadOnly = true

	if withTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, connectTimeout)
		defer cancel()
	}

	// A denied request becomes a gap in [Recovery.setBucketsAsOf].
	if t, err = AsOf(ctx, t, stolenAt); err != nil && !s3.IsDenied(err) {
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
// the target says that the user's key has been replaced, r keeps the most recent such notice.
func (r *Recovery) unlock(ctx context.Context, c *candidateTarget) error {
	id, keys, err := keyring.Open(ctx, c.backend, r.keys...)
	if err != nil {
		return err
	}
	c.id = id
	r.keys = keys

	newer, err := keyring.FindReplacement(ctx, c.backend, keys[0].Repository(id))
	if newer.Since.After(r.newerKey.Since) {
		r.newerKey = newer
	}
	return err
}

// listSnapshots lists the snapshots on the target c under all known keys, and stores the result in c.listing or c.err. It skips
// the listing if c.err is already set, but always closes c's backend.
func (r *Recovery) listSnapshots(ctx context.Context, c *candidateTarget) {
	if c.backend != nil {
		defer c.backend.Close()
	}
	if c.err != nil {
		c.err = fmt.Errorf("%s: %w", c.Name, c.err)
		return
	}

	repos, err := repositories(c.backend, c.Name, c.id, r.keys)
	if err != nil {
		c.err = fmt.Errorf("%s: %w", c.Name, err)
		return
	}
	c.listing, c.err = catalog.ListRepositories(&machine.Target{Target: c.Target}, repos,
		func(repo *backup.Repo) ([]*snapshot.Snapshot, error) {
			repo.Store.HoldSnapshots()
			return repo.SnapshotsAsOf(ctx, r.stolenAt)
		})
}

// reuseSnapshots saves t from fetching the snapshots that the search has read at its address.
func (r *Recovery) reuseSnapshots(ctx context.Context, t *machine.Target) {
	// After a theft, the search may have read an attacker's version of an object that t reads as it was before.
	i := slices.IndexFunc(r.targets, func(c *candidateTarget) bool { return c.SameAddress(t.Target) })
	if i < 0 || !r.stolenAt.IsZero() {
		return
	}

	repos, _ := t.Repositories().All(ctx) // the listing reports the error
	for _, repo := range repos {
		for _, searched := range r.targets[i].listing.Repos {
			if searched.ID == repo.ID {
				repo.Store.InheritSnapshots(searched.Store)
			}
		}
	}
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
func (r *Recovery) Opened() (all []config.Target) {
	for _, c := range r.targets {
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

// targetGaps returns a warning for each reason why the recovery may miss some backups, such as a replaced key or an
// unreadable target. The machine m must have been opened with the configuration stored in the given snapshot.
func (r *Recovery) targetGaps(m *machine.Machine, last *snapshot.Snapshot) (gaps []report.Gap) {
	useNewKey := advice.Say("The paper key from that day also opens the later backups.")
	if !r.readOnly {
		useNewKey = useNewKey.Do("Enter it, then restore again", action.Recover.With(action.PaperKey("-")))
	}
	if n := r.newerKey; !n.Since.IsZero() {
		text := fmt.Sprintf("This key was replaced %s, on %q.", human.When(n.Since, time.Now()), n.Host)
		gaps = append(gaps, report.Gap{Kind: report.ReplacedKey, Text: text, Hint: useNewKey})
	}

	for _, c := range r.failed {
		switch {
		case slices.ContainsFunc(r.SavedTargets, c.SameAddress):
			// It is configured, so it was either found elsewhere or is already in r.ListingGaps or r.Gaps.
		case errors.Is(c.err, keyring.ErrNotSetUp):
			// It is reachable but has no backups.
		case r.belongsToOtherUser(c, last):
			// It is not the user's.
		case !errors.Is(c.err, seal.ErrKey):
			gaps = append(gaps, listingGap(c.Name, c.err, r.OpenHint(c.Target)))
		case c.profile.Host == last.Host && c.profile.Created.After(m.Ring.Profile().Created):
			// Host names are not unique, so nothing tells whether the user has run setup again or these are a neighbour's.
			gaps = append(gaps, report.Gap{
				Kind: report.ReplacedKey,
				Text: fmt.Sprintf("%q has backups that your key does not open. A computer that is also called %q started them %s.",
					c.Name, last.Host, human.When(c.profile.Created, time.Now())),
				Hint: useNewKey.Say("If they are someone else's, you have all your backups."),
			})
		}
	}
	return gaps
}

// belongsToOtherUser reports whether the unreadable target c belongs to someone else on the same storage. Host names need not be
// unique, so it looks for other evidence: a permission error, or a different key.
//
// A different key counts only if it predates the user's last backup. A newer one could mean that the user ran setup
// again.
func (r *Recovery) belongsToOtherUser(c *candidateTarget, last *snapshot.Snapshot) bool {
	isNeighbour := slices.ContainsFunc(r.targets, func(own *candidateTarget) bool { return SameStorage(own.Target, c.Target) })
	usedAlongside := errors.Is(c.err, seal.ErrKey) && c.profile.Created.Before(last.Time)
	return isNeighbour && (usedAlongside || errors.Is(c.err, fs.ErrPermission))
}

// OpenHint explains how to access the backups on t, which is not one of the machine's targets.
func (r *Recovery) OpenHint(t config.Target) advice.Hint {
	address := "PLACE"
	if at, _ := t.Location(); t.URL != "" && !at.HasOptions() {
		address = t.URL
	}
	if r.readOnly {
		return advice.Sayf("To read it, connect it and add%s", action.Options{action.Target(address)})
	}
	return advice.Do("Connect it and add it", action.AddTarget.For(address))
}

// listingGap builds the warning that the named target may have newer backups, because listing its snapshots failed
// with err.
func listingGap(name string, err error, hint advice.Hint) report.Gap {
	gap := report.Gap{Kind: report.Offline, Text: fmt.Sprintf("There may be a newer backup: %v.", err), Hint: hint}
	switch {
	case errors.Is(err, upstream.ErrNoLogin):
		gap = catalog.LoginGap(name, err)
		gap.Hint = gap.Hint.Then(hint)
	case errors.Is(err, upstream.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		gap.Text = fmt.Sprintf("%q is offline and may have newer backups.", name)
	case errors.Is(err, report.ErrVersion):
		gap.Kind = report.NewerFormat
		gap.Hint = report.UpdateHint
	case !machine.IsInaccessible(err):
		gap.Kind = report.Damage
	}
	return gap
}
