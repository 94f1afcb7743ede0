package policy

import (
	"fmt"
	"time"

	"coffer/backup/snapshot"
	"coffer/internal/human"
)

// MoveNote tells a recovery that a machine has continued its backups on another target. Anyone with the backup key can forge
// it, so it is only ever shown to the user. keyring/FORMAT.md specifies it.
type MoveNote struct {
	Since time.Time `json:"since"`
	Place string    `json:"place"` // describes the new target to a person; has no credentials

	// The note concerns only a recovery that ends at one of these snapshots. It therefore lapses if the machine returns to the
	// old target, and does not affect other machines with the same key.
	snapshot.Lineage
}

// LastMove returns the latest of the notes that concern a machine whose last snapshot on the target is last.
func LastMove(notes []MoveNote, last *snapshot.Snapshot) (latest MoveNote, moved bool) {
	for _, note := range notes {
		if note.Contains(last) && note.Order.After(latest.Order) {
			latest = note
		}
	}
	return latest, latest.Place != ""
}

// Describe says that newer files may exist. target is what the user calls the place of the note.
func (n MoveNote) Describe(target string) string {
	return fmt.Sprintf("Your backups moved away from %s (%s), so newer files may be at the new place: %.300s",
		target, human.When(n.Since, time.Now()), human.Line(n.Place))
}
