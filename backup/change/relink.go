package change

import (
	"slices"

	"coffer/backup/snapshot"
)

// Relink updates the record of a source after its snapshots have been written again under new IDs, so that the commands
// in its warnings keep working. all are the trusted snapshots of this machine on every target. A copy is recognized by
// its order, which a rewrite preserves.
func (j Journal) Relink(source string, all []*snapshot.Snapshot) error {
	exists := func(ref Ref) bool {
		return slices.ContainsFunc(all, func(s *snapshot.Snapshot) bool { return s.ID == ref.ID })
	}
	relink := func(ref *Ref) {
		isCopy := func(s *snapshot.Snapshot) bool { return s.Source == source && s.Order().Equal(ref.Order) }
		if i := slices.IndexFunc(all, isCopy); i >= 0 && !exists(*ref) {
			ref.ID = all[i].ID
		}
	}

	return j.update(source, func(r *Record) {
		if r.Alert != nil {
			relink(&r.Alert.Before)
		}
		for _, reminder := range []*Reminder{r.Reminder, r.Released} {
			if reminder != nil {
				relink(&reminder.Alert.Before)
			}
		}
		for i := range r.Tallies {
			relink(&r.Tallies[i].Before)
		}

		// The copy may have other files, so the next backup has to look it up.
		if r.Previous != nil && !exists(r.Previous.Ref) {
			r.Previous = nil
		}
	})
}
