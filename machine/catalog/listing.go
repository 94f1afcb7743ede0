package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"coffer/backup"
	"coffer/backup/policy"
	"coffer/backup/snapshot"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/seal"
)

// Listing holds the snapshots on one target, across all keys. The result of [ListTarget] covers every machine, whereas the
// listings in a [Catalog] cover just one.
type Listing struct {
	Target    *machine.Target
	Repos     []*machine.Repository // the newest key first
	Snapshots []*snapshot.Snapshot  // oldest first
	Err       error                 // if not nil, backups are missing or damaged, perhaps the newest one
	Offline   bool                  // the target is offline; names, sizes and times come from this machine's cache
	Pending   bool                  // with Offline: a [Loader] is still waiting for the target, which may only be slow

	// These fields are set once a machine is selected.
	Host   string   // the name of the machine
	Name   string   // Host, followed by an ID if several machines have this name
	Hosts  []string // the names of all machines with backups at the target, the last used first
	OldKey bool     // the machine has no backup with the newest key

	Replaced bool // another machine continues all its backups; only [Listing.Machines] sets it

	repoOf     map[*snapshot.Snapshot]*machine.Repository
	activeRepo seal.ID    // the repository that this machine is known to use
	imported   []*Listing // other machines with imported backups; only set if this machine is selected
}

// ListTarget lists the snapshots of every machine on t, including those encrypted with earlier keys. If asOf is not zero, it
// is the time when a key was stolen, and later uploads are ignored (see [backup.Repo.SnapshotsAsOf]). If t.Machine.ReadOnly is
// set, its AsOf field overrides the argument.
func ListTarget(ctx context.Context, t *machine.Target, asOf time.Time) (*Listing, error) {
	if session := t.Machine.ReadOnly; session != nil {
		asOf = session.AsOf
	}

	repos, err := t.Repositories().All(ctx)
	if err != nil {
		return nil, err
	}
	return ListRepositories(t, repos, func(r *backup.Repo) ([]*snapshot.Snapshot, error) { return r.SnapshotsAsOf(ctx, asOf) })
}

// ListRepositories calls the list function on each repository and merges the snapshots into one listing. During a key rotation,
// it omits a folder's unfinished first backup with the new key, because the old key's snapshots have the same files.
//
// Listing errors are collected in [Listing.Err]. They are returned only if there are no snapshots at all or a
// repository is inaccessible.
func ListRepositories(
	t *machine.Target, repos []*machine.Repository, list func(*backup.Repo) ([]*snapshot.Snapshot, error),
) (*Listing, error) {
	l := &Listing{Target: t, Repos: repos, repoOf: make(map[*snapshot.Snapshot]*machine.Repository)}
	for _, r := range repos {
		all, err := list(r.Repo)
		if err != nil {
			l.Err = errors.Join(l.Err, &listError{repo: r, err: err})
		}
		if len(all) == 0 && machine.IsInaccessible(err) {
			return nil, l.Err // this repository may have the newest backup
		}
		for _, s := range all {
			l.Snapshots = append(l.Snapshots, s)
			l.repoOf[s] = r
		}
	}

	l.Snapshots = snapshotsOf(policy.WithoutUnfinishedFirst(l.policyBackups()))
	slices.SortFunc(l.Snapshots, snapshot.OldestFirst)
	if len(l.Snapshots) == 0 && l.Err != nil {
		return nil, l.Err
	}
	return l, nil
}

// listError says why some backups of a repository cannot be listed.
type listError struct {
	repo *machine.Repository
	err  error
}

func (e *listError) Error() string { return e.repo.Name + ": " + e.err.Error() }

func (e *listError) Unwrap() error { return e.err }

// policyBackups returns l.Snapshots in the form that package policy uses.
func (l *Listing) policyBackups() []policy.Backup {
	all := make([]policy.Backup, len(l.Snapshots))
	for i, s := range l.Snapshots {
		repo := l.repoOf[s]
		all[i] = policy.Backup{Backup: l.candidate(s), KeyAge: repo.KeyAge, KeyInUse: repo.ID == l.activeRepo}
	}
	return all
}

func snapshotsOf(backups []policy.Backup) (all []*snapshot.Snapshot) {
	for _, b := range backups {
		all = append(all, b.Snapshot)
	}
	return all
}

// MergeListings merges the listings of several targets into one, so that [Listing.Machines] can identify machines across
// targets. It requires at least one listing.
func MergeListings(all []*Listing) *Listing {
	joined := &Listing{Target: all[0].Target, repoOf: make(map[*snapshot.Snapshot]*machine.Repository)}
	for _, l := range all {
		joined.Repos = append(joined.Repos, l.Repos...)
		joined.Snapshots = append(joined.Snapshots, l.Snapshots...)
		maps.Copy(joined.repoOf, l.repoOf)
	}
	slices.SortStableFunc(joined.Snapshots, snapshot.OldestFirst)
	return joined
}

// Repo returns the repository that contains s, one of l.Snapshots.
func (l *Listing) Repo(s *snapshot.Snapshot) *machine.Repository { return l.repoOf[s] }

// snapshotsIn returns the subset of l.Snapshots stored in r.
func (l *Listing) snapshotsIn(r *machine.Repository) []*snapshot.Snapshot {
	return slices.DeleteFunc(slices.Clone(l.Snapshots), func(s *snapshot.Snapshot) bool { return l.repoOf[s] != r })
}

