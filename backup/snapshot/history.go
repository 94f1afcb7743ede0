package snapshot

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/pack"
	"coffer/internal/calendar"
)

// A history is the sequence of snapshots of one machine, at all its targets. It has a random id, because a host name
// can change, and two machines may have the same one.

// ancestor is an earlier history that a machine has inherited.
type ancestor struct {
	ID     pack.Name `cbor:"1,keyasint"`
	Until  time.Time `cbor:"2,keyasint"` // snapshots with a higher [Snapshot.Order] do not belong to the machine
	Stolen time.Time `cbor:"3,keyasint"` // if not zero, neither do snapshots that the backend received later
}

// chooseHistory picks the ID that identifies this machine in new snapshots. It keeps the current ID unless unknown
// snapshots also use it. Such snapshots point to a clone, an attacker, or a rollback of this machine to an old image.
// The machine then gets a new ID, but still owns the snapshots made so far.
func (p *Publisher) chooseHistory(ctx context.Context) error {
	c := p.catalog

	// Find snapshots that carry our history ID but that we have no record of writing. Imported copies and snapshots
	// marked Unrecorded are not evidence of another writer.
	var strangers []*Snapshot
	c.view(func(m *machineState) {
		strangers = filter(p.All, func(s *Snapshot) bool {
			return s.history == m.History && !s.Unrecorded && s.Origin == "" && !m.wrote(s)
		})
	})

	// Another process of this machine may have forgotten these snapshots just now.
	if len(strangers) > 0 {
		if err := c.awaitChanges(ctx); err != nil {
			return err
		}
		if err := c.NoteTombstones(ctx); err != nil {
			return err
		}
	}

	_ = c.update(func(m *machineState) {
		// Checkpoints that already have a tombstone no longer need to be remembered for pruning.
		m.Replaced = slices.DeleteFunc(m.Replaced, c.Store.Removed)

		shared := slices.ContainsFunc(strangers, func(s *Snapshot) bool {
			return s.history == m.History && !c.Store.Removed(s.Name)
		})
		if shared {
			c.Log.Warn("another machine is writing to this machine's history; starting a new history")

			// The old history belongs to this machine only up to now. m.id chooses the new one.
			own := Settled{History: m.History.String(), Path: "/", Order: m.Last}
			m.Settled = m.succession().Merge(Succession{own}).documents()

			// These refer to the last predecessor, which is about to change.
			m.Confirmed, m.Restored = nil, nil
			m.Forked = time.Time{}
			m.tick(calendar.Now())
			m.Earlier = append(m.Earlier, ancestor{ID: m.History, Until: m.Last})
			m.History = pack.Name{}
		}

		p.history = m.id()
		p.earlier = m.Earlier
	})
	return nil
}

// id returns the ID that identifies this machine in snapshots, generating it on first use.
func (m *machineState) id() pack.Name {
	if m.History == (pack.Name{}) {
		m.History = pack.NewName(nil)
	}
	return m.History
}

// Start returns the start time for a new backup, which is t, or the current time if t is zero. It also advances the
// machine's logical clock ([Snapshot.Order]), so that the new snapshot sorts after the machine's earlier snapshots
// even if the wall clock was set back.
func (p *Publisher) Start(t time.Time) time.Time {
	err := p.catalog.update(func(m *machineState) {
		for _, s := range p.All {
			// The local state may be lost or stale, so the repository may have a snapshot later than m.Last.
			if s.Order().After(m.Last) && m.owns(s) {
				m.Last = s.Order()
			}
		}

		// Read the clock under the lock, so that concurrent runs do not make it appear to go backwards.
		if t.IsZero() {
			t = calendar.Now()
		}
		m.tick(t)
		p.later = m.Ahead
	})
	p.unrecorded = err != nil
	return t.Round(0)
}

// tick advances the logical clock that orders this machine's snapshots. That clock is the wall clock plus an offset. If
// the wall clock was set back, the offset grows so that the logical clock still moves forward.
func (m *machineState) tick(now time.Time) {
	// This limit keeps a Duration from overflowing.
	const most = 200 * 365 * 24 * time.Hour

	// Round(0) drops the monotonic reading, so that only the wall clock counts.
	now = now.Round(0).UTC()
	m.Ahead = max(m.Ahead, min(m.Last.Sub(now), most)+1)
	m.Last = now.Add(m.Ahead)
}

// Own returns the snapshots that belong to this machine, whether in its own history or inherited from a predecessor.
func (x *Memory) Own(all []*Snapshot) (own []*Snapshot) {
	x.view(func(m *machineState) { own = filter(all, m.owns) })
	return own
}

