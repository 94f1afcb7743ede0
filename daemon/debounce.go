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
	"coffer/internal/sleep"
)

// Each changed path is debounced separately, so that a busy file does not delay the others.
const (
	// bytesPerSecond scales the initial delay with file size, because a backup reads the whole file.
	bytesPerSecond = 16 << 20

	// idleFactor is how long a path must stay unchanged for its backoff to reset, as a multiple of its initial delay.
	idleFactor = 24

	// maxPaths is the number of changed paths that a job remembers.
	maxPaths = 10_000

	// unknownPath is a sentinel path for changes whose location is unknown.
	unknownPath = ""
)

// changeKind says what happened to a path.
type changeKind int

const (
	written changeKind = iota
	created
	removed
	directory // counts as a change, but not as a file
)

// normalizeEvent normalizes a file system event for [changeQueue.add]. It returns the affected path, the kind of change and the
// file's size. The event may be stale, so it is checked against the disk. A change to an SQLite log counts as a write
// to its database.
//
// A renamed file gets size 0 so that its new name is backed up promptly, since larger files wait longer.
func normalizeEvent(path string, op changeKind) (string, changeKind, int64) {
	if database, isLog := osfs.DatabaseOf(path); isLog && op != directory {
		if info, err := os.Lstat(database); err == nil && info.Mode().IsRegular() {
			return database, written, info.Size()
		}
	}

	// Renames also arrive as created. A truly new file gets its size from the write events that follow.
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

// dirListingPath returns dir + "/.". In the queue of changed paths, this form means that the directory's list of entries
// changed, rather than the contents of its files.
func dirListingPath(dir string) string { return dir + string(filepath.Separator) + "." }

// debounce is the backoff state of a path, which determines how long it must stay unchanged before it is backed up. The
// delay doubles with each backup that the path triggers, and resets once the path has stayed
// unchanged for idleFactor times its initial delay.
type debounce struct {
	first, last  time.Time     // the oldest and the newest change that is not saved
	initialDelay time.Duration // initial delay, derived from the file size
	doublings    int           // number of backups that the path has caused since its backoff was last reset
	op           changeKind    // of the oldest change
	wasRemoved   bool          // by one of the changes that are not saved
}

// backoffResetAt returns when the path will have been idle long enough to reset its debounce delay.
func (d debounce) backoffResetAt() time.Time { return d.last.Add(idleFactor * d.initialDelay) }

// busy reports whether the path keeps changing, that is, has triggered two or more backups since its debounce delay was
// last reset. One is not enough, because a slow file copy can cause that.
func (d debounce) busy() bool { return d.doublings > 1 }

// changeQueue are the changes that a job has not saved yet.
type changeQueue struct {
	minDelay, maxWait, scanInterval time.Duration // from the settings of the folder
	together                        bool          // a backup takes all changes, maxWait after the first; see bucketwatch.go

	pending    map[string]debounce
	recent     map[string]debounce // paths that may still be busy
	extraPaths map[string]struct{} // paths to include in the next backup without triggering one
	nextDue    time.Time           // the last result of due, or an earlier time that add has found since
	limiter    rateLimiter
}

func newChangeQueue(f config.Folder) changeQueue {
	return changeQueue{
		minDelay:     time.Duration(f.Quiet),
		maxWait:      time.Duration(f.MaxWait),
		scanInterval: time.Duration(f.Scan),
		together:     f.Bucket != "",
		pending:      make(map[string]debounce),
		recent:       make(map[string]debounce),
		extraPaths:   make(map[string]struct{}),
		limiter:      rateLimiter{root: f.Path},
	}
}

// add records a change to a file of the given size and reports whether that brings the next backup forward.
func (c *changeQueue) add(path string, op changeKind, size int64, now time.Time) (earlier bool) {
	p, isPending := c.pending[path]

	// A file that comes and goes between two backups is temporary.
	if isPending && p.op == created && op == removed {
		// Temporary files have a new name each time, so debounce their directory instead.
		delete(c.pending, path)
		return c.add(dirListingPath(filepath.Dir(path)), directory, 0, now)
	}

	// There is no room for another path, so the change counts as unknown.
	if !isPending && path != unknownPath && len(c.pending) >= maxPaths {
		return c.add(unknownPath, written, 0, now)
	}

	// This is the path's first change since its last backup. Resume its backoff unless that has expired.
	if !isPending {
		var known bool
		p, known = c.recent[path]
		delete(c.recent, path)
		p.first = now
		p.op = op

		// A backup already has this path, so a later removal must not treat it as a temporary file.
		if known && op == created {
			p.op = written
		}
		if !now.Before(p.backoffResetAt()) {
			p.doublings = 0
		}
	}

	p.last = now
	p.wasRemoved = op == removed || (isPending && p.wasRemoved)
	reading := time.Duration(min(size/bytesPerSecond, math.MaxInt32)) * time.Second
	p.initialDelay = max(c.minDelay, min(reading, c.scanInterval))
	c.pending[path] = p

	due := c.triggerTime(path, p)
	earlier = c.nextDue.IsZero() || due.Before(c.nextDue)
	if earlier {
		c.nextDue = due
	}
	return earlier
}

// addExtraPaths includes paths in the next backup without triggering one. If more than maxPaths accumulate, the next
// backup becomes a full scan.
func (c *changeQueue) addExtraPaths(paths []string) {
	for _, path := range paths {
		if len(c.extraPaths) >= maxPaths {
			path = unknownPath
		}
		c.extraPaths[filepath.FromSlash(path)] = struct{}{}
	}
}

// withoutPendingSince returns a copy of paths without those that have been queued since before the given time. This
// keeps two jobs from endlessly notifying each other of a constantly changing file (see [job.shareChangedPaths]).
func (c *changeQueue) withoutPendingSince(paths []string, start time.Time) []string {
	waited := func(path string) bool {
		p, isPending := c.pending[filepath.FromSlash(path)]
		return isPending && p.first.Before(start)
	}
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		database, isLog := osfs.DatabaseOf(path)
		return waited(path) || (isLog && waited(database))
	})
}

