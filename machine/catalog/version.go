package catalog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/text/unicode/norm"

	"coffer/backup"
	"coffer/backup/osfs"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
)

// Version is the state of a file or folder in one backup.
type Version struct {
	Time         time.Time // of Snapshot
	Entry        snapshot.Entry
	Snapshot     *snapshot.Snapshot
	SnapshotPath string   // its path in the backup
	Listing      *Listing // contains Snapshot

	// Deleted is set by [Catalog.At] if a later backup lacks the path.
	Deleted bool

	// [Catalog.Versions] sets wal for an SQLite database with a write-ahead log, since commits may change only the log.
	wal snapshot.Entry
}

// Modified returns when the file or its write-ahead log last changed.
func (v Version) Modified() time.Time {
	if v.wal.ModTime.After(v.Entry.ModTime) {
		return v.wal.ModTime
	}
	return v.Entry.ModTime
}

// equal reports whether v and other are the same state of a file, including its write-ahead log.
func (v Version) equal(other Version) bool {
	return sameVersion(v.Entry, other.Entry) && sameVersion(v.wal, other.wal)
}

// Versions lists the states of a path at all targets, newest first. If a target cannot be read, it returns the error
// together with the versions at the other targets.
func (cat *Catalog) Versions(ctx context.Context, path string) ([]Version, error) {
	var all []Version
	var failed, notFound error
	for _, in := range cat.listings {
		more, err := in.versions(ctx, path)
		switch {
		case errors.Is(err, report.ErrNeverSaved):
			notFound = err
		case errors.Is(err, ErrNotBackedUp):
			notFound = cmp.Or(notFound, err)
		default:
			all = merge(all, more)
			failed = errors.Join(failed, err)
		}
	}
	if len(all) == 0 {
		return nil, cmp.Or(failed, notFound)
	}
	return all, failed
}

// IndexAt returns the index of the newest version that path had by the given time, or len(all) if it had none. all is the
// result of [Catalog.Versions].
func (cat *Catalog) IndexAt(ctx context.Context, path string, all []Version, until time.Time) int {
	var snapshots []*snapshot.Snapshot
	for _, in := range cat.listings {
		snapshots = append(snapshots, in.Snapshots...)
	}
	existed := snapshot.AsOf(snapshots, until)

	// A version's date is too late if its clock was ahead, or if another target has got the version earlier.
	restored := -1
	if then, err := cat.At(ctx, path, until); err == nil { // otherwise, the dates are all that is known
		restored = then.indexIn(all)
	}
	for i, v := range all {
		if i == restored || existed(v.Snapshot) {
			return i
		}
	}
	return len(all)
}

// indexIn returns the position of v, a result of [Catalog.At], in the result of [Catalog.Versions], or -1.
func (v Version) indexIn(all []Version) int {
	found := -1
	for i, other := range all {
		if sameVersion(v.Entry, other.Entry) {
			found = i
			if !other.Snapshot.Order().After(v.Snapshot.Order()) {
				break
			}
		}
	}
	return found
}

// Previous returns the backed-up version of a file that precedes the version now on disk. If the file is missing or
// has changed since its last backup, it returns the newest backed-up version.
func (cat *Catalog) Previous(ctx context.Context, path string) (Version, error) {
	if err := cat.checkMoved(ctx, path); err != nil {
		return Version{}, err
	}

	all, err := cat.Versions(ctx, path)
	if err != nil {
		return Version{}, err
	}
	if all[0].Entry.Type != "file" {
		return Version{}, fmt.Errorf("%s is not a regular file, so choose a time instead", config.FolderName(path))
	}

	// A restored version is backed up again. Starting from its first appearance lets repeated restores go further back.
	previous := 0
	for i, v := range all {
		current, err := cat.isCurrent(ctx, v, path)
		if err != nil {
			return Version{}, err
		}
		if current {
			previous = i + 1
		}
	}
	if previous == len(all) {
		return Version{}, fmt.Errorf("the backups have no earlier version of %s", config.FolderName(path))
	}
	return all[previous], nil
}

