package daemon

import (
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"coffer/backup/osfs"
	"coffer/internal/config"
)

// Each changed path has its own pace, so that a busy file delays no other. docs/OPERATIONS.md states these numbers for
// users, and docs/decisions/0101-each-path-has-its-pace.md explains them.
const (
	// bytesPerSecond gives a large file a longer first wait, because a backup reads the whole file.
	bytesPerSecond = 16 << 20

	// restFactor times its first wait is the time after which an unchanged path is not busy any more.
	restFactor = 24

	// maxPaths is the number of changed paths that a job remembers.
	maxPaths = 10_000

	// everything stands for changes whose paths are unknown.
	everything = ""
)

// change says what happened to a path.
type change int

const (
	written change = iota
	created
	removed
	directory // counts as a change, but not as a file
)

// describe converts an event into the arguments of [changes.add]: the path that waits, the change, and the number of
// bytes that its backup reads. It corrects op by what is at the path now, because the event may be old.
//
// A change of an SQLite log counts as a write to its database. A file that was only renamed gets the size 0. Otherwise,
// it would wait long, and backups would lack it meanwhile.
func describe(path string, op change) (string, change, int64) {
	if database, isLog := osfs.DatabaseOf(path); isLog && op != directory {
		if info, err := os.Lstat(database); err == nil && info.Mode().IsRegular() {
			return database, written, info.Size()
		}
	}

	// A rename also arrives as created. A new file gets its size with the events of its writes.
	if op == created {
		return path, op, 0
	}

	info, err := os.Lstat(path)
	switch {
	case op == directory && errors.Is(err, fs.ErrNotExist):
		return path, removed, 0
	case op == directory, err != nil:
		return path, op, 0
	case op == removed: // an exchange of two names ends with such an event
		return path, created, 0
	}
	return path, op, info.Size()
}

// namesOf returns "dir/.". As a changed path, this stands for the list of names in dir, and not for the files in it.
func namesOf(dir string) string { return dir + string(filepath.Separator) + "." }

// pace is the recent history of a path, which decides how long the path must be unchanged before a backup saves it.
// Each backup that the path causes doubles this wait. The path has rested if it was unchanged for restFactor first
// waits, and then its wait begins again.
type pace struct {
	first, last time.Time     // the oldest and the newest change that is not saved
	firstWait   time.Duration // follows from the size
	doublings   int           // number of backups that the path has caused since it last rested
	op          change        // of the oldest change
	wasRemoved  bool          // by one of the changes that are not saved
}

// rested returns when the path stops being busy, unless it changes again.
func (p pace) rested() time.Time { return p.last.Add(restFactor * p.firstWait) }

// busy reports whether the path keeps changing. This needs two backups, because a file that is being copied also
// changes again after one backup.
func (p pace) busy() bool { return p.doublings > 1 }

// changes are the changes that a job has not saved yet.
type changes struct {
	quiet, maxWait, scan time.Duration // from the settings of the folder

	waiting map[string]pace
	saved   map[string]pace     // paths that may still be busy
	riders  map[string]struct{} // paths that join the next backup, and do not cause one
	planned time.Time           // the last result of due, or an earlier time that add has found since
	load    load
}

func newChanges(f config.Folder) changes {
	return changes{
		quiet:   time.Duration(f.Quiet),
		maxWait: time.Duration(f.MaxWait),
		scan:    time.Duration(f.Scan),
		waiting: make(map[string]pace),
		saved:   make(map[string]pace),
		riders:  make(map[string]struct{}),
		load:    load{root: f.Path},
	}
}

