package snapshot

import (
	"slices"
	"time"
)

// Lineage identifies the snapshots that a machine and its predecessors had made by some moment, on any target.
type Lineage struct {
	Machines []string  `json:"machines"` // as in [Snapshot.MachineID]
	Order    time.Time `json:"order"`    // the latest [Snapshot.Order]
}

// Lineage returns the lineage of this machine as of now.
func (st *LocalState) Lineage() (l Lineage) {
	st.view(func(m *machineState) {
		l.Order = m.LastOrder.UTC()
		l.Machines = append(l.Machines, m.MachineID.String())
		for _, p := range m.Predecessors {
			l.Machines = append(l.Machines, p.ID.String())
		}
	})
	return l
}

// Contains reports whether s is one of the snapshots of l.
func (l Lineage) Contains(s *Snapshot) bool {
	return slices.Contains(l.Machines, s.MachineID) && !s.Order().After(l.Order)
}
