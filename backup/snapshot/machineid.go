package snapshot

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/backup/internal/pack"
	"coffer/internal/calendar"
)

// A machine is identified at all its targets by a random machine ID, because a host name can change, and two machines
// may have the same one.

// predecessor is an earlier machine ID whose snapshots a machine has inherited.
type predecessor struct {
	ID     pack.Name `cbor:"1,keyasint"`
	Until  time.Time `cbor:"2,keyasint"` // snapshots with a higher [Snapshot.Order] do not belong to the machine
	Stolen time.Time `cbor:"3,keyasint"` // if not zero, neither do snapshots that the backend received later
}

// chooseMachineID picks the ID that identifies this machine in new snapshots. It keeps the current ID unless unknown
// snapshots also use it. Such snapshots point to a clone, an attacker, or a rollback of this machine to an old image.
// The machine then gets a new ID, but still owns the snapshots made so far.
func (p *Publisher) chooseMachineID(ctx context.Context) error {
	m := p.manager

	// Find snapshots that carry our machine ID but that we have no record of writing. Imported copies, and snapshots
	// whose record was never saved or has been lost, are not evidence of another writer.
	var foreign []*Snapshot
	m.view(func(state *machineState) {
		written := make(map[fingerprint]bool, len(state.Written))
		for _, v := range state.Written {
			written[v] = true
		}
		foreign = filter(p.Snapshots, func(s *Snapshot) bool {
			unrecorded := s.Unrecorded || s.Origin != "" || !s.Order().After(state.LostUntil)
			return s.machineID == state.MachineID && !unrecorded && !written[m.decoded.fingerprint(s)]
		})
	})

	// Another process of this machine may have forgotten these snapshots just now.
	if len(foreign) > 0 {
		if err := m.awaitChanges(ctx); err != nil {
			return err
		}
		if err := m.RefreshTombstones(ctx); err != nil {
			return err
		}
	}

	_ = m.update(func(state *machineState) {
		// Checkpoints that already have a tombstone no longer need to be remembered for pruning.
		state.Replaced = slices.DeleteFunc(state.Replaced, m.Store.Removed)

		shared := slices.ContainsFunc(foreign, func(s *Snapshot) bool {
			return s.machineID == state.MachineID && !m.Store.Removed(s.Name)
		})
		if shared {
			m.Log.Warn("found backups with this computer's ID that it has no record of; generating a new ID")

			// Snapshots with the old ID belong to this machine only up to now. ensureID chooses the new one.
			own := Watermark{MachineID: state.MachineID.String(), Order: state.LastOrder}
			state.Watermarks = state.succession().Merge(Succession{own}).documents()
			state.advanceClock(calendar.Now())
			state.Predecessors = append(state.Predecessors, predecessor{ID: state.MachineID, Until: state.LastOrder})
			state.MachineID = pack.Name{}
		}

		p.machineID = state.ensureID()
		p.predecessors = state.Predecessors
	})
	return nil
}

// ensureID returns the ID that identifies this machine in snapshots, generating it on first use.
func (m *machineState) ensureID() pack.Name {
	if m.MachineID == (pack.Name{}) {
		m.MachineID = pack.NewName(nil)
	}
	return m.MachineID
}

// Start returns the start time for a new backup, which is t, or the current time if t is zero. It also advances the
// machine's logical clock ([Snapshot.Order]), so that the new snapshot sorts after the machine's earlier snapshots
// even if the wall clock was set back.
func (p *Publisher) Start(t time.Time) time.Time {
	err := p.manager.update(func(m *machineState) {
		for _, s := range p.Snapshots {
			// The local state may be lost or stale, so the repository may have a snapshot later than m.LastOrder.
			if s.Order().After(m.LastOrder) && m.owns(s) {
				m.LastOrder = s.Order()
			}
		}

		// Read the clock under the lock, so that concurrent runs do not make it appear to go backwards.
		if t.IsZero() {
			t = calendar.Now()
		}
		m.advanceClock(t)
		p.orderOffset = m.OrderOffset
	})
	p.unrecorded = err != nil
	return t.Round(0)
}

// advanceClock advances the logical clock that orders this machine's snapshots. That clock is the wall clock plus an
// offset. If the wall clock was set back, the offset grows so that the logical clock still moves forward.
func (m *machineState) advanceClock(now time.Time) {
	// This limit keeps a Duration from overflowing.
	const maxOffset = 200 * 365 * 24 * time.Hour

	// Round(0) drops the monotonic reading, so that only the wall clock counts.
	now = now.Round(0).UTC()
	m.OrderOffset = max(m.OrderOffset, min(m.LastOrder.Sub(now), maxOffset)+1)
	m.LastOrder = now.Add(m.OrderOffset)
}