// Own returns the subset of l.Snapshots that belongs to this machine.
func (l *Listing) Own() (all []*snapshot.Snapshot) {
	for _, r := range l.Repos {
		all = append(all, r.Own(l.snapshotsIn(r))...)
	}
	slices.SortFunc(all, snapshot.OldestFirst)
	return all
}

// forMachine returns a copy of l restricted to the machine named host, or to this machine if host is "". If that leaves
// no snapshots, the error lists the machines that have some.
func (l Listing) forMachine(host string) (*Listing, error) {
	t := l.Target
	all := l.Snapshots
	machines := l.Machines()
	replaced := l.lineageNamed(host)

	own := l.Own()
	l.Host = cmp.Or(host, t.Machine.Settings.Host)
	l.Snapshots = own
	l.activeRepo = t.State().ActiveRepo
	for _, x := range machines {
		l.Hosts = append(l.Hosts, x.Name)

		hasImports := slices.ContainsFunc(x.Snapshots, func(s *snapshot.Snapshot) bool { return s.Origin != "" })
		if host == "" && hasImports && !slices.Contains(own, x.newest()) {
			x.Offline = l.Offline
			l.imported = append(l.imported, x)
		}
	}

	named := machinesNamed(machines, l.Host)
	if host != "" {
		// If this machine and another one have the name, the user means the other one.
		others := slices.DeleteFunc(slices.Clone(named), func(x *Listing) bool {
			return slices.Contains(l.Snapshots, x.newest())
		})
		if len(others) > 0 {
			named = others
		}
		if len(named) > 1 {
			return nil, ambiguousHostError(named)
		}
		l.Snapshots = replaced
		if len(named) == 1 {
			l.Snapshots = named[0].Snapshots
		}
	}

	switch {
	case len(l.Snapshots) > 0:
		return &l, nil
	case len(named) > 0:
		return nil, errhint.With(fmt.Errorf("%s: %w", t.Name, ErrSameHostName),
			"If those backups are yours, add --from "+human.ShellArg(l.Host))
	case host != "" && len(all) > 0:
		return nil, errhint.With(fmt.Errorf("%s: %w %s", t.Name, ErrNoMachine, host),
			"There are backups of "+strings.Join(l.Hosts, ", ")+".")
	}
	return nil, fmt.Errorf("%s: %w of %s", t.Name, ErrNoBackups, l.Host)
}

// Namesakes returns the names of the other machines at the target that have the same host name as the listed one. They may
// be this machine before it lost its state folder.
func (l *Listing) Namesakes() []string {
	return slices.DeleteFunc(slices.Clone(l.Hosts), func(name string) bool { return !strings.HasPrefix(name, l.Host+" ") })
}

// ambiguousHostError returns the error for an ambiguous host name, with a hint that lists the --from option for each
// matching machine.
func ambiguousHostError(named []*Listing) error {
	hint := "Choose one:"
	for _, l := range named {
		_, _, last := l.Totals()
		hint += fmt.Sprintf("\n--from %s, last saved %s", human.ShellArg(l.Name), human.When(last, time.Now()))
	}
	return errhint.With(fmt.Errorf("%w %q", ErrAmbiguousHost, named[0].Host), hint)
}

// dropAfter truncates l after the snapshot with the given ID prefix, dropping all newer snapshots.
func (l *Listing) dropAfter(id string) error {
	i := slices.IndexFunc(l.Snapshots, func(s *snapshot.Snapshot) bool { return strings.HasPrefix(s.ID, id) })
	if i < 0 {
		return fmt.Errorf("%s: %q: %w", l.Target.Name, id, snapshot.ErrNoSnapshot)
	}
	l.Snapshots = l.Snapshots[:i+1]
	return nil
}

// prefetchGroup is the number of backups whose directories are fetched together.
const prefetchGroup = 64

// newestFirst iterates over l.Snapshots in reverse, yielding each index and snapshot. As it goes, it prefetches
// directory metadata in batches for the snapshots that may contain path, or for all snapshots if path is empty.
func (l *Listing) newestFirst(ctx context.Context, path string) iter.Seq2[int, *snapshot.Snapshot] {
	return func(yield func(int, *snapshot.Snapshot) bool) {
		for i, s := range slices.Backward(l.Snapshots) {
			// Include one extra snapshot, because comparisons also read the previous one.
			if (len(l.Snapshots)-1-i)%prefetchGroup == 0 {
				l.prefetch(ctx, l.Snapshots[max(0, i-prefetchGroup):i+1], path)
			}
			if !yield(i, s) {
				return
			}
		}
	}
}

// prefetch loads the directory metadata of the given snapshots ahead of use. If path is not empty, it skips the
// snapshots that cannot contain path.
func (l *Listing) prefetch(ctx context.Context, group []*snapshot.Snapshot, path string) {
	byRepo := make(map[*machine.Repository][]*snapshot.Snapshot)
	for _, s := range group {
		if _, inside := pathIn(s, path); inside || path == "" {
			byRepo[l.Repo(s)] = append(byRepo[l.Repo(s)], s)
		}
	}
	for repo, backups := range byRepo {
		repo.Prefetch(ctx, backups)
	}
}