// isCurrent reports whether the file or object at path is now the version v.
func (cat *Catalog) isCurrent(ctx context.Context, v Version, path string) (bool, error) {
	if f, ok := cat.bucketOf(v.Snapshot); ok {
		return cat.matchesObject(ctx, f, v)
	}

	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && v.MatchesFile(path, info), err
}

// MatchesFile reports whether v has the size and modification time of the local file at path, whose metadata is info. For
// an SQLite database, the write-ahead log must match as well.
func (v Version) MatchesFile(path string, info fs.FileInfo) bool {
	matches := func(e snapshot.Entry, info fs.FileInfo) bool {
		return info.Size() == e.Size && info.ModTime().Equal(e.ModTime)
	}
	if !matches(v.Entry, info) {
		return false
	}
	if v.wal.Size == 0 {
		return !hasLocalWAL(path)
	}
	wal, err := os.Lstat(path + osfs.WAL)
	return err == nil && matches(v.wal, wal)
}

// hasLocalWAL reports whether the local file at path has a readable write-ahead log.
func hasLocalWAL(path string) bool {
	dir, err := osfs.Open(filepath.Dir(path))
	if err != nil {
		return false
	}
	defer dir.Close()
	head, err := dir.ReadSmall(filepath.Base(path)+osfs.WAL, 8)
	return err == nil && bytes.HasPrefix(head, osfs.Magic[osfs.WAL])
}

