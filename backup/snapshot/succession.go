package snapshot

import (
	"cmp"
	"slices"
	"time"

	"coffer/backup/internal/chunk"
	"coffer/backup/internal/store"
)

// Succession says how far a machine has dealt with the snapshots of its predecessors, by restoring or declining them.
// Whatever lies beyond may hold files that the machine lacks, which its own snapshots would hide from a restore.
type Succession []SuccessionEntry

// SuccessionEntry covers the snapshots of one predecessor up to an order.
type SuccessionEntry struct {
	MachineID string `cbor:"2,keyasint"`           // as in [Snapshot.MachineID]
	Source    string `cbor:"3,keyasint,omitempty"` // empty: all sources

	// Path is "/", or a path that the restored snapshot had not read. The innermost entry counts.
	Path  string    `cbor:"-"`
	Order time.Time `cbor:"4,keyasint,omitzero"`

	// Roots identifies the restored trees, which another target may have under a later order.
	Roots []chunk.ID `cbor:"5,keyasint,omitempty"`
}

// endOfTime is later than every order.
var endOfTime = time.Date(9999, time.December, 31, 0, 0, 0, 0, time.UTC)

func (e SuccessionEntry) compare(other SuccessionEntry) int {
	return cmp.Or(cmp.Compare(e.MachineID, other.MachineID), cmp.Compare(e.Source, other.Source), cmp.Compare(e.Path, other.Path))
}

