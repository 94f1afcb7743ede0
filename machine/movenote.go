package machine

import (
	"context"
	"errors"
	"time"

	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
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

// LeaveMoveNote records on t, which this machine no longer uses, that its backups continue at place. id is the ID of t,
// whose state may already belong to a copy that has replaced it.
func (t *Target) LeaveMoveNote(ctx context.Context, id seal.ID, place string) error {
	note := MoveNote{Since: time.Now().UTC(), Place: place, Lineage: t.Repositories().LocalStates()[0].Lineage()}

	// A recovery may have only the paper key of an older repository.
	var failed error
	for _, key := range t.Machine.Ring.State().Own {
		failed = errors.Join(failed, keyring.AddMoveNote(ctx, t.backend, key.Repository(id), note))
	}
	t.Parity().Protect(ctx)
	return failed
}