// OfOtherHistories returns the snapshots of other machines, including those that this machine has replaced.
func (x *Memory) OfOtherHistories(all []*Snapshot) (others []*Snapshot) {
	x.view(func(m *machineState) {
		others = filter(all, func(s *Snapshot) bool { return s.history != m.History })
	})
	return others
}

// OfStolen returns the snapshots that claim to come from a stolen predecessor of this machine.
func (x *Memory) OfStolen(all []*Snapshot) (stolen []*Snapshot) {
	x.view(func(m *machineState) {
		stolen = filter(all, func(s *Snapshot) bool { return s.ofStolenAncestor(m.Earlier) })
	})
	return stolen
}

// filter returns a new slice with the snapshots for which keep is true.
func filter(all []*Snapshot, keep func(*Snapshot) bool) []*Snapshot {
	return slices.DeleteFunc(slices.Clone(all), func(s *Snapshot) bool { return !keep(s) })
}

// owns reports whether the snapshot s belongs to this machine, either directly or by inheritance from a machine that
// it replaced.
func (m *machineState) owns(s *Snapshot) bool {
	if s.belongsTo(m.History, m.Earlier) {
		return true
	}

	// An attacker could upload a genuine snapshot again after the theft to make it look forged, so also accept
	// snapshots that the local state recognizes.
	return slices.ContainsFunc(m.Earlier, s.isPartOf) && m.remembers(s.version())
}

// remembers reports whether local records show that the snapshot with fingerprint v is this machine's. The snapshot
// must be recorded as either written or still needed by this machine. The records of all repositories count.
func (m *machineState) remembers(v version) bool {
	needed := func(o SeenObject) bool { return o.Needed && o.Version == v }
	for _, repo := range m.Repos {
		if repo != nil && (slices.Contains(repo.Wrote, v) || slices.ContainsFunc(repo.Seen, needed)) {
			return true
		}
	}
	return false
}

// arrivedAfterTheft reports whether an attacker may have forged s. This applies to snapshots from a stolen predecessor of
// this machine, unless they are known to predate the theft.
func (m *machineState) arrivedAfterTheft(s *Snapshot) bool {
	return !m.owns(s) && slices.ContainsFunc(m.Earlier, s.isPartOf)
}

// Unprovable returns the genuine snapshots that would look forged to other machines. They were made on a machine that
// was later stolen, but their upload time is after the theft, perhaps because they were uploaded again. Only this
// machine's local records show that they are genuine.
func (x *Memory) Unprovable(all []*Snapshot) (late []*Snapshot) {
	x.view(func(m *machineState) {
		late = filter(all, func(s *Snapshot) bool { return m.owns(s) && !s.belongsTo(m.History, m.Earlier) })
	})
	return late
}

// WithoutForged filters out snapshots that an attacker may have forged. If this machine replaced a stolen one, these
// are the snapshots uploaded in the stolen machine's name after the theft. They must not be copied to another
// repository, where they could no longer be told apart from genuine ones.
func (x *Memory) WithoutForged(all []*Snapshot) (honest []*Snapshot) {
	x.view(func(m *machineState) {
		honest = slices.DeleteFunc(slices.Clone(all), m.arrivedAfterTheft)
	})
	return honest
}

// wrote reports whether this machine wrote s under its current ID.
func (m *machineState) wrote(s *Snapshot) bool {
	return s.history == m.History && slices.Contains(m.Wrote, s.version())
}

// guards reports whether only this machine may delete s. That is true of the snapshots that it wrote, and of those that
// it took over from a stolen machine.
func (m *machineState) guards(s *Snapshot) bool {
	return m.wrote(s) || (m.owns(s) && s.ofStolenAncestor(m.Earlier))
}

// Continues reports whether the old snapshot comes from the same machine as s, or was inherited by that machine. A
// machine inherits the snapshots of the machines that it replaces.
func (s *Snapshot) Continues(old *Snapshot) bool { return old.belongsTo(s.history, s.earlier) }

// Related reports whether two snapshots come from the same lineage of machines: they were written by the same
// machine, one writer replaced the other, or both writers replaced the same machine. Each snapshot records its own
// lineage, so deleting older snapshots does not affect the result.
func (s *Snapshot) Related(other *Snapshot) bool {
	theirs := other.histories()
	return slices.ContainsFunc(s.histories(), func(id pack.Name) bool {
		return id != (pack.Name{}) && slices.Contains(theirs, id)
	})
}

