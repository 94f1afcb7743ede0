package snapshot

import (
	"cmp"
	"slices"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
)

// Succession has a watermark for each predecessor and source that a machine has recovered, or whose backups the user has
// dismissed. A snapshot beyond it may hold files that the machine lacks, which its own snapshots would hide from a restore.
type Succession []Watermark

// Watermark covers the snapshots of one predecessor up to an order.
type Watermark struct {
	MachineID string    `cbor:"2,keyasint"`           // as in [Snapshot.MachineID]
	Source    string    `cbor:"3,keyasint,omitempty"` // empty: all sources
	Order     time.Time `cbor:"4,keyasint,omitzero"`

	// Roots identifies the covered trees, which another target may have under a later order.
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

// Forked reports whether the machine has given up the machine ID of s because another writer was using it, rather than by
// replacing that machine.
func (all Succession) Forked(s *Snapshot) bool { return all.find(s.MachineID, "").MachineID != "" }

// Covers reports whether s, a snapshot of a predecessor, is at or before its watermark, or has the same tree as a snapshot
// that has set it.
func (all Succession) Covers(s *Snapshot) bool {
	return !s.Order().After(all.Until(s)) || slices.Contains(all.find(s.MachineID, s.Source).Roots, s.Root.Subtree)
}

// With raises the watermark for the machine and source of s to s, and adds the watermarks that s has for that source.
func (all Succession) With(s *Snapshot) Succession {
	w := Watermark{MachineID: s.MachineID, Source: s.Source, Order: s.Order().UTC(), Roots: []chunk.ID{s.Root.Subtree}}

	// A checkpoint stands only for the snapshot that it continues.
	if s.IsCheckpoint() {
		reading, _ := s.UnreadAt("/")
		w.Order = reading.Order
	}
	return all.Inherit(s).Merge(Succession{w})
}

// Inherit adds the watermarks that s has for its source.
func (all Succession) Inherit(s *Snapshot) Succession {
	ofOtherSource := func(w Watermark) bool { return w.Source != "" && w.Source != s.Source }
	return all.Merge(slices.DeleteFunc(slices.Clone(s.Succession), ofOtherSource))
}

// WithMachine adds a watermark that covers all snapshots with a machine ID, including future ones.
func (all Succession) WithMachine(machineID string) Succession {
	return all.Merge(Succession{{MachineID: machineID, Order: endOfTime}})
}

// ForCheckpoint returns what a checkpoint of a source may state. It has the files of base, the snapshot that it continues,
// but may not have reached those that were restored since. base may be nil.
func (all Succession) ForCheckpoint(source string, base *Snapshot) Succession {
	var saved Succession
	if base != nil {
		saved = base.Succession.With(base)
	}

	// A watermark stays even if it covers nothing, because it also ends the search among a stolen machine's snapshots.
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

// Succeeds reports whether the machine that wrote s has replaced the one that wrote old. Unlike [Snapshot.Continues], it
// is also true if that machine made old afterwards.
func (s *Snapshot) Succeeds(old *Snapshot) bool {
	return slices.ContainsFunc(s.predecessors, func(a predecessor) bool { return a.ID == old.machineID })
}

// Predecessor returns the ID of the machine that the writer of s has replaced, or "" if there is none.
func (s *Snapshot) Predecessor() string {
	if len(s.predecessors) == 0 {
		return ""
	}
	return s.predecessors[len(s.predecessors)-1].ID.String()
}

// Placeholder returns a placeholder for a snapshot that this machine would make now. Only its machine ID, its
// predecessors and its [Exceptions.Succession] are set.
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