// Own returns the snapshots that belong to this machine, whether made under its own ID or inherited from a predecessor.
func (st *LocalState) Own(all []*Snapshot) (own []*Snapshot) {
	st.view(func(m *machineState) { own = filter(all, m.owns) })
	return own
}

// OfOtherMachines returns the snapshots of other machines, including those that this machine has replaced.
func (st *LocalState) OfOtherMachines(all []*Snapshot) (others []*Snapshot) {
	st.view(func(m *machineState) {
		others = filter(all, func(s *Snapshot) bool { return s.machineID != m.MachineID })
	})
	return others
}

// OfStolenMachines returns the snapshots that claim to come from a stolen predecessor of this machine.
func (st *LocalState) OfStolenMachines(all []*Snapshot) (stolen []*Snapshot) {
	st.view(func(m *machineState) {
		stolen = filter(all, func(s *Snapshot) bool { return s.ofStolenPredecessor(m.Predecessors) })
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
	if s.belongsTo(m.MachineID, m.Predecessors) {
		return true
	}

	// An attacker could upload a genuine snapshot again after the theft to make it look forged, so also accept
	// snapshots that the local state recognizes.
	return slices.ContainsFunc(m.Predecessors, s.madeBy) && m.hasRecord(s.fingerprint())
}

// hasRecord reports whether local records show that the snapshot with fingerprint v is this machine's. The snapshot
// must be recorded as either written or still needed by this machine. The records of all repositories count.
func (m *machineState) hasRecord(v fingerprint) bool {
	needed := func(o KnownSnapshot) bool { return o.Needed && o.Fingerprint == v }
	for _, repo := range m.Repos {
		if repo != nil && (slices.Contains(repo.Written, v) || slices.ContainsFunc(repo.Known, needed)) {
			return true
		}
	}
	return false
}

// arrivedAfterTheft reports whether an attacker may have forged s. This applies to snapshots from a stolen predecessor of
// this machine, unless they are known to predate the theft.
func (m *machineState) arrivedAfterTheft(s *Snapshot) bool {
	return !m.owns(s) && slices.ContainsFunc(m.Predecessors, s.madeBy)
}

// Unvouched returns the genuine snapshots that would look forged to other machines. They were made on a machine that
// was later stolen, but their upload time is after the theft, perhaps because they were uploaded again. Only this
// machine's local records show that they are genuine.
func (st *LocalState) Unvouched(all []*Snapshot) (late []*Snapshot) {
	st.view(func(m *machineState) {
		late = filter(all, func(s *Snapshot) bool { return m.owns(s) && !s.belongsTo(m.MachineID, m.Predecessors) })
	})
	return late
}

// WithoutForged filters out snapshots that an attacker may have forged. If this machine replaced a stolen one, these
// are the snapshots uploaded in the stolen machine's name after the theft. They must not be copied to another
// repository, where they could no longer be told apart from genuine ones.
func (st *LocalState) WithoutForged(all []*Snapshot) (genuine []*Snapshot) {
	st.view(func(m *machineState) {
		genuine = slices.DeleteFunc(slices.Clone(all), m.arrivedAfterTheft)
	})
	return genuine
}

// wrote reports whether this machine wrote s under its current ID.
func (m *machineState) wrote(s *Snapshot) bool {
	return s.machineID == m.MachineID && slices.Contains(m.Written, s.fingerprint())
}

// protects reports whether only this machine may delete s. That is true of the snapshots that it wrote, and of those that
// it took over from a stolen machine.
func (m *machineState) protects(s *Snapshot) bool {
	return m.wrote(s) || (m.owns(s) && s.ofStolenPredecessor(m.Predecessors))
}

// Continues reports whether the old snapshot comes from the same machine as s, or was inherited by that machine. A
// machine inherits the snapshots of the machines that it replaces.
func (s *Snapshot) Continues(old *Snapshot) bool { return old.belongsTo(s.machineID, s.predecessors) }

// SharesLineage reports whether two snapshots come from the same lineage of machines: they were written by the same
// machine, one writer replaced the other, or both writers replaced the same machine. Each snapshot records its own
// lineage, so deleting older snapshots does not affect the result.
func (s *Snapshot) SharesLineage(other *Snapshot) bool {
	theirs := other.machineIDs()
	return slices.ContainsFunc(s.machineIDs(), func(id pack.Name) bool {
		return id != (pack.Name{}) && slices.Contains(theirs, id)
	})
}

// machineIDs returns the IDs of the machine that wrote s and of all that machine's predecessors.
func (s *Snapshot) machineIDs() []pack.Name {
	ids := []pack.Name{s.machineID}
	for _, p := range s.predecessors {
		ids = append(ids, p.ID)
	}
	return ids
}

// ListsAsStolen reports whether s lists the old snapshot's machine as stolen. Every snapshot carries a list of its
// machine's predecessors, with any thefts.
func (s *Snapshot) ListsAsStolen(old *Snapshot) bool {
	return slices.ContainsFunc(s.predecessors, func(p predecessor) bool {
		if p.Stolen.IsZero() {
			return false
		}

		// If a machine was stolen before its first backup, its own ID is unknown, and s lists only its predecessor p.
		// Its snapshots are recognized by inheriting from p, not recording this theft, and having been uploaded after
		// the theft.
		unaware := func(theirs predecessor) bool { return theirs.ID == p.ID && theirs.Stolen.Before(p.Stolen) }
		return p.ID == old.machineID || (slices.ContainsFunc(old.predecessors, unaware) && !old.uploadedBy(p.Stolen))
	})
}

// belongsTo reports whether a machine owns s. The machine is described by its ID and its predecessors, whose snapshots
// it inherits. If a predecessor was stolen, its snapshots count only if they were uploaded before the theft or carry a
// proof of authenticity ([voucher]).
func (s *Snapshot) belongsTo(machineID pack.Name, predecessors []predecessor) bool {
	if s.machineID != (pack.Name{}) && s.machineID == machineID {
		return true
	}

	return slices.ContainsFunc(predecessors, func(p predecessor) bool {
		return s.madeBy(p) && (s.uploadedBy(p.Stolen) || s.vouchedFor(machineID, predecessors))
	})
}

// madeBy reports whether s was made by the given old machine before that machine was replaced. It trusts the ID and
// timestamp in s, so it does not detect forgeries.
func (s *Snapshot) madeBy(p predecessor) bool {
	return s.machineID == p.ID && !s.Order().After(p.Until)
}

// UploadTime returns when the backend received s, or the zero time if that is unknown.
func (s *Snapshot) UploadTime() time.Time { return s.uploadTime }

// uploadedBy reports whether s is known to have been uploaded at or before t. It is always true if t is zero.
func (s *Snapshot) uploadedBy(t time.Time) bool { return arrivedBy(s.uploadTime, t) }

// arrivedBy reports whether arrival is known and no later than limit. It is always true if limit is zero.
func arrivedBy(arrival, limit time.Time) bool {
	return limit.IsZero() || (!arrival.IsZero() && !arrival.After(limit))
}

// setUploadTime records when the backend received the object from which s was decoded.
func (s *Snapshot) setUploadTime(t time.Time) {
	s.uploadTime = t
	for i := range s.vouchers {
		s.vouchers[i].uploadTime = t
	}
}

// BecomeSuccessor makes this machine the successor of an old machine, so that it inherits the old machine's snapshots at all
// targets. It does so by resetting the local state in dir ([LocalState.Dir]). The given snapshot identifies the old
// machine.
//
// If the old machine was stolen, pass the time of the theft, and snapshots uploaded after that time are not
// inherited. Otherwise pass the zero time.
func BecomeSuccessor(dir string, last *Snapshot, stolen time.Time) error {
	// The old machine may have made later snapshots at other targets, so inherit its snapshots up to now, expressed in
	// its own [Snapshot.Order]. Either clock may be wrong, so clamp elapsed to zero.
	elapsed := max(time.Since(last.Time), 0)
	until := last.Order().Add(elapsed).UTC()

	predecessors := append(slices.Clone(last.predecessors), predecessor{ID: last.machineID, Until: until})

	// Apply the time of the theft to every predecessor, except those that already record a previous theft.
	for i := range predecessors {
		if predecessors[i].Stolen.IsZero() {
			predecessors[i].Stolen = stolen.UTC()
		}
	}

	state := &LocalState{Dir: dir, Log: zap.NewNop()}
	return state.update(func(m *machineState) { *m = machineState{Predecessors: predecessors, LastOrder: until} })
}

// MachineID returns the current machine ID, which identifies this machine in new snapshots, in the string form used by
// [Snapshot].
func (st *LocalState) MachineID() (id string) {
	st.view(func(m *machineState) { id = m.MachineID.String() })
	return id
}

// OwnUntilLastBackup returns this machine's snapshots, like [LocalState.Own], except those dated after its last backup
// began. An attacker with an old key may have forged those.
func (st *LocalState) OwnUntilLastBackup(all []*Snapshot) (past []*Snapshot) {
	st.view(func(m *machineState) {
		past = filter(all, func(s *Snapshot) bool { return m.owns(s) && !s.Order().After(m.LastOrder) })
	})
	return past
}
