package daemon

import (
	"math"
	"path/filepath"
	"time"
)

// docs/OPERATIONS.md states these numbers for users, and docs/decisions/0108-quick-backups-have-a-limit.md explains
// them.
const (
	// maxLoad is the load from which a path causes no quick backup.
	maxLoad = 20

	// halfLife is the time in which each load falls to half.
	halfLife = time.Hour

	// leastLoad is the share below which a place is forgotten.
	leastLoad = 0.01
)

// load limits the quick backups of a job, which begin less than max_wait after the previous backup. The paces alone
// cannot do this, because a program may use any number of paths.
//
// Each quick backup adds 1, in equal shares, to the places of the path that caused it. The load of a path is the sum
// over its places. So a program reaches the limit before the paths that share only some of its places.
type load struct {
	root   string             // path of the folder
	last   time.Time          // when the last backup began
	shares map[string]float64 // by place, at the time last
}

// places returns path, the list of names in its directory, and each directory up to the root. The list is a place of
// its own, so that new files in a directory do not use up the backups of its subdirectories.
func (l load) places(path string) []string {
	dir := filepath.Dir(path)
	places := []string{path, dir + string(filepath.Separator), dir}
	for len(dir) > len(l.root) && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
		places = append(places, dir)
	}
	return places
}

// allows reports whether the load of a path is low enough for a quick backup. A busy file may use only half of maxLoad,
// so that the other files in its directory can still cause quick backups.
func (l load) allows(path string, p pace) bool {
	var sum float64
	for _, place := range l.places(path) {
		sum += l.shares[place]
	}
	if p.busy() {
		return sum < maxLoad/2
	}
	return sum < maxLoad
}

// faded returns a copy of the load for a backup that begins now. Its shares have decayed since the last backup: see
// halfLife.
func (l load) faded(now time.Time) load {
	factor := math.Exp2(-float64(now.Sub(l.last)) / float64(halfLife))
	next := load{root: l.root, last: now, shares: make(map[string]float64)}
	for place, share := range l.shares {
		if share*factor >= leastLoad {
			next.shares[place] = share * factor
		}
	}
	return next
}

// charge records that path has caused a quick backup.
func (l load) charge(path string) {
	places := l.places(path)
	for _, place := range places {
		l.shares[place] += 1 / float64(len(places))
	}
}