// dueAt returns when a pending path becomes eligible for backup. Its delay is initialDelay, doubled for each backup it
// has triggered and capped at the scan interval. The path is due as soon as one of these holds:
//   - It has been unchanged for that delay.
//   - Its backoff has reset (see [debounce]).
//   - Its oldest change is older than both maxWait and the delay, which covers a path that never stops changing.
func (c *changeQueue) dueAt(path string, p debounce) time.Time {
	if c.together {
		return p.first.Add(c.maxWait)
	}

	// Unknown changes wait at most maxWait, because they may include a document that the user has just saved.
	longest := c.scanInterval
	if path == unknownPath {
		longest = min(longest, c.maxWait)
	}
	wait := sleep.Backoff(p.initialDelay, max(longest, p.initialDelay), p.doublings)

	quiet := earliest(p.last.Add(wait), p.backoffResetAt())
	return earliest(quiet, p.first.Add(max(wait, c.maxWait)))
}

// triggerTime returns when a changed path will trigger a backup. This is normally the end of its debounce delay. A
// path that triggers backups too often (see [rateLimiter]) must also wait until the last backup is c.maxWait old.
func (c *changeQueue) triggerTime(path string, p debounce) time.Time {
	due := c.dueAt(path, p)
	if slow := c.limiter.last.Add(c.maxWait); due.Before(slow) && !c.limiter.allows(path, p) {
		return slow
	}
	return due
}

