package snapshot

import (
	"cmp"
	"slices"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
)

// Succession records how much of its predecessors' backups a machine has received, so that coffer can warn about the rest.
//
// A machine that replaces another, its predecessor, continues that machine's backups. A restore takes the newest snapshot
// and never merges snapshots, so the new machine's first backup hides all of the old ones. That is harmless only if the new
// machine has their files. Suppose that a laptop backs up ~ to two disks before it is lost:
//
//	Monday     laptop   snapshot 1, on the disk at home
//	Tuesday    laptop   snapshot 2, on the disk at the office, with a new letter
//	Wednesday  desktop  recovers snapshot 1 at home, and backs up as snapshot 3
//	Thursday   desktop  has the disk from the office plugged in
//
// Snapshot 3 is the newest and lacks the letter, which looks just as if the user had deleted it. To tell the difference, the
// recovery has set a [Watermark], which says that the desktop has the laptop's ~ up to snapshot 1. Snapshot 1 is then
// covered, whereas snapshot 2 is unrestored. The status and each restore of ~ report it until the user dismisses it, which
// raises the watermark to snapshot 2. Nothing else does, not even restoring the letter, because coffer does not try to prove
// that the user has all they need.
//
// The watermarks are kept in the machine's [LocalState], and copied into each of its snapshots. If the desktop is lost too,
// its successor therefore knows what the desktop had of the laptop, and goes on reporting snapshot 2.
//
// Three files share the work: this one stores and combines watermarks, backup/choose/succession.go compares them with a
// predecessor's snapshots, and machine/catalog/succession.go sets them after a recovery or a dismissal, and finds the
// unrestored snapshots for the status. Which snapshots a machine inherits at all is a separate question; see machineid.go.
//
// A Succession has at most one watermark for each predecessor and source. Its methods never change the receiver.
type Succession []Watermark

// A Watermark covers the snapshots of one predecessor and source up to a [Snapshot.Order].
type Watermark struct {
	MachineID string    `cbor:"2,keyasint"`           // as in [Snapshot.MachineID]
	Source    string    `cbor:"3,keyasint,omitempty"` // empty: all sources
	Order     time.Time `cbor:"4,keyasint,omitzero"`

	// Roots are the root directories of the snapshots that have set the watermark. A snapshot with one of them has the same
	// files, so it is covered whatever its order. This happens if the predecessor saved the same state to another target later.
	Roots []chunk.ID `cbor:"5,keyasint,omitempty"`
}

// endOfTime is later than every order.
var endOfTime = time.Date(9999, time.December, 31, 0, 0, 0, 0, time.UTC)

func (w Watermark) compare(other Watermark) int {
	return cmp.Or(cmp.Compare(w.MachineID, other.MachineID), cmp.Compare(w.Source, other.Source))
}