// add records a change of a file with size bytes. It reports whether a backup is now due earlier than planned.
func (c *changes) add(path string, op change, size int64, now time.Time) (earlier bool) {
	p, waits := c.waiting[path]

	// A file that comes and goes between two backups is temporary.
	if waits && p.op == created && op == removed {
		// Each temporary file has a new name, so their directory has the pace.
		delete(c.waiting, path)
		return c.add(namesOf(filepath.Dir(path)), directory, 0, now)
	}

	// There is no room for another path, so the change counts as unknown.
	if !waits && path != everything && len(c.waiting) >= maxPaths {
		return c.add(everything, written, 0, now)
	}

	// This is the first change since the last backup of the path. It continues the earlier pace, unless it has rested.
	if !waits {
		var known bool
		p, known = c.saved[path]
		delete(c.saved, path)
		p.first = now
		p.op = op

		// A backup already has this path, so a later removal must not treat it as a temporary file.
		if known && op == created {
			p.op = written
		}
		if !now.Before(p.rested()) {
			p.doublings = 0
		}
	}

	p.last = now
	p.wasRemoved = op == removed || (waits && p.wasRemoved)
	reading := time.Duration(min(size/bytesPerSecond, math.MaxInt32)) * time.Second
	p.firstWait = max(c.quiet, min(reading, c.scan))
	c.waiting[path] = p

	due := c.causesBackupAt(path, p)
	earlier = c.planned.IsZero() || due.Before(c.planned)
	if earlier {
		c.planned = due
	}
	return earlier
}

// addRiders lets the next backup look at paths, without causing a backup. After maxPaths riders, it adds the constant
// everything instead, so that the next backup is a full scan.
func (c *changes) addRiders(paths []string) {
	for _, path := range paths {
		if len(c.riders) >= maxPaths {
			path = everything
		}
		c.riders[filepath.FromSlash(path)] = struct{}{}
	}
}

// withoutStillWaiting returns paths without those whose changes have been waiting since before a backup began.
// [job.shareFindings] passes the result to the other targets. Without this filter, two targets would pass a busy file
// back and forth.
func (c *changes) withoutStillWaiting(paths []string, began time.Time) []string {
	waited := func(path string) bool {
		p, waits := c.waiting[filepath.FromSlash(path)]
		return waits && p.first.Before(began)
	}
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		database, isLog := osfs.DatabaseOf(path)
		return waited(path) || (isLog && waited(database))
	})
}

// dueAt returns from when on backups save a waiting path. The wait of the path is its firstWait, doubled for each
// backup that it has caused, up to the interval of the scans. The result is the earliest of these times:
//   - The path has been unchanged for its wait.
//   - The path has rested: see [pace].
//   - Its oldest change has waited for maxWait, and for its wait. This limits a path that keeps changing.
func (c *changes) dueAt(path string, p pace) time.Time {
	// Unknown changes wait at most maxWait, because they may include a document that the user has just saved.
	longest := c.scan
	if path == everything {
		longest = min(longest, c.maxWait)
	}
	wait := p.firstWait
	for i := 0; i < p.doublings && wait < longest; i++ {
		wait = min(2*wait, longest)
	}

	quiet := earliest(p.last.Add(wait), p.rested())
	return earliest(quiet, p.first.Add(max(wait, c.maxWait)))
}

// causesBackupAt returns when a waiting path needs a backup, if no other backup has saved it. If its [load] is too
// high, the path must also wait until maxWait after the last backup.
func (c *changes) causesBackupAt(path string, p pace) time.Time {
	due := c.dueAt(path, p)
	if slow := c.load.last.Add(c.maxWait); due.Before(slow) && !c.load.allows(path, p) {
		return slow
	}
	return due
}

// quickCause returns the path that was due first, if a backup that begins now is quick: less than maxWait after the
// last one. The caller adds the backup to the [load] of this path. found is false if the backup is not quick, or if no
// path is due.
func (c *changes) quickCause(now time.Time) (cause string, found bool) {
	if !now.Before(c.load.last.Add(c.maxWait)) {
		return "", false
	}

	first := now
	for path, p := range c.waiting {
		if at := c.causesBackupAt(path, p); !at.After(first) {
			first = at
			cause = path
			found = true
		}
	}
	return cause, found
}

// earliest returns the earlier of two times. The zero time counts as never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// due returns when the next path needs a backup, or the zero time if no path waits. It also stores the result in
// planned, with which [changes.add] compares new changes.
func (c *changes) due() time.Time {
	c.planned = time.Time{}
	for path, p := range c.waiting {
		c.planned = earliest(c.planned, c.causesBackupAt(path, p))
	}
	return c.planned
}

