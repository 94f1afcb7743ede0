package catalog

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"coffer/backup/choose"
	"coffer/backup/policy"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/apps"
)

// candidates returns the snapshots on all targets, oldest first. Those on unreachable targets come from the cache and
// have Offline set.
func (cat *Catalog) candidates() []choose.Backup {
	var all []choose.Backup
	for _, in := range slices.Concat(cat.listings, cat.cachedListings) {
		for _, s := range in.Snapshots {
			all = append(all, in.candidate(s))
		}
	}
	slices.SortStableFunc(all, func(a, b choose.Backup) int { return snapshot.OldestFirst(a.Snapshot, b.Snapshot) })
	return all
}

// candidate converts s, one of l.Snapshots, to the form that package choose uses to select snapshots for a restore.
func (l *Listing) candidate(s *snapshot.Snapshot) choose.Backup {
	b := choose.Backup{Snapshot: s, LocalDir: LocalDir(s), Repo: l.repoOf[s]}
	if l.Offline {
		b.Offline = l.Target.Name
	}
	return b
}

// browsable returns the snapshots that the user can browse with [Catalog.At] and [Catalog.Current]. With [Query.Wait], these
// include cached snapshots of offline targets. All are marked as online, so that snapshot selection does not skip them.
func (cat *Catalog) browsable() []choose.Backup {
	var all []choose.Backup
	for _, in := range cat.listings {
		for _, s := range in.Snapshots {
			b := in.candidate(s)
			b.Offline = ""
			all = append(all, b)
		}
	}
	return all
}

// listingOf returns the listing that contains the snapshot s, which must come from [Catalog.candidates].
func (cat *Catalog) listingOf(s *snapshot.Snapshot) *Listing {
	all := slices.Concat(cat.listings, cat.cachedListings)
	return all[slices.IndexFunc(all, func(in *Listing) bool { return in.repoOf[s] != nil })]
}

// versionIn looks up a local path in the snapshot s, which must come from [Catalog.candidates]. It returns
// [snapshot.ErrNoPath] if s does not contain the path.
func (cat *Catalog) versionIn(ctx context.Context, s *snapshot.Snapshot, path string) (Version, error) {
	in := cat.listingOf(s)
	inside, ok := pathIn(s, path)
	if !ok {
		return Version{}, snapshot.ErrNoPath
	}

	e, err := in.Repo(s).Stat(ctx, s, inside)
	if err != nil {
		return Version{}, err
	}
	return Version{Time: s.Time, Entry: e, Snapshot: s, SnapshotPath: inside, Listing: in}, nil
}

// versionOf converts a [choose.Selection] to a [Version], adding the target that holds the snapshot.
func (cat *Catalog) versionOf(p choose.Selection) Version {
	s := p.Backup.Snapshot
	return Version{Time: s.Time, Entry: p.Entry, Snapshot: s, SnapshotPath: p.Name, Listing: cat.listingOf(s), Deleted: p.Deleted}
}

// Repository returns the repository that has s, which may be at any target.
func (cat *Catalog) Repository(s *snapshot.Snapshot) *machine.Repository {
	return cat.listingOf(s).Repo(s)
}

// ListingOf returns the listing that has the backup b, which must come from cat.
func (cat *Catalog) ListingOf(b choose.Backup) *Listing { return cat.listingOf(b.Snapshot) }

// Current returns each source's current snapshot as of the given time (zero means now), newest first. This is normally
// the latest complete snapshot. If an unfinished backup builds on it, that backup is returned instead.
func (cat *Catalog) Current(until time.Time) []choose.Backup {
	return choose.Current(cat.browsable(), until)
}

// At returns the version of path that a restore would choose as of the given time, where zero means now. Other
// sources nested inside path are not considered. It returns [ErrNotBackedUp] if the path was not backed up or did not
// exist at that time, and [report.ErrNeverSaved] if the path existed but was unreadable.
//
// If [Query.Wait] is set, the version may be on an offline target, although an identical version on a reachable target
// is preferred.
func (cat *Catalog) At(ctx context.Context, path string, until time.Time) (Version, error) {
	r := cat.request(path, until)
	p, err := choose.TopSelection(ctx, cat.browsable(), r)
	if err != nil {
		return Version{}, pathError(path, err)
	}

	v := cat.versionOf(p)
	if !v.Listing.Offline {
		return v, nil
	}

	// If no reachable target has the path, the caller asks the user to connect v's target.
	p, err = choose.TopSelection(ctx, cat.candidates(), r)
	if err != nil {
		return v, ctx.Err()
	}
	reachable := cat.versionOf(p)
	if reachable.sameContent(&v) {
		return reachable, nil
	}
	return v, nil
}

// pathError prefixes path to those errors from package choose that do not already mention it.
func pathError(path string, err error) error {
	if errors.Is(err, ErrNotBackedUp) || errors.Is(err, report.ErrNeverSaved) {
		return fmt.Errorf("%s: %w", config.FolderName(path), err)
	}
	return err
}

// request builds the [choose.Request] that selects the snapshots for restoring path. It includes any snapshot that the
// user named explicitly. The configured exclusions apply only to this machine's own snapshots.
func (cat *Catalog) request(path string, until time.Time) choose.Request {
	r := choose.Request{Path: path, Until: until, PathOf: localPath}
	if cat.query.UntilID != "" {
		r.Explicit = cat.Primary.newest()
	}
	if cat.query.Host == "" {
		r.Watermarks = cat.Machine.LocalState().Placeholder().Succession
		r.Excluded = excludedBySettings(cat.Machine.Settings)
	}
	return r
}