// until returns the order up to which the machine, source and path of key are settled.
func (all Succession) until(key SuccessionEntry) time.Time {
	var everything, innermost time.Time
	for _, e := range all {
		switch {
		case e.MachineID != key.MachineID:
		case e.Source == "":
			everything = e.Order
		case e.Source == key.Source && Within(e.Path, key.Path):
			innermost = e.Order
		}
	}
	return latest(everything, innermost)
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// keyOf returns an entry that identifies the path name in the machine and source of s.
func keyOf(s *Snapshot, name string) SuccessionEntry {
	return SuccessionEntry{MachineID: s.MachineID, Source: s.Source, Path: name}
}

// Until returns the order up to which the machine and source of s are settled.
func (all Succession) Until(s *Snapshot) time.Time { return all.until(keyOf(s, "/")) }

// Has reports whether any snapshot with the machine and source of s is settled.
func (all Succession) Has(s *Snapshot) bool {
	return slices.ContainsFunc(all, func(e SuccessionEntry) bool { return e.MachineID == s.MachineID && e.Source == s.Source })
}

// Forked reports whether the machine has given up the machine ID of s because another writer was using it, rather than by
// replacing that machine.
func (all Succession) Forked(s *Snapshot) bool {
	return slices.ContainsFunc(all, func(e SuccessionEntry) bool { return e.MachineID == s.MachineID && e.Source == "" })
}

// Unsettled returns the paths at which s, a snapshot of a predecessor, is later than what has been restored or declined.
// The path "/" stands for all of it.
func (all Succession) Unsettled(s *Snapshot) (names []string) {
	var inner []SuccessionEntry
	sameTree := false
	for _, e := range all {
		if e.MachineID != s.MachineID || e.Source != s.Source {
			continue
		}
		sameTree = sameTree || slices.Contains(e.Roots, s.Root.Subtree)
		if e.Path != "/" {
			inner = append(inner, e)
		}
	}
	if sameTree {
		return nil
	}
	if s.Order().After(all.Until(s)) {
		return []string{"/"}
	}

	for _, e := range inner {
		reading, _ := s.UnreadAt(e.Path)
		if (!reading.Missing || reading.Partial) && reading.Order.After(all.until(e)) {
			names = append(names, e.Path)
		}
	}
	return names
}

// With returns what is settled once the path name of the snapshot s has been restored or declined.
func (all Succession) With(s *Snapshot, name string) Succession {
	paths := []string{"/"}
	for _, u := range s.Unread {
		if u.Reason != Omitted {
			paths = append(paths, u.Path)
		}
	}

	var more Succession
	if name == "/" {
		more = s.Succession.of(s.Source)
	} else {
		// Restoring a part settles nothing but the paths that were open.
		paths = slices.DeleteFunc(all.Unsettled(s), func(open string) bool { return !Within(name, open) })
	}
	for _, path := range slices.Compact(paths) {
		e := keyOf(s, path)
		reading, _ := s.UnreadAt(path)
		e.Order = reading.Order
		if path == "/" {
			e.Roots = []chunk.ID{s.Root.Subtree}
		}

		// A checkpoint stands only for the snapshot that it continues.
		if path == "/" && !s.IsCheckpoint() {
			e.Order = s.Order().UTC()
		}
		more = append(more, e)
	}
	return all.Merge(more)
}

// Inherit adds what the machine that made s had settled for its source.
func (all Succession) Inherit(s *Snapshot) Succession { return all.Merge(s.Succession.of(s.Source)) }

// WithAll is like [Succession.With] for all of s, but leaves none of the paths open that s has not read.
func (all Succession) WithAll(s *Snapshot) Succession {
	e := keyOf(s, "/")
	e.Order, e.Roots = s.Order().UTC(), []chunk.ID{s.Root.Subtree}
	if s.IsCheckpoint() {
		reading, _ := s.UnreadAt("/")
		e.Order = reading.Order
	}
	return all.Inherit(s).Merge(Succession{e})
}

// WithDeclined returns what is settled once the snapshots with a machine ID no longer concern this machine, including
// future ones.
func (all Succession) WithDeclined(machineID string) Succession {
	return all.Merge(Succession{{MachineID: machineID, Path: "/", Order: endOfTime}})
}

// ForCheckpoint returns what a checkpoint of a source may state. It has the files of base, the snapshot that it continues,
// but may not have reached those that were restored since. base may be nil.
func (all Succession) ForCheckpoint(source string, base *Snapshot) Succession {
	var saved Succession
	if base != nil {
		saved = base.Succession.With(base, "/")
	}

	// An entry stays even if it settles nothing, because it also ends the search among a stolen machine's snapshots.
	limited := slices.Clone(all)
	for _, e := range saved {
		if e.Source == source && e.Path != "/" && all.Has(&Snapshot{MachineID: e.MachineID, Source: source}) {
			limited = append(limited, e)
		}
	}
	for i, e := range limited {
		if e.Source != source {
			continue
		}
		limited[i].Order = slices.MinFunc([]time.Time{all.until(e), saved.until(e)}, time.Time.Compare)
		limited[i].Roots = nil
		if j := slices.IndexFunc(saved, func(other SuccessionEntry) bool { return other.compare(e) == 0 }); j >= 0 {
			unsaved := func(id chunk.ID) bool { return !slices.Contains(saved[j].Roots, id) }
			limited[i].Roots = slices.DeleteFunc(slices.Clone(e.Roots), unsaved)
		}
	}
	return limited.Merge(nil)
}

// of returns the entries that apply to a source.
func (all Succession) of(source string) Succession {
	return slices.DeleteFunc(slices.Clone(all), func(e SuccessionEntry) bool { return e.Source != "" && e.Source != source })
}

// Merge returns the sorted entries that settle whatever all or other does.
func (all Succession) Merge(other Succession) (merged Succession) {
	ours := Succession(slices.SortedFunc(slices.Values(all), SuccessionEntry.compare))
	theirs := Succession(slices.SortedFunc(slices.Values(other), SuccessionEntry.compare))
	for _, e := range slices.SortedStableFunc(slices.Values(slices.Concat(ours, theirs)), SuccessionEntry.compare) {
		e.Order = latest(ours.until(e), theirs.until(e))
		last := len(merged) - 1
		switch {
		case last >= 0 && merged[last].compare(e) == 0:
			known := merged[last].Roots
			merged[last].Roots = slices.Concat(known,
				slices.DeleteFunc(slices.Clone(e.Roots), func(id chunk.ID) bool { return slices.Contains(known, id) }))
		case e.Path == "/" || e.Order.Before(merged.until(e)):
			merged = append(merged, e)
		}
	}
	return merged
}

type successionDoc struct {
	Name []byte `cbor:"1,keyasint"`
	SuccessionEntry
}

func (all Succession) documents() (docs []successionDoc) {
	for _, e := range all {
		docs = append(docs, successionDoc{[]byte(e.Path), e})
	}
	return docs
}

func successionOf(docs []successionDoc) (all Succession) {
	for _, d := range docs {
		d.Path = rooted(d.Name)
		all = append(all, d.SuccessionEntry)
	}
	slices.SortStableFunc(all, SuccessionEntry.compare)
	return all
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

// succession returns what is settled, including the restore that can still be undone.
func (m *machineState) succession() Succession {
	return successionOf(m.Settled).Merge(successionOf(m.Undoable))
}

// Settle replaces this machine's [Succession] with the result of change, which may only add to it. If undoID is not
// empty, it identifies the undo log of the restore that is the reason, so that [LocalState.Unsettle] can revert the change.
func (st *LocalState) Settle(undoID string, change func(Succession) Succession) error {
	return st.update(func(m *machineState) {
		if undoID == "" {
			m.Settled = change(successionOf(m.Settled)).documents()
			m.Undoable = change(m.succession()).documents()
			return
		}

		// Only the last restore can be undone, so the result of an earlier one is final.
		if undoID != m.UndoID {
			m.Settled, m.UndoID = m.succession().documents(), undoID
		}
		m.Undoable = change(m.succession()).documents()
	})
}

// Unsettle reverts what [LocalState.Settle] has recorded with undoID. If that is nothing, it writes nothing and cannot fail.
func (st *LocalState) Unsettle(undoID string) error {
	recorded := false
	st.view(func(m *machineState) {
		recorded = undoID != "" && undoID == m.UndoID && len(m.Undoable) > 0
	})
	if !recorded {
		return nil
	}

	return st.update(func(m *machineState) {
		// Another restore may have ended meanwhile.
		if undoID == m.UndoID {
			m.Undoable = nil
		}
	})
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
