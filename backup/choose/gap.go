package choose

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/human"
	"coffer/internal/subpath"
)

// Gap is a reason why a plan may have missing or outdated files. It carries no hint, since hints depend on the front
// end.
type Gap struct {
	report.Gap
	Path  string // has newer or missing files in Other
	Other Backup // has these files, if such a backup is known

	// OnlyMissing means that Other may also have older versions than the plan, so it must not replace any file.
	OnlyMissing bool

	// Absent means that the plan lacks files at Path, so even an exact restore leaves those as they are.
	Absent bool
}

func newGap(kind report.GapKind, format string, args ...any) Gap {
	return Gap{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

func neverSaved(path string) Gap {
	return newGap(report.NeverSaved, "A later backup could not read %s, so this version may be outdated.", path)
}

// NoBackup returns the warning that files may be missing because a source has no backup.
func NoBackup(source string) Gap {
	return newGap(report.NoBackup, "%s has no backup of its own here, so files may be missing.", source)
}

// Offline returns the warning that an unreachable target may have newer files.
func Offline(target string) Gap {
	return newGap(report.Offline, "%q is offline and may have newer files.", target)
}

// Unreadable returns the warning that the directories of the snapshot b cannot be read because of err.
func Unreadable(b Backup, err error) Gap {
	if b.Offline != "" {
		return Offline(b.Offline)
	}

	kind := report.NotRead
	if report.IsLost(err) {
		kind = report.Damage
	} else if errors.Is(err, report.ErrVersion) {
		kind = report.NewerFormat
	}
	return newGap(kind, "The backup of %s from %s cannot be read: %v.", b.Source, human.When(b.Time, time.Now()), err)
}

// findGaps returns the distinct reasons why restoring the given selections may leave files missing or outdated.
// selections[0] must be the one for the requested path.
func (c *chooser) findGaps(ctx context.Context, selections []Selection) (gaps []Gap) {
	for _, p := range selections {
		c.checkUnread(ctx, p)
	}
	if !c.onlyExplicit {
		c.checkNoBackup(ctx, selections[0])
		for _, p := range selections {
			c.checkNewer(ctx, p)
			c.checkMisdated(ctx, p)
			c.checkUnrestored(ctx, p)
		}
	}

	// A backup that cannot be read may have failed for several selections.
	for _, g := range c.gaps {
		if !slices.ContainsFunc(gaps, g.equal) {
			gaps = append(gaps, g)
		}
	}
	return gaps
}

// unfinished reports whether b is a checkpoint (incomplete snapshot) with no earlier complete snapshot to inherit
// files from. Such a checkpoint may lack any file, not just recent ones.
func (c *chooser) unfinished(b Backup) bool {
	return b.Incomplete && !slices.ContainsFunc(c.all, func(earlier Backup) bool {
		return !earlier.Incomplete && earlier.Source == b.Source && b.after(earlier) && b.continues(earlier)
	})
}

// checkUnfinished records a warning if the folder p is restored from a first backup that never finished. A single file
// needs no warning, because even an unfinished backup contains only whole files.
func (c *chooser) checkUnfinished(ctx context.Context, p Selection) {
	if !p.Entry.Dir() || !c.unfinished(p.Backup) {
		return
	}

	// A snapshot of an enclosing folder may have the missing files.
	g := newGap(report.Unfinished, "The first backup of %s did not finish, so files are missing.", p.Backup.Source)
	for _, b := range c.candidates(p.Path) {
		if c.unfinished(b) {
			continue
		}
		if _, err := selectIn(ctx, b, p.Path); err == nil {
			g.Path = p.Path
			g.Other = b
			break
		}
	}
	c.gaps = append(c.gaps, g)
}

// alternativesByClock returns the backups that may be the right ones for the time until although last was taken,
// because a clock was set back around it. The result is sorted newest first. doubtful can be true even if there are
// none.
func alternativesByClock(backups []Backup, last Backup, until time.Time) (alternatives []Backup, doubtful bool) {
	if last.Time.Equal(until) {
		return nil, false
	}

	// Up to the first backup that is dated after until, the order agrees with the clock. One that is dated in the future
	// proves nothing, unless until is too, because the clock is still behind.
	now := time.Now()
	var agreeing []Backup
	for _, b := range slices.Backward(newestFirst(backups, time.Time{})) {
		if !b.Time.After(until) {
			agreeing = append(agreeing, b)
		} else if !b.Time.After(now) || until.After(now) {
			break
		}
	}
	slices.Reverse(agreeing)

	if i := slices.IndexFunc(agreeing, func(b Backup) bool { return b.Order().Equal(last.Order()) }); i >= 0 {
		return agreeing[:i], i > 0
	}
	return agreeing, true
}

// checkMisdated records a warning if another backup than p's may be the one from the requested time, and has other files.
func (c *chooser) checkMisdated(ctx context.Context, p Selection) {
	if !c.clockWasWrong {
		return
	}

	i := slices.IndexFunc(c.alternatives, func(b Backup) bool { return b.Source == p.Backup.Source })
	if len(c.alternatives) == 0 {
		c.gaps = append(c.gaps, newGap(report.Newer, "The clock was set back, so this backup may be later than it says."))
	}
	if i < 0 {
		return
	}
	b := c.alternatives[i]
	if _, differs, err := compareAt(ctx, p.Backup, b, p.Name); err == nil && !differs {
		return
	}

	g := newGap(report.Newer, "The clock was set back, so the backup%s that is dated %s may be the one that you want.",
		b.offlineSuffix(), when(b.Time))
	g.Path = p.Path
	g.Other = b
	c.gaps = append(c.gaps, g)
}

// checkNoBackup records a warning for each configured source inside top.Path that has no usable backup.
func (c *chooser) checkNoBackup(ctx context.Context, top Selection) {
	if !top.Entry.Dir() {
		return
	}

	for _, source := range sourcesWithoutBackup(c.all[0], c.current) {
		path := source
		if c.PathOf != nil {
			path = c.PathOf(source)
		}
		if subpath.Contains(top.Path, path) {
			g := NoBackup(source)
			g.Path = path
			g.Other = c.backupWithExcludedFiles(ctx, source, path)
			c.gaps = append(c.gaps, g)
		}
	}
}

// backupWithExcludedFiles looks for old copies of a source that has no backup of its own yet. Backups of a parent folder
// may have saved its files before they were excluded there. It returns the newest such backup. The result is zero if
// there is none, or if the restore already uses it.
func (c *chooser) backupWithExcludedFiles(ctx context.Context, source, path string) Backup {
	if c.Excluded == nil {
		return Backup{}
	}

	// The first candidate is the backup that the restore takes.
	for i, b := range c.candidates(path) {
		if c.hasExcluded(ctx, b, path) {
			if i == 0 {
				break
			}
			return b
		}

		// Files that were already excluded before the source was added are not expected back.
		if !b.ListsSource(source) && !b.Incomplete {
			break
		}
	}
	return Backup{}
}

// hasExcluded reports whether the snapshot b has a file under path that the current exclusion rules would exclude.
// Errors are ignored, because the result only adds advice to a warning that is shown anyway.
func (c *chooser) hasExcluded(ctx context.Context, b Backup, path string) (found bool) {
	name, _ := b.SnapshotPath(path)
	_ = b.Repo.Walk(ctx, b.Snapshot, name, func(name string, e snapshot.Entry) error {
		found = found || (e.Type == "file" && c.Excluded(b.Source, filepath.Join(b.LocalDir, name), e.Size))
		return nil
	})
	return found
}

// SourcesWithoutBackup returns the sources that were configured as of the newest snapshot but have no snapshot themselves.
func SourcesWithoutBackup(backups []Backup) []string {
	if len(backups) == 0 {
		return nil
	}
	return sourcesWithoutBackup(newestFirst(backups, time.Time{})[0], backups)
}

// sourcesWithoutBackup returns the configured sources that have no snapshot among the given backups. It takes the list of
// configured sources from its first argument, the newest backup.
func sourcesWithoutBackup(newest Backup, backups []Backup) []string {
	return slices.DeleteFunc(slices.Clone(newest.Sources), func(source string) bool {
		return slices.ContainsFunc(backups, func(b Backup) bool { return b.Source == source })
	})
}

// checkNewer records a warning for each later snapshot that has newer files than p, the subtree being restored. A
// later snapshot may have been passed over because it is incomplete, is on an offline target, or is a backup of an
// enclosing folder.
func (c *chooser) checkNewer(ctx context.Context, p Selection) {
	// A series contains the backups of one source in one repository. Only its newest backup with the path is compared.
	type series struct {
		source string
		repo   Lookup
	}
	compared := make(map[series]bool)
	finished := make(map[string]bool)

	for _, b := range c.all {
		if !b.after(p.Backup) {
			break
		}
		if finished[b.Source] || compared[series{b.Source, b.Repo}] {
			continue
		}

		files, err := c.countNewer(ctx, p, b)
		if errors.Is(err, snapshot.ErrNoPath) || errors.Is(err, report.ErrNeverSaved) {
			continue
		}

		// b supersedes earlier snapshots in its repository and, if it is complete, in the others too.
		compared[series{b.Source, b.Repo}] = true
		finished[b.Source] = !b.Incomplete
		switch {
		case err != nil:
			c.gaps = append(c.gaps, Unreadable(b, err))
		case files > 0:
			c.gaps = append(c.gaps, newerGap(p, b, files))
		}
	}
}

func newerGap(p Selection, later Backup, files int) Gap {
	g := newGap(report.Newer, "A later backup%s has newer versions of %s.", later.offlineSuffix(), human.Count(files, "file"))
	g.Path = p.Path
	g.Other = later
	return g
}

// offlineSuffix returns ` on "TARGET"` for use in messages if b is offline, and "" otherwise.
func (b Backup) offlineSuffix() string {
	if b.Offline == "" {
		return ""
	}
	return fmt.Sprintf(" on %q", b.Offline)
}

// maxTimeRounding is the most by which a file system rounds an mtime down. FAT is the worst case.
const maxTimeRounding = 2 * time.Second

// resolutions are the timestamp resolutions of file systems, such as 100 ns for NTFS and 10 ms for exFAT.
var resolutions = []time.Duration{
	time.Nanosecond, 100 * time.Nanosecond, time.Microsecond, 10 * time.Millisecond, time.Second, maxTimeRounding,
}

// EqualAfterRounding reports whether a copied file's timestamp matches the original's, allowing for file systems that round
// timestamps down. It cannot distinguish two versions whose timestamps round to the same value.
func EqualAfterRounding(original, copied time.Time) bool {
	return slices.ContainsFunc(resolutions, func(step time.Duration) bool { return original.Truncate(step).Equal(copied) })
}

// countNewer counts the files under p that are new or different in the later snapshot b.
func (c *chooser) countNewer(ctx context.Context, p Selection, b Backup) (files int, err error) {
	recent, err := recentFiles(ctx, p, b)
	if err != nil || len(recent) == 0 {
		return 0, err
	}

	// Drop the files that p has in the same version.
	err = p.Backup.Repo.Walk(ctx, p.Backup.Snapshot, p.Name, func(name string, e snapshot.Entry) error {
		path := filepath.Join(p.Backup.LocalDir, name)
		later, ok := recent[path]
		if ok && e.Type == "file" && !e.Missing && e.Size == later.size && EqualAfterRounding(e.ModTime, later.modified) {
			delete(recent, path)
		}
		return nil
	})
	if err != nil {
		return 0, err
	}

	for path, later := range recent {
		if c.expectsFile(p, path, later.size) {
			files++
		}
	}
	return files, nil
}

// expectsFile reports whether restoring p ought to produce the file at path. It returns false if the file is excluded
// from backups or belongs to a nested subtree that is restored separately.
func (c *chooser) expectsFile(p Selection, path string, size int64) bool {
	name, _ := p.Backup.SnapshotPath(path)
	excluded := c.Excluded != nil && c.Excluded(p.Backup.Source, path, size)
	return !excluded && !p.Skips(name, true)
}

// fileVersion identifies a file's content in a way that is comparable across repositories.
type fileVersion struct {
	size     int64
	modified time.Time
}

// recentFiles returns the files under p.Path that may have changed between p's snapshot and the later snapshot b, keyed
// by path.
//
// Normally, only files modified after p's backup started count, because b may contain long-deleted files or use other
// exclusion rules. Neither concern applies if b is a complete snapshot of the same source. Files with older mtimes then
// count too, since moving or unpacking a file preserves its mtime.
func recentFiles(ctx context.Context, p Selection, b Backup) (map[string]fileVersion, error) {
	later, err := selectIn(ctx, b, p.Path)
	if err != nil {
		return nil, err
	}

	laterState := b.Source == p.Backup.Source && !b.Incomplete
	started := p.Backup.Time.Add(-maxTimeRounding)
	files := make(map[string]fileVersion)
	err = b.Repo.Walk(ctx, b.Snapshot, later.Name, func(name string, e snapshot.Entry) error {
		// If a file could not be read, b has its content from an earlier backup.
		recent := e.ModTime.After(started) || (laterState && !e.Changed)
		if recent && e.Type == "file" && !e.Missing {
			files[filepath.Join(b.LocalDir, name)] = fileVersion{size: e.Size, modified: e.ModTime}
		}
		return nil
	})
	return files, err
}

func sameFile(a, b snapshot.Entry) bool {
	return a.Type == b.Type && a.Size == b.Size && a.ModTime.Equal(b.ModTime)
}

func (g Gap) equal(other Gap) bool {
	return g.Gap.Equal(other.Gap) && g.Path == other.Path && g.Other == other.Other
}