// histories returns the history IDs of the machine that wrote s and of all that machine's predecessors.
func (s *Snapshot) histories() []pack.Name {
	ids := []pack.Name{s.history}
	for _, p := range s.earlier {
		ids = append(ids, p.ID)
	}
	return ids
}

// KnowsStolen reports whether s lists the old snapshot's machine as stolen. Every snapshot carries a list of its
// machine's predecessors, with any thefts.
func (s *Snapshot) KnowsStolen(old *Snapshot) bool {
	return slices.ContainsFunc(s.earlier, func(p ancestor) bool {
		if p.Stolen.IsZero() {
			return false
		}

		// If a machine was stolen before its first backup, its own history ID is unknown, and s lists only the
		// history p that the machine had inherited. Its snapshots are recognized by inheriting from p, not recording
		// this theft, and having been uploaded after the theft.
		unaware := func(q ancestor) bool { return q.ID == p.ID && q.Stolen.Before(p.Stolen) }
		return p.ID == old.history || (slices.ContainsFunc(old.earlier, unaware) && !old.storedBy(p.Stolen))
	})
}

// belongsTo reports whether a machine owns s. The machine is described by its ID and its predecessors, whose snapshots
// it inherits. If a predecessor was stolen, its snapshots count only if they were uploaded before the theft or carry a
// proof of authenticity ([voucher]).
func (s *Snapshot) belongsTo(history pack.Name, earlier []ancestor) bool {
	if s.history != (pack.Name{}) && s.history == history {
		return true
	}

	return slices.ContainsFunc(earlier, func(a ancestor) bool {
		return s.isPartOf(a) && (s.storedBy(a.Stolen) || s.vouchedFor(history, earlier))
	})
}

// isPartOf reports whether s was made by the given old machine before that machine was replaced. It trusts the ID and
// timestamp in s, so it does not detect forgeries.
func (s *Snapshot) isPartOf(a ancestor) bool { return s.history == a.ID && !s.Order().After(a.Until) }

// Stored returns when the backend received s, or the zero time if that is unknown.
func (s *Snapshot) Stored() time.Time { return s.stored }

// storedBy reports whether s is known to have been uploaded at or before t. It is always true if t is zero.
func (s *Snapshot) storedBy(t time.Time) bool { return arrivedBy(s.stored, t) }

// arrivedBy reports whether arrival is known and no later than limit. It is always true if limit is zero.
func arrivedBy(arrival, limit time.Time) bool {
	return limit.IsZero() || (!arrival.IsZero() && !arrival.After(limit))
}

// setStored records when the backend received the object from which s was decoded.
func (s *Snapshot) setStored(t time.Time) {
	s.stored = t
	for i := range s.vouchers {
		s.vouchers[i].stored = t
	}
}

// Continue makes this machine the successor of an old machine, so that it inherits the old machine's snapshots at all
// targets. It does so by resetting the local state in dir ([Memory.Dir]). The given snapshot identifies the old
// machine.
//
// If the old machine was stolen, pass the time of the theft, and snapshots uploaded after that time are not
// inherited. Otherwise pass the zero time.
func Continue(dir string, last *Snapshot, stolen time.Time) error {
	// The old machine may have made later snapshots at other targets, so inherit its history up to now, expressed in
	// its own [Snapshot.Order]. Either clock may be wrong, so clamp elapsed to zero.
	elapsed := max(time.Since(last.Time), 0)
	until := last.Order().Add(elapsed).UTC()

	earlier := append(slices.Clone(last.earlier), ancestor{ID: last.history, Until: until})

	// Apply the time of the theft to every inherited history, except those that already record a previous theft.
	for i := range earlier {
		if earlier[i].Stolen.IsZero() {
			earlier[i].Stolen = stolen.UTC()
		}
	}

	memory := &Memory{Dir: dir, Log: zap.NewNop()}
	return memory.update(func(m *machineState) { *m = machineState{Earlier: earlier, Last: until} })
}

// History returns the current history ID, which identifies this machine in new snapshots, in the string form used by
// [Snapshot].
func (x *Memory) History() (id string) {
	x.view(func(m *machineState) { id = m.History.String() })
	return id
}

// Past returns this machine's snapshots, like [Memory.Own], except those dated after its last backup began. An attacker
// with an old key may have forged those.
func (x *Memory) Past(all []*Snapshot) (past []*Snapshot) {
	x.view(func(m *machineState) {
		past = filter(all, func(s *Snapshot) bool { return m.owns(s) && !s.Order().After(m.Last) })
	})
	return past
}
