package snapshot

import (
	"slices"
	"time"

	"coffer/backup/internal/pack"
)

// unread is what is known about a snapshot that is damaged, missing or out of reach.
type unread struct {
	source string    // "": unknown
	before time.Time // its [Snapshot.Order] is earlier; zero: unknown
}

// mayFollow reports whether u may be a later backup of the files of s.
func (u unread) mayFollow(s *Snapshot) bool {
	otherSource := u.source != "" && u.source != s.Source
	return !otherSource && (u.before.IsZero() || u.before.After(s.Order()))
}

// describe returns what this machine and the readable snapshots know about the snapshot with a name. It does not use
// the time at which the backend has received the snapshot, because a copy of the target changes these times.
func (m *machineState) describe(name pack.Name, readable []*Snapshot) (u unread) {
	for _, o := range m.Seen {
		if o.Name == name {
			u.before = m.latestOrder(o)
		}
	}

	// A snapshot that names it as its parent has the same source, and is later.
	id := name.String()
	for _, child := range readable {
		if child.Parent != id {
			continue
		}
		u.source = child.Source
		if u.before.IsZero() || child.Order().Before(u.before) {
			u.before = child.Order()
		}
	}
	return u
}

// latestOrder returns an upper limit for the [Snapshot.Order] of o. o.Time is rounded down to a second, and m.Ahead is
// the largest offset that this machine has added to a time.
func (m *machineState) latestOrder(o SeenObject) time.Time {
	return time.Unix(o.Time+1, 0).Add(m.Ahead)
}

// listingError means that a listing is not complete.
type listingError struct {
	error
	unread []unread
}

func (e *listingError) Unwrap() error { return e.error }

// MayHide reports whether err, from [Catalog.Snapshots], may stand for a backup that is later than s. err may join the
// errors of several repositories. An error that does not say which snapshots are unreadable may hide any backup.
func MayHide(err error, s *Snapshot) bool {
	switch e := err.(type) {
	case nil:
		return false
	case *listingError:
		return slices.ContainsFunc(e.unread, func(u unread) bool { return u.mayFollow(s) })
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(err error) bool { return MayHide(err, s) })
	case interface{ Unwrap() error }:
		return MayHide(e.Unwrap(), s)
	}
	return true
}

// SawAny reports whether this machine remembers any snapshot that it has found in the repository. After
// [Memory.Accept], it is false until a listing finds a snapshot again.
func (x *Memory) SawAny() (saw bool) {
	x.view(func(m *machineState) { saw = len(m.Seen) > 0 })
	return saw
}

// Uncached reports whether this machine has written a backup to the repository that may be later than s, and that the
// cache lacks. It makes no request.
func (c *Catalog) Uncached(s *Snapshot) (lacks bool) {
	cached := c.Store.CachedNames("snapshots")
	c.view(func(m *machineState) {
		lacks = slices.ContainsFunc(m.Seen, func(o SeenObject) bool {
			return o.Needed && m.latestOrder(o).After(s.Order()) && !slices.Contains(cached, o.Name)
		})
	})
	return lacks
}

// Made reports whether s is in the present history of this machine, and not in that of a machine that it has replaced.
func (x *Memory) Made(s *Snapshot) (made bool) {
	x.view(func(m *machineState) { made = s.history == m.History })
	return made
}
