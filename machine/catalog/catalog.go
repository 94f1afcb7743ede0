// Package catalog lists, searches and restores the snapshots of one machine. It merges all targets and keys, so
// callers only need to supply a path and a time.
//
// A restore (see [Catalog.Restore]) has four steps:
//
//  1. List: [Open] fetches a [Listing] from each target (catalog.go, listing.go).
//  2. Choose: [Catalog.Plan] uses package choose to pick a snapshot for each entry of the plan (plan.go).
//  3. Write: package restore writes each entry to disk (write.go).
//  4. Report: the result lists its gaps, each with a suggested remedy (report.go).
//
// A [PlanEntry] is the requested path or a source nested inside it. A gap is a known reason why files may be missing or
// outdated. A snapshot is untrusted, and ignored by default, if it uses an older key but claims to be later than one
// with a newer key, because an attacker with the old key could have forged it. The same goes for a stolen machine's
// snapshot that is later than those on the target that the user chose for the recovery.
package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/upstream"
)

var (
	// ErrNoBackups means that a target has no backups of the machine that [Query] selects.
	ErrNoBackups = errors.New("there are no backups")
	// ErrSameHostName means that only a machine of the same name has backups at a target. It may be
	// this machine, if its state folder was lost.
	ErrSameHostName = fmt.Errorf("%w of this computer, but there are some with its name", ErrNoBackups)
	// ErrNoMachine means that a target has snapshots, but none from the machine selected by [Query]. The error's hint
	// lists the available machines.
	ErrNoMachine = fmt.Errorf("%w of", ErrNoBackups)
	// ErrAmbiguousHost means that several machines have the name in [Query]. The hint lists them.
	ErrAmbiguousHost = errors.New("there are several computers with the name")
	// ErrNotBackedUp means that no backup contains the path.
	ErrNotBackedUp = choose.ErrNotBackedUp
)

// Catalog holds one machine's snapshots, as one [Listing] per target. Lookups and searches cover all of them.
type Catalog struct {
	Machine         *machine.Machine // this one, which need not be the one whose backups these are
	Primary         *Listing         // of the target with the newest backup; see [Catalog.Current]
	OfflineUnlisted []string         // offline targets that were not listed, and may have newer backups

	// Untrusted lists the possibly forged snapshots, oldest first. They can be selected only through [Query.UntilID].
	Untrusted []*snapshot.Snapshot

	query          Query
	openedAt       time.Time
	listings       []*Listing       // one for each target that has backups of the machine, beginning with Primary
	cachedListings []*Listing       // the same for the targets in OfflineUnlisted, from the cache
	offline        []offlineTarget  // all offline targets
	listErrors     []error          // one for each target with damaged or missing snapshots
	offlineErrors  map[string]error // why each target in OfflineUnlisted was not listed
}

// Query selects backups. The zero value selects the backups of this machine at all targets.
type Query struct {
	Target  string // its name or address
	Host    string // the name of another machine, as in [Listing.Host] or [Listing.Name]
	UntilID string // the ID of the last backup to use

	// At is the time that the user has asked for, if any. It selects nothing; see [Catalog.CheckTime].
	At time.Time

	// Wait is how long to wait for a target before falling back to the local cache. If it is 0, Open waits until at
	// least one target responds and does not fall back.
	Wait time.Duration

	// UnusedTargets lists the targets that a recovery reads but will not add to the configuration.
	UnusedTargets []string
}

// slowTargetTimeout is how long to wait for the other targets after the first one has responded.
const slowTargetTimeout = 10 * time.Second

// Open lists the snapshots selected by q, querying all targets concurrently.
func Open(ctx context.Context, m *machine.Machine, q Query) (*Catalog, error) {
	start := time.Now()
	targets := m.Targets()
	if q.Target != "" {
		t, err := m.Target(q.Target)
		if err != nil {
			return nil, err
		}
		targets = []*machine.Target{t}
	}

	found, errs := listAll(ctx, targets, q)
	return assemble(ctx, m, q, start, targets, found, errs)
}

// assemble makes a catalog from the listing or the error of each target. It may remove snapshots from the listings.
func assemble(
	ctx context.Context, m *machine.Machine, q Query, start time.Time, targets []*machine.Target, found []*Listing, errs []error,
) (*Catalog, error) {
	// Unless the user asked for a specific snapshot, remove those that an attacker may have forged.
	var untrusted []*snapshot.Snapshot
	if q.UntilID == "" {
		listings := slices.DeleteFunc(slices.Clone(found), func(l *Listing) bool { return l == nil })
		untrusted = append(removeUnchosen(listings), removeUntrusted(policy.Overlap, listings...)...)
		slices.SortFunc(untrusted, snapshot.OldestFirst)
	}

	cat := &Catalog{Machine: m, Untrusted: untrusted, query: q, openedAt: start, offlineErrors: make(map[string]error)}
	for i, l := range found {
		if err := cat.add(targets[i], l, errs[i]); err != nil {
			return nil, err
		}
	}
	if len(cat.listings) == 0 {
		return nil, cmp.Or(offlineError(ctx, targets, q, errs), errors.Join(errs...))
	}

	cat.Primary = cat.listingOf(cat.Current(time.Time{})[0].Snapshot)
	i := slices.Index(cat.listings, cat.Primary)
	cat.listings[0], cat.listings[i] = cat.Primary, cat.listings[0]

	if q.UntilID == "" {
		cat.loadOffline(ctx)
	}
	return cat, nil
}