// joins reports whether a backup that begins now saves a waiting path. It takes paths that are nearly due, too. So both
// halves of a move are in one backup, and backups begin at least the quiet time apart.
func (c *changes) joins(path string, now time.Time) bool {
	p, waits := c.waiting[path]
	return waits && !c.dueAt(path, p).After(now.Add(c.quiet))
}

// needsScan reports whether the next backup must scan the whole folder. With unknown changes, a partial scan could miss
// the new name of a file, and drop the old one.
func (c *changes) needsScan() bool {
	_, rides := c.riders[everything]
	_, waits := c.waiting[everything]
	return rides || waits
}

// lastRemoval looks at the removed paths that a backup saves if it begins now. It returns the time of their newest
// change, or the zero time if there are none.
func (c *changes) lastRemoval(now time.Time) (last time.Time) {
	for path, p := range c.waiting {
		if p.wasRemoved && p.last.After(last) && c.joins(path, now) {
			last = p.last
		}
	}
	return last
}

// take removes and returns the changes that a backup saves if it begins now, and the riders that it looks at. A full
// scan saves all changes. take also charges a quick backup to the [load], and doubles the wait of the paths that are
// due.
func (c *changes) take(now time.Time, full bool) (taken changes, riders []string) {
	// Forget the paces of the saved paths that have rested.
	maps.DeleteFunc(c.saved, func(_ string, p pace) bool { return !now.Before(p.rested()) })

	taken = changes{quiet: c.quiet, maxWait: c.maxWait, scan: c.scan, waiting: make(map[string]pace)}
	taken.load = c.load
	cause, quick := c.quickCause(now)
	c.load = c.load.faded(now)
	if quick {
		c.load.charge(cause)
	}

	removal := c.lastRemoval(now)
	for path, p := range c.waiting {
		// Take a file early if it was finished before a removal that this backup saves. It may be a copy of the removed
		// file, or its encrypted form, and the backup would otherwise have neither. A program may still set its
		// attributes just after the removal, so a change within a second counts, too.
		finishedAfter := p.last.Before(removal.Add(time.Second)) && now.Sub(p.last) >= time.Second
		mayReplace := !p.busy() && (!p.last.After(removal) || finishedAfter)
		joins := c.joins(path, now) || mayReplace
		takes := full || (joins && path != everything)
		if !takes {
			continue
		}

		taken.waiting[path] = p
		delete(c.waiting, path)

		// A path that only a full scan takes has not caused the backup, so its wait stays.
		if joins {
			p.doublings++
		}
		if len(c.saved) < maxPaths || p.busy() || path == everything {
			c.saved[path] = p
		}
	}

	riders = slices.Collect(maps.Keys(c.riders))
	clear(c.riders)
	return taken, riders
}

// putBack adds the changes that a failed backup has not saved. It merges them with newer changes of the same paths.
func (c *changes) putBack(taken changes) {
	for path, p := range taken.waiting {
		if newer, waits := c.waiting[path]; waits {
			p.last = newer.last
			p.wasRemoved = p.wasRemoved || newer.wasRemoved
			p.firstWait = newer.firstWait
		}
		c.waiting[path] = p
		delete(c.saved, path)
	}
}

// oldest returns the time of the oldest change, or the zero time if no path waits.
func (c *changes) oldest() (first time.Time) {
	for _, p := range c.waiting {
		first = earliest(first, p.first)
	}
	return first
}

// waitingSince counts the paths that have been waiting since t or longer.
func (c *changes) waitingSince(t time.Time) (n int) {
	for _, p := range c.waiting {
		if !p.first.After(t) {
			n++
		}
	}
	return n
}

// files counts the changed files; -1: unknown.
func (c *changes) files() (n int) {
	if _, unknown := c.waiting[everything]; unknown {
		return -1
	}
	for _, p := range c.waiting {
		if p.op != directory {
			n++
		}
	}
	return n
}