// localPath returns the path of a source on this machine.
func localPath(source string) string {
	path, err := config.Expand("/", source)
	if err != nil {
		return source
	}
	return path
}

// excludedBySettings returns a function for [choose.Request.Excluded]. It reports whether the settings exclude a file from the
// backups of a source, by a pattern or by its size.
func excludedBySettings(settings *config.Settings) func(source, path string, size int64) bool {
	rules := make(map[string]ignore.Rules)
	return func(source, path string, size int64) bool {
		i := slices.IndexFunc(settings.Folders, func(f config.Folder) bool { return f.Name == source })
		if i < 0 {
			return false
		}

		f := settings.Folders[i]
		if _, known := rules[source]; !known {
			rules[source] = ignore.Folder(f.Path, slices.Concat(f.Exclude, apps.DumpedExcludes(settings, f.Path)))
		}
		rel, err := filepath.Rel(f.Path, path)
		if err != nil || rel == "." {
			return false
		}
		tooLarge := f.ExcludeLarger > 0 && size > int64(f.ExcludeLarger)
		return tooLarge || rules[source].Excludes(filepath.ToSlash(rel), false)
	}
}

// Plan says which backups a restore reads, and which files it may lack.
type Plan struct {
	Entries []PlanEntry // outermost first; the first one has the requested path
	Gaps    []report.Gap
	Notes   []report.Gap // remarks that do not make the restore incomplete

	// Suggestions has an older snapshot for each entry that looks encrypted, or from which many files were deleted. Each
	// also appears in Gaps or Notes.
	Suggestions []Suggestion

	skippedSystem []PlanEntry // system folders of another machine, which the restore skips entirely
}

// PlanEntry is a path and the version to restore it from. It excludes any entries nested inside it.
type PlanEntry struct {
	Version
	Path string // on this machine

	selection  choose.Selection
	inspection policy.Inspection

	// A restore of the entry skips the system folders, except for the directories above the wanted paths.
	skipsSystem bool
	wanted      []string

	missingDisks []string // names in the snapshot that a restore leaves alone
	keepsLogins  bool     // see [Catalog.keepsLogins]

	onlyNames map[string]bool // if not nil, a restore writes only these names of the snapshot
}

// Skips reports whether restoring p should skip the named file or directory, because another plan entry restores it
// from its own snapshot.
func (p PlanEntry) Skips(name string, dir bool) bool { return p.selection.Skips(name, dir) }

// Plan chooses the snapshots from which to restore o.Path as of o.At, using only reachable targets. The plan also warns
// about files that may be missing, and suggests commands that restore them to the same destination. Plan returns the
// same errors as [Catalog.At].
func (cat *Catalog) Plan(ctx context.Context, o RestoreOptions) (Plan, error) {
	if !cat.namesTime(o) {
		if err := cat.checkMoved(ctx, o.Path); err != nil {
			return Plan{}, err
		}
	}

	r := cat.request(o.Path, o.At)
	r.Earlier = sync.OnceValue(func() []choose.Backup { return cat.trustedUpTo(ctx, r.Explicit) })
	chosen, err := choose.Choose(ctx, cat.candidates(), r)
	if err != nil {
		return Plan{}, pathError(o.Path, err)
	}

	plan := Plan{Notes: chosen.Notes}
	if session := cat.Machine.ReadOnly; session != nil && cat.query.UntilID == "" {
		plan.Gaps = slices.Clone(session.Gaps)
	}
	for _, p := range chosen.Selections {
		plan.Entries = append(plan.Entries, PlanEntry{Version: cat.versionOf(p), Path: p.Path, selection: p})
	}
	for _, g := range chosen.Gaps {
		plan.Gaps = append(plan.Gaps, cat.withHint(g, o))
	}
	for _, p := range plan.Entries {
		if !cat.isNamedByID(p.Snapshot) {
			plan.Gaps = append(plan.Gaps, cat.hiddenSnapshotGaps(p.Snapshot, o)...)
		}
	}

	findings := cat.linkGaps(ctx, plan.Entries[0])
	for i := range plan.Entries {
		p := &plan.Entries[i]
		p.inspection = cat.inspect(ctx, *p)
		findings = append(findings, cat.addFindings(&plan, *p, o)...)
	}
	plan.Gaps = report.Distinct(append(findings, plan.Gaps...))
	return plan, ctx.Err()
}

// trustedUpTo returns the trusted snapshots of all targets that are not later than s. A catalog for a named snapshot does not
// have them, because it lists only that snapshot's target.
func (cat *Catalog) trustedUpTo(ctx context.Context, s *snapshot.Snapshot) []choose.Backup {
	query := cat.query
	query.UntilID = ""
	full, err := Open(ctx, cat.Machine, query)
	if err != nil {
		return nil // the gap is still reported, but points to no copy
	}
	return slices.DeleteFunc(full.candidates(), func(b choose.Backup) bool { return b.Order().After(s.Order()) })
}

// isNamedByID reports whether the user selected s by its ID.
func (cat *Catalog) isNamedByID(s *snapshot.Snapshot) bool {
	return cat.query.UntilID != "" && s == cat.Primary.newest()
}

// Offline returns the names of the unreachable targets, including those listed from the cache.
func (cat *Catalog) Offline() []string {
	var names []string
	for _, t := range cat.offline {
		names = append(names, t.name)
	}
	return names
}