// find returns the watermark with exactly this machine ID and source, or the zero value.
func (all Succession) find(machineID, source string) Watermark {
	for _, w := range all {
		if w.MachineID == machineID && w.Source == source {
			return w
		}
	}
	return Watermark{}
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Until returns the order up to which the machine and source of s are covered.
func (all Succession) Until(s *Snapshot) time.Time {
	return latest(all.find(s.MachineID, "").Order, all.find(s.MachineID, s.Source).Order)
}

// Has reports whether there is a watermark for the machine and source of s.
func (all Succession) Has(s *Snapshot) bool { return all.find(s.MachineID, s.Source).MachineID != "" }

// Forked reports whether there is a watermark for all sources of the machine that made s. A machine sets one when it finds
// that a clone or an attacker is using its ID, and so becomes its own successor under a new ID. [Succession.WithMachine] sets
// one too.
func (all Succession) Forked(s *Snapshot) bool { return all.find(s.MachineID, "").MachineID != "" }

// Covers reports whether the machine has received or dismissed s, a snapshot of a predecessor. That is so if s is no later
// than its watermark, or has one of the [Watermark.Roots].
func (all Succession) Covers(s *Snapshot) bool {
	return !s.Order().After(all.Until(s)) || slices.Contains(all.find(s.MachineID, s.Source).Roots, s.Root.Subtree)
}

// With returns the watermarks of a machine that has received the files of s. They cover s, and whatever the machine that made
// s had received of the same source from its own predecessors.
func (all Succession) With(s *Snapshot) Succession {
	w := Watermark{MachineID: s.MachineID, Source: s.Source, Order: s.Order().UTC(), Roots: []chunk.ID{s.Root.Subtree}}

	// A checkpoint may have stopped before it reached the changed files, so only the last complete backup counts as received.
	if s.IsCheckpoint() {
		reading, _ := s.UnreadAt("/")
		w.Order = reading.Order
	}
	return all.Inherit(s).Merge(Succession{w})
}

// Inherit is like [Succession.With], but does not cover s itself.
func (all Succession) Inherit(s *Snapshot) Succession {
	ofOtherSource := func(w Watermark) bool { return w.Source != "" && w.Source != s.Source }
	return all.Merge(slices.DeleteFunc(slices.Clone(s.Succession), ofOtherSource))
}

// WithMachine adds a watermark that covers all snapshots with a machine ID, including future ones, for a predecessor that
// the user keeps using.
func (all Succession) WithMachine(machineID string) Succession {
	return all.Merge(Succession{{MachineID: machineID, Order: endOfTime}})
}

// ForCheckpoint returns the watermarks to store in a checkpoint of source. A snapshot's watermarks promise that it has the
// files which they cover, but a checkpoint may have stopped before it reached those that were recovered last. It can only
// promise what base, the snapshot that it continues, has. base may be nil.
func (all Succession) ForCheckpoint(source string, base *Snapshot) Succession {
	var saved Succession
	if base != nil {
		saved = base.Succession.With(base)
	}

	// Keep a watermark even if it no longer covers anything. For a stolen predecessor, its mere existence means that no
	// further snapshots are reported.
	limited := slices.Clone(all)
	for i, w := range limited {
		if w.Source != source {
			continue
		}
		limit := saved.find(w.MachineID, source)
		if limit.Order.Before(w.Order) {
			limited[i].Order = limit.Order
		}
		limited[i].Roots = slices.DeleteFunc(slices.Clone(w.Roots), func(id chunk.ID) bool { return !slices.Contains(limit.Roots, id) })
	}
	return limited
}

// Merge returns the sorted watermarks that cover whatever all or other does.
func (all Succession) Merge(other Succession) (merged Succession) {
	for _, w := range slices.SortedStableFunc(slices.Values(slices.Concat(all, other)), Watermark.compare) {
		if len(merged) == 0 || merged[len(merged)-1].compare(w) != 0 {
			merged = append(merged, w)
			continue
		}

		last := &merged[len(merged)-1]
		isKnown := func(id chunk.ID) bool { return slices.Contains(last.Roots, id) }
		last.Order = latest(last.Order, w.Order)
		last.Roots = slices.Concat(last.Roots, slices.DeleteFunc(slices.Clone(w.Roots), isKnown))
	}
	return merged
}

// successionDoc is a [Watermark] as it is stored.
type successionDoc struct {
	Path []byte `cbor:"1,keyasint"` // "/"; 1.0.0-rc.3 also had watermarks for paths inside a source, which are ignored
	Watermark
}

func (all Succession) documents() (docs []successionDoc) {
	for _, w := range all {
		docs = append(docs, successionDoc{[]byte("/"), w})
	}
	return docs
}

func successionOf(docs []successionDoc) (all Succession) {
	for _, d := range docs {
		if rooted(d.Path) == "/" {
			all = append(all, d.Watermark)
		}
	}
	return all.Merge(nil)
}

// Succeeds reports whether the machine that made old is a predecessor of the one that made s. Unlike [Snapshot.Continues],
// it is also true if old was made after that machine had been replaced or stolen.
func (s *Snapshot) Succeeds(old *Snapshot) bool {
	return slices.ContainsFunc(s.predecessors, func(p predecessor) bool { return p.ID == old.machineID })
}

// Predecessor returns the ID of the machine that the writer of s has replaced, or "" if there is none.
func (s *Snapshot) Predecessor() string {
	if len(s.predecessors) == 0 {
		return ""
	}
	return s.predecessors[len(s.predecessors)-1].ID.String()
}

// Placeholder returns a stand-in for the next snapshot of this machine, so that methods such as [Snapshot.Succeeds] work before
// its first backup. Only its machine ID, its predecessors and its [Exceptions.Succession] are set.
func (st *LocalState) Placeholder() (s *Snapshot) {
	st.view(func(m *machineState) {
		s = &Snapshot{MachineID: m.MachineID.String(), machineID: m.MachineID, predecessors: m.Predecessors}
		s.Succession = m.succession()
	})
	return s
}

// succession returns the machine's watermarks.
func (m *machineState) succession() Succession {
	return successionOf(slices.Concat(m.Watermarks, m.LastRestore))
}

// RaiseWatermarks merges more into this machine's [Succession].
func (st *LocalState) RaiseWatermarks(more Succession) error {
	return st.update(func(m *machineState) { m.Watermarks = m.succession().Merge(more).documents() })
}

// Revision returns a value that changes whenever this machine learns anything about its snapshots or predecessors.
func (st *LocalState) Revision() (revision string) {
	st.view(func(m *machineState) {
		// Encoding succeeds for everything that can be stored.
		raw, _ := store.Encoding.Marshal(m)
		revision = string(raw)
	})
	return revision
}