// CheckTime refuses a [Query.At] on a day that has not begun. If a snapshot is dated that day or later, the clock is behind
// instead, which must not prevent a restore.
func (cat *Catalog) CheckTime() error {
	at := cat.query.At
	err := human.CheckDayBegun(at, time.Now())
	if err == nil {
		return nil
	}
	for _, b := range cat.candidates() {
		if human.CheckDayBegun(at, b.Time.In(at.Location())) == nil {
			return nil
		}
	}
	return err
}

// add records the result of listing t: its snapshots, any damage, or that it is unreachable. A target that simply has
// no matching snapshots is ignored. The only error returned is [ErrAmbiguousHost], which requires the user to choose a
// machine.
func (cat *Catalog) add(t *machine.Target, found *Listing, err error) error {
	switch {
	case found != nil:
		if len(found.Snapshots) > 0 {
			cat.listings = append(cat.listings, found)
		}
		if found.Err != nil {
			cat.listErrors = append(cat.listErrors, found.Err)
		}
	case errors.Is(err, ErrAmbiguousHost):
		return err
	case errors.Is(err, snapshot.ErrBadSnapshot), errors.Is(err, snapshot.ErrRollback),
		errors.Is(err, report.ErrVersion):
		cat.listErrors = append(cat.listErrors, err)
	case !errors.Is(err, ErrNoBackups) && !errors.Is(err, snapshot.ErrNoSnapshot):
		cat.OfflineUnlisted = append(cat.OfflineUnlisted, t.Name)
		cat.offlineErrors[t.Name] = t.Explain(err)
	}
	return nil
}

// TargetsWithMore returns the names of the targets that have more snapshots than cat.Primary, or snapshots of a source that it
// lacks.
func (cat *Catalog) TargetsWithMore() (names []string) {
	here := cat.Primary.Sources()
	lacks := func(source string) bool { return !slices.Contains(here, source) }
	for _, other := range cat.listings {
		if len(other.Snapshots) > len(cat.Primary.Snapshots) || slices.ContainsFunc(other.Sources(), lacks) {
			names = append(names, other.Target.Name)
		}
	}
	return names
}

// listAll lists all targets concurrently and returns a listing or an error for each.
func listAll(ctx context.Context, targets []*machine.Target, q Query) ([]*Listing, []error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type response struct {
		index   int
		listing *Listing
		err     error
	}
	responses := make(chan response, len(targets))
	found, errs := make([]*Listing, len(targets)), make([]error, len(targets))
	for i, t := range targets {
		errs[i] = fmt.Errorf("%s: %w", t.Name, upstream.ErrUnavailable)
		go func() {
			l, err := listMachine(ctx, t, q.Host)
			if err == nil && q.UntilID != "" {
				err = l.dropAfter(q.UntilID)
			}
			if err != nil {
				l = nil
			}
			responses <- response{i, l, err}
		}()
	}

	// The wait ends after q.Wait, or else some time after the first good response. A target that has not responded by then
	// keeps the error from above.
	var deadline <-chan time.Time
	if q.Wait > 0 {
		deadline = time.After(q.Wait)
	}
collect:
	for range targets {
		select {
		case a := <-responses:
			found[a.index], errs[a.index] = a.listing, a.err
			if a.err == nil && deadline == nil {
				deadline = time.After(slowTargetTimeout)
			}
		case <-deadline:
			break collect
		case <-ctx.Done(): // a network disk that hangs ignores ctx
			break collect
		}
	}

	if q.Wait > 0 {
		fillFromCache(ctx, targets, q, found, errs)
	}
	return found, errs
}

// listMachine lists the snapshots on t that belong to the machine named host, or to this machine if host is empty.
func listMachine(ctx context.Context, t *machine.Target, host string) (*Listing, error) {
	all, err := ListTarget(ctx, t, time.Time{})
	if err != nil {
		return nil, err
	}

	l, err := all.forMachine(host)
	if errors.Is(err, ErrNoBackups) && all.Err != nil {
		// The backups that cannot be read may be those of the machine.
		return nil, errors.Join(all.Err, err)
	}
	return l, err
}

// LocalDir returns the local path that corresponds to the root of s. A source such as "~/Documents" resolves to the
// current user's home directory, even if the snapshot was made in a different one.
func LocalDir(s *snapshot.Snapshot) string {
	top := s.TopDir()
	here, err := config.Expand("/", s.Source)
	isPath := filepath.IsAbs(s.Source) || strings.HasPrefix(s.Source, "~")
	switch {
	case err != nil || !isPath:
		return top
	case s.File() != "": // also for the output of a command
		return filepath.Dir(here)
	case strings.HasPrefix(s.Source, "~"):
		return here
	}
	return top
}

// pathIn converts a local path to the corresponding path inside the snapshot s, and reports whether s covers that
// path. A snapshot of a single file does not cover the file's directory.
func pathIn(s *snapshot.Snapshot, path string) (string, bool) {
	return choose.Backup{Snapshot: s, LocalDir: LocalDir(s)}.SnapshotPath(path)
}

// ofThisMachine reports whether cat holds this machine's own snapshots. It returns false in a read-only session, and if
// the user selected a machine by name.
func (cat *Catalog) ofThisMachine() bool { return cat.query.Host == "" && cat.Machine.ReadOnly == nil }