// rateLimitedTrigger picks the path whose rate limit (see [rateLimiter]) should be charged for a backup starting now.
// That is the changed path that became due first. It returns false if no path is due, or if the previous backup
// is so old (c.maxWait) that rate limiting does not apply.
func (c *changeQueue) rateLimitedTrigger(now time.Time) (cause string, found bool) {
	if !now.Before(c.limiter.last.Add(c.maxWait)) {
		return "", false
	}

	first := now
	for path, p := range c.pending {
		if at := c.triggerTime(path, p); !at.After(first) {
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

// due returns when the next backup is needed, or the zero time if nothing is pending. It caches the result in
// c.nextDue for [changeQueue.add].
func (c *changeQueue) due() time.Time {
	c.nextDue = time.Time{}
	for path, p := range c.pending {
		c.nextDue = earliest(c.nextDue, c.triggerTime(path, p))
	}
	return c.nextDue
}

// includes reports whether a backup starting now should include the changed path. It should if the path is due, or will be
// within the minimum debounce delay. Looking ahead avoids back-to-back backups, and captures both sides of a rename in
// one snapshot.
func (c *changeQueue) includes(path string, now time.Time) bool {
	p, isPending := c.pending[path]
	return isPending && (c.together || !c.dueAt(path, p).After(now.Add(c.minDelay)))
}

// needsScan reports whether the next backup must scan the whole folder because something has changed at an unknown
// path. Scanning only the known paths could lose a renamed file, by removing its old name without finding the new
// one.
func (c *changeQueue) needsScan() bool {
	_, isExtra := c.extraPaths[unknownPath]
	_, isPending := c.pending[unknownPath]
	return isExtra || isPending
}

// lastRemoval returns the time of the latest change to any removed path, or the zero time if there is none. It
// considers only the paths that a backup would include if it started now.
func (c *changeQueue) lastRemoval(now time.Time) (last time.Time) {
	for path, p := range c.pending {
		if p.wasRemoved && p.last.After(last) && c.includes(path, now) {
			last = p.last
		}
	}
	return last
}

// take dequeues the changes for a backup starting now. If full is set, it empties the queue. The second result holds
// the paths from [changeQueue.addExtraPaths].
//
// To throttle paths that change often, take also doubles the debounce delay of each due path and updates the rate limit
// (see [rateLimiter]).
func (c *changeQueue) take(now time.Time, full bool) (taken changeQueue, extraPaths []string) {
	// Forget saved paths whose backoff has expired.
	maps.DeleteFunc(c.recent, func(_ string, p debounce) bool { return !now.Before(p.backoffResetAt()) })

	taken = changeQueue{minDelay: c.minDelay, maxWait: c.maxWait, scanInterval: c.scanInterval, pending: make(map[string]debounce)}
	taken.together = c.together
	taken.limiter = c.limiter
	cause, quick := c.rateLimitedTrigger(now)
	c.limiter = c.limiter.decayed(now)
	if quick {
		c.limiter.charge(cause)
	}

	removal := c.lastRemoval(now)
	for path, p := range c.pending {
		// Include a file early if it was completed before a removal that this backup records. It may be a copy or an
		// encrypted version of the removed file, and the snapshot would otherwise contain neither. Allow one second
		// of slack, because programs may set attributes just after the removal.
		finishedAfter := p.last.Before(removal.Add(time.Second)) && now.Sub(p.last) >= time.Second
		mayReplace := !p.busy() && (!p.last.After(removal) || finishedAfter)
		included := c.includes(path, now) || mayReplace
		takes := full || (included && path != unknownPath)
		if !takes {
			continue
		}

		taken.pending[path] = p
		delete(c.pending, path)

		// A path that was merely swept up by a full scan did not trigger it, so its delay is unchanged.
		if included {
			p.doublings++
		}
		if len(c.recent) < maxPaths || p.busy() || path == unknownPath {
			c.recent[path] = p
		}
	}

	extraPaths = slices.Collect(maps.Keys(c.extraPaths))
	clear(c.extraPaths)
	return taken, extraPaths
}

// requeue requeues the changes of a failed backup, merging them with newer changes to the same paths.
func (c *changeQueue) requeue(taken changeQueue) {
	for path, p := range taken.pending {
		if newer, isPending := c.pending[path]; isPending {
			p.last = newer.last
			p.wasRemoved = p.wasRemoved || newer.wasRemoved
			p.initialDelay = newer.initialDelay
		}
		c.pending[path] = p
		delete(c.recent, path)
	}
}

// oldest returns the time of the oldest change, or the zero time if no path is pending.
func (c *changeQueue) oldest() (first time.Time) {
	for _, p := range c.pending {
		first = earliest(first, p.first)
	}
	return first
}

// pendingSince counts the paths that have been waiting since t or longer.
func (c *changeQueue) pendingSince(t time.Time) (n int) {
	for _, p := range c.pending {
		if !p.first.After(t) {
			n++
		}
	}
	return n
}

// files returns the number of changed files, or -1 if it is unknown.
func (c *changeQueue) files() (n int) {
	if _, unknown := c.pending[unknownPath]; unknown {
		return -1
	}
	for _, p := range c.pending {
		if p.op != directory {
			n++
		}
	}
	return n
}
