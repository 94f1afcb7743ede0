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

// ancestor is an earlier history, which a machine continues.
type ancestor struct {
	ID     pack.Name `cbor:"1,keyasint"`
	Until  time.Time `cbor:"2,keyasint"` // snapshots with a higher [Snapshot.Order] do not belong to the machine
	Stolen time.Time `cbor:"3,keyasint"` // if not zero, neither do snapshots that the backend received later
}

// chooseHistory chooses the history of a run. If the history contains snapshots that this machine did not write, they come from
// a clone or a thief, or this machine was restored from an old image. Then join begins a new history that continues the
// old one.
func (p *Publisher) chooseHistory(ctx context.Context) error {
	var strangers []*Snapshot
	p.catalog.view(func(m *machineState) {
		strangers = slices.DeleteFunc(slices.Clone(p.All), func(s *Snapshot) bool {
			return s.history != m.History || s.Unrecorded || s.Origin != "" || m.wrote(s)
		})
	})
	if len(strangers) > 0 { // another process of this machine may have forgotten them just now
		if err := p.catalog.awaitChanges(ctx); err != nil {
			return err
		}
		if err := p.catalog.NoteTombstones(ctx); err != nil {
			return err
		}
	}
	_ = p.catalog.update(func(m *machineState) {
		m.Replaced = slices.DeleteFunc(m.Replaced, func(n pack.Name) bool { return p.catalog.Store.Removed(n) })
		if slices.ContainsFunc(strangers, func(s *Snapshot) bool { return s.history == m.History && !p.catalog.Store.Removed(s.Name) }) {
			p.catalog.Log.Warn("another machine writes to the history of this one, so this one begins a new history")
			m.tick(calendar.Now())
			m.Earlier, m.History = append(m.Earlier, ancestor{ID: m.History, Until: m.Last}), pack.Name{}
		}
		p.history, p.earlier = m.id(), m.Earlier
	})
	return nil
}

func (m *machineState) id() pack.Name {
	if m.History == (pack.Name{}) {
		m.History = pack.NewName(nil)
	}
	return m.History
}

// Start returns the time of a backup: t, or now if t is zero. It sorts the backup after all others of this machine,
// whatever the clock says.
func (p *Publisher) Start(t time.Time) time.Time {
	err := p.catalog.update(func(m *machineState) {
		for _, s := range p.All {
			if s.Order().After(m.Last) && m.owns(s) {
				m.Last = s.Order()
			}
		}
		if t.IsZero() {
			t = calendar.Now() // under the lock, so that runs at the same time do not look like a wrong clock
		}
		m.tick(t)
		p.later = m.Ahead
	})
	p.unrecorded = err != nil
	return t.Round(0)
}

// tick advances Last to now + Ahead. If the clock was set back, it increases Ahead first.
func (m *machineState) tick(now time.Time) {
	const most = 200 * 365 * 24 * time.Hour // a Duration must not overflow
	now = now.Round(0).UTC()
	m.Ahead = max(m.Ahead, min(m.Last.Sub(now), most)+1)
	m.Last = now.Add(m.Ahead)
}

// Own returns the snapshots of this machine: those in its history, and those that it has taken over.
func (x *Memory) Own(all []*Snapshot) (own []*Snapshot) {
	x.view(func(m *machineState) {
		own = slices.DeleteFunc(slices.Clone(all), func(s *Snapshot) bool { return !m.owns(s) })
	})
	return own
}

// owns reports whether s belongs to this machine. A snapshot that it has stored again after a theft does.
func (m *machineState) owns(s *Snapshot) bool {
	return s.belongsTo(m.History, m.Earlier, false) || s.belongsTo(m.History, m.Earlier, true) && slices.Contains(m.Wrote, s.version())
}

// wrote reports whether this machine wrote s into its present history.
func (m *machineState) wrote(s *Snapshot) bool {
	return s.history == m.History && slices.Contains(m.Wrote, s.version())
}

// guards reports whether only this machine may delete s: it wrote s, or took it over from a stolen machine.
func (m *machineState) guards(s *Snapshot) bool {
	return m.wrote(s) || m.owns(s) && slices.ContainsFunc(m.Earlier, func(p ancestor) bool { return p.ID == s.history && !p.Stolen.IsZero() })
}

// Continues reports whether old also belongs to the machine that wrote s.
func (s *Snapshot) Continues(old *Snapshot) bool { return old.belongsTo(s.history, s.earlier, false) }

// Related reports whether one of the machines that wrote s and other has replaced the other one, or whether both have
// replaced the same machine. This stays so after their common snapshots are deleted.
func (s *Snapshot) Related(other *Snapshot) bool {
	theirs := other.histories()
	return slices.ContainsFunc(s.histories(), func(id pack.Name) bool { return id != pack.Name{} && slices.Contains(theirs, id) })
}

// histories returns the history of s, and the earlier ones that it continues.
func (s *Snapshot) histories() []pack.Name {
	ids := []pack.Name{s.history}
	for _, p := range s.earlier {
		ids = append(ids, p.ID)
	}
	return ids
}

// KnowsStolen reports whether the machine that wrote s has replaced the one that wrote old, after a theft.
func (s *Snapshot) KnowsStolen(old *Snapshot) bool {
	return slices.ContainsFunc(s.earlier, func(p ancestor) bool {
		if p.Stolen.IsZero() {
			return false
		}

		// A machine that was stolen before its first backup is known only by the history that it continues.
		unaware := func(q ancestor) bool { return q.ID == p.ID && q.Stolen.Before(p.Stolen) }
		return p.ID == old.history || (slices.ContainsFunc(old.earlier, unaware) && !old.storedBy(p.Stolen))
	})
}

// belongsTo reports whether s belongs to history, or to its part of an earlier one. If s is trusted, a theft does not matter.
func (s *Snapshot) belongsTo(history pack.Name, earlier []ancestor, trusted bool) bool {
	return s.history != pack.Name{} && s.history == history || slices.ContainsFunc(earlier, func(p ancestor) bool {
		return s.history == p.ID && !s.Order().After(p.Until) && (trusted || s.storedBy(p.Stolen))
	})
}

// storedBy reports whether the backend is known to have had s at time t. A zero t means any time.
func (s *Snapshot) storedBy(t time.Time) bool {
	return t.IsZero() || !s.stored.IsZero() && !s.stored.After(t)
}

// Continue begins a new history for this machine. It takes over the snapshots of the machine that wrote last, at all
// targets. If stolen is not zero, it leaves out those that a backend received later. dir is [Memory.Dir].
func Continue(dir string, last *Snapshot, stolen time.Time) error {
	until := last.Order().Add(max(time.Since(last.Time), 0)).UTC() // either clock may be wrong
	earlier := append(slices.Clone(last.earlier), ancestor{ID: last.history, Until: until})
	for i := range earlier {
		if earlier[i].Stolen.IsZero() {
			earlier[i].Stolen = stolen.UTC()
		}
	}
	return (&Memory{Dir: dir, Log: zap.NewNop()}).update(func(m *machineState) { *m = machineState{Earlier: earlier, Last: until} })
}
