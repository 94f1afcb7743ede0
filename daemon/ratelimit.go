package daemon

import (
	"math"
	"path/filepath"
	"time"
)

// Parameters of the rate limit on quick backups. See [rateLimiter].
const (
	// maxLoad is the load at which a path stops triggering quick backups.
	maxLoad = 20

	// halfLife is the time it takes a load to decay by half.
	halfLife = time.Hour

	// minLoad is the value below which a counter is forgotten.
	minLoad = 0.01
)

// rateLimiter rate-limits a job's quick backups, meaning those that start within MaxWait of the previous one. Per-path
// backoff is not enough, because a program may write to any number of paths.
//
// Each quick backup adds a total of 1, split evenly among the counters of the path that triggered
// it, and a path's load is the sum over its counters. A noisy program therefore hits the limit before paths that only
// share some ancestors with it.
type rateLimiter struct {
	root     string             // path of the folder
	last     time.Time          // when the last backup began
	counters map[string]float64 // by key, at the time last
}

// counterKeys returns the keys of the rate limit counters for path. For "a/b/f" they are "a/b/f", "a/b/", "a/b", "a" and so
// on up to the backup root. The key "a/b/" counts only the files directly in a/b, so that they do not throttle its
// subdirectories.
func (l rateLimiter) counterKeys(path string) []string {
	dir := filepath.Dir(path)
	keys := []string{path, dir + string(filepath.Separator), dir}
	for len(dir) > len(l.root) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		keys = append(keys, dir)
	}
	return keys
}

// allows reports whether the rate limit (see [rateLimiter]) lets path trigger another backup. A constantly changing file gets
// half the limit, so that it cannot starve other files in its directory.
func (l rateLimiter) allows(path string, p debounce) bool {
	var sum float64
	for _, key := range l.counterKeys(path) {
		sum += l.counters[key]
	}
	if p.busy() {
		return sum < maxLoad/2
	}
	return sum < maxLoad
}

// decayed returns a copy of l in which the recorded load has decayed exponentially (see halfLife) up to now.
func (l rateLimiter) decayed(now time.Time) rateLimiter {
	factor := math.Exp2(-float64(now.Sub(l.last)) / float64(halfLife))
	next := rateLimiter{root: l.root, last: now, counters: make(map[string]float64)}
	for key, share := range l.counters {
		if share*factor >= minLoad {
			next.counters[key] = share * factor
		}
	}
	return next
}

// charge counts one backup against the rate limit of the path that triggered it. The cost is split evenly among the
// counters of the path and its ancestors.
func (l rateLimiter) charge(path string) {
	keys := l.counterKeys(path)
	for _, key := range keys {
		l.counters[key] += 1 / float64(len(keys))
	}
}