// versions lists the versions of a path on l's target, newest first. A version that is unchanged across consecutive
// snapshots is attributed to the oldest of them.
func (l *Listing) versions(ctx context.Context, path string) (all []Version, err error) {
	why := ErrNotBackedUp
	isDatabase := false
	trackers := make(map[string]*snapshot.PathTracker) // nested sources have the file at different paths
	for _, s := range l.newestFirst(ctx, path) {
		inside, ok := pathIn(s, path)
		if !ok {
			continue
		}

		if trackers[inside] == nil {
			trackers[inside] = snapshot.NewPathTracker(inside, inside+osfs.WAL)
		}
		e, err := trackers[inside].Stat(ctx, l.Repo(s).Browser, s, inside)
		if errors.Is(err, snapshot.ErrNoPath) || l.isCacheMiss(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if e.Missing {
			why = report.ErrNeverSaved
			continue
		}

		v := Version{Time: s.Time, Entry: e, Snapshot: s, SnapshotPath: inside, Listing: l}
		if v.wal, err = v.findWAL(ctx, trackers[inside], isDatabase); err != nil {
			return nil, err
		}
		isDatabase = isDatabase || v.wal.Size > 0

		if last := len(all) - 1; last >= 0 && v.equal(all[last]) {
			all[last] = v // the older backup is the first that contains this state
			continue
		}
		all = append(all, v)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s: %w", config.FolderName(path), why)
	}
	return all, nil
}

// findWAL returns the entry of v's SQLite write-ahead log, or the zero value if the log is absent or empty. Unless
// isDatabase is set, findWAL downloads the header to confirm that the file really is such a log. If the header is
// unavailable, findWAL trusts the file name.
func (v Version) findWAL(ctx context.Context, t *snapshot.PathTracker, isDatabase bool) (snapshot.Entry, error) {
	if v.Entry.Type != "file" {
		return snapshot.Entry{}, nil
	}
	wal, err := t.Stat(ctx, v.Repo().Browser, v.Snapshot, v.SnapshotPath+osfs.WAL)
	if errors.Is(err, snapshot.ErrNoPath) || v.Listing.isCacheMiss(err) {
		return snapshot.Entry{}, nil
	}
	if err != nil || wal.Type != "file" || wal.Size == 0 {
		return snapshot.Entry{}, err
	}

	if !isDatabase && !v.Listing.Offline {
		if isLog, err := v.hasLog(ctx, osfs.WAL); err == nil && !isLog {
			return snapshot.Entry{}, nil
		}
	}
	return wal, nil
}

// sameVersion reports whether two entries have the same type, size, modification time and link target.
func sameVersion(a, b snapshot.Entry) bool {
	return a.Type == b.Type && a.Size == b.Size && a.ModTime.Equal(b.ModTime) && a.Target == b.Target
}

// Resolve returns path in the Unicode form that the snapshots use, since a letter such as "ü" may be stored as one
// code point or two. If no snapshot contains the exact path, Resolve looks for a path that is equal after NFC
// normalization. Failing that, it returns path unchanged.
func (cat *Catalog) Resolve(ctx context.Context, path string) string {
	normal := norm.NFC.String(path)
	if normal == norm.NFD.String(path) { // there is only one form
		return path
	}
	if _, err := cat.At(ctx, path, time.Time{}); !errors.Is(err, ErrNotBackedUp) {
		return path
	}
	all, _ := cat.Match(ctx, filepath.Base(path), time.Time{}) // the caller's next request reports the error
	for _, f := range all {
		if norm.NFC.String(f.Path) == normal {
			return f.Path
		}
	}
	return path
}

// sameRunWindow is the window within which snapshots of a folder on different targets count as the same version.
const sameRunWindow = 10 * time.Minute

// sameContent reports whether two versions from different targets have the same content. Folders count as the same if they
// were backed up at about the same time.
func (v *Version) sameContent(other *Version) bool {
	if v.Entry.Dir() && other.Entry.Dir() {
		return v.Time.Sub(other.Time).Abs() < sameRunWindow
	}
	return sameVersion(v.Entry, other.Entry)
}

// merge combines version lists from different targets, in the order of their snapshots. For duplicates, it prefers the copy
// on a reachable target.
func merge(all, others []Version) []Version {
	return withoutRepeats(slices.SortedStableFunc(slices.Values(slices.Concat(all, others)), func(a, b Version) int {
		return cmp.Or(b.readOrder().Compare(a.readOrder()), snapshot.OldestFirst(b.Snapshot, a.Snapshot))
	}))
}

// withoutRepeats keeps one of each run of equal versions in all, which is sorted newest first. That is the oldest, unless
// only a later one is on a reachable target.
func withoutRepeats(all []Version) (kept []Version) {
	for _, v := range all {
		switch last := len(kept) - 1; {
		case last < 0 || !v.equal(kept[last]):
			kept = append(kept, v)
		case !v.Listing.Offline || kept[last].Listing.Offline:
			kept[last] = v
		}
	}
	return kept
}

// readOrder returns the order of the backup that read v. That is not v's own snapshot if it has carried the file over, as
// on a full target.
func (v Version) readOrder() time.Time {
	if u, unread := v.Snapshot.UnreadAt(v.SnapshotPath); unread && !u.Partial && !u.MaybeNewer && !u.Order.IsZero() {
		return u.Order
	}
	return v.Snapshot.Order()
}

// CheckStandalone returns an error if the file v is not usable on its own. This is the case for an SQLite database that was
// backed up with a write-ahead log or journal. It also fails if a possible log is unreadable. Call it before exporting
// a single file, because only a restore into a folder includes the log.
func (v Version) CheckStandalone(ctx context.Context) error {
	for _, suffix := range []string{osfs.WAL, osfs.Journal} {
		found, err := v.hasLog(ctx, suffix)
		if err != nil {
			return fmt.Errorf("%s may be incomplete without %[1]s%s: %w", v.Entry.Name, suffix, err)
		}
		if found {
			return fmt.Errorf("%s is incomplete without %[1]s%s, so restore it into a folder", v.Entry.Name, suffix)
		}
	}
	return nil
}

// hasLog reports whether the snapshot contains an SQLite log for v: a file that has v's name plus suffix and starts
// with the log's magic number.
func (v Version) hasLog(ctx context.Context, suffix string) (bool, error) {
	name := v.SnapshotPath + suffix
	entry, err := v.Repo().Stat(ctx, v.Snapshot, name)
	if errors.Is(err, snapshot.ErrNoPath) {
		return false, nil
	}
	if err != nil || entry.Type != "file" {
		return false, err
	}

	log, err := v.Repo().ReadFile(ctx, v.Snapshot, name)
	if err != nil {
		return false, err
	}
	head, err := io.ReadAll(io.LimitReader(log, 8))
	return bytes.HasPrefix(head, osfs.Magic[suffix]), err
}

// Repo returns the repository that contains v.
func (v *Version) Repo() *backup.Repo { return v.Listing.Repo(v.Snapshot).Repo }
