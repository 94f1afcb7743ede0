package snapshot

import (
	"slices"
	"time"

	"coffer/backup/internal/pack"
)

// unreadableSnapshot holds what is known about a snapshot that is damaged, missing or in a newer format.
type unreadableSnapshot struct {
	source string    // "": unknown
	before time.Time // its [Snapshot.Order] is earlier; zero: unknown
}

// mayFollow reports whether the unreadable snapshot u could be from the same source as s and newer than s.
func (u unreadableSnapshot) mayFollow(s *Snapshot) bool {
	otherSource := u.source != "" && u.source != s.Source
	return !otherSource && (u.before.IsZero() || u.before.After(s.Order()))
}

// describe tries to infer an unreadable snapshot's source and latest possible timestamp. It uses local records and the
// snapshot's readable children. It ignores upload times, which change when a repository is copied.
func (m *machineState) describe(name pack.Name, readable []*Snapshot) (u unreadableSnapshot) {
	for _, o := range m.Known {
		if o.Name == name {
			u.before = m.maxOrder(o)
		}
	}

	// Any child of the snapshot has the same source and is later.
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

// maxOrder returns the latest logical timestamp ([Snapshot.Order]) that the snapshot o can have. Only o's wall-clock
// time in whole seconds is known, so the result allows for rounding and for the offset between the two clocks.
func (m *machineState) maxOrder(o KnownSnapshot) time.Time {
	return time.Unix(o.Time+1, 0).Add(m.OrderOffset)
}

// listingError means that a listing is not complete.
type listingError struct {
	error
	unreadable []unreadableSnapshot
}

func (e *listingError) Unwrap() error { return e.error }

// MayHide reports whether a listing error could be hiding a newer snapshot of the same source as s. The error comes
// from [Manager.Snapshots], and may be joined from several repositories. If it does not say which snapshots were
// unreadable, MayHide returns true.
func MayHide(err error, s *Snapshot) bool {
	switch e := err.(type) {
	case nil:
		return false
	case *listingError:
		return slices.ContainsFunc(e.unreadable, func(u unreadableSnapshot) bool { return u.mayFollow(s) })
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(err error) bool { return MayHide(err, s) })
	case interface{ Unwrap() error }:
		return MayHide(e.Unwrap(), s)
	}
	return true
}

// KnowsSnapshots reports whether this machine remembers any snapshot that it has found in the repository. After
// [LocalState.AcceptLoss], it is false until a listing finds a snapshot again.
func (st *LocalState) KnowsSnapshots() (saw bool) {
	st.view(func(m *machineState) { saw = len(m.Known) > 0 })
	return saw
}

// HasUncachedAfter reports whether this machine has a snapshot that may be newer than s but is missing from the local cache.
// It does not contact the target.
func (m *Manager) HasUncachedAfter(s *Snapshot) (lacks bool) {
	cached := m.Store.CachedNames("snapshots")
	m.view(func(state *machineState) {
		lacks = slices.ContainsFunc(state.Known, func(o KnownSnapshot) bool {
			return o.Needed && state.maxOrder(o).After(s.Order()) && !slices.Contains(cached, o.Name)
		})
	})
	return lacks
}

// HasOwnID reports whether s carries this machine's current ID, as opposed to that of another machine, such as a
// replaced one.
func (st *LocalState) HasOwnID(s *Snapshot) (made bool) {
	st.view(func(m *machineState) { made = s.machineID == m.MachineID })
	return made
}
