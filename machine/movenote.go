package machine

import (
	"context"
	"errors"
	"time"

	"coffer/backup/policy"
	"coffer/keyring"
	"coffer/seal"
)

// LeaveMoveNote records on t, which this machine no longer uses, that its backups continue at place. id is the ID of t,
// whose state may already belong to a copy that has replaced it.
func (t *Target) LeaveMoveNote(ctx context.Context, id seal.ID, place string) error {
	note := policy.MoveNote{Since: time.Now().UTC(), Place: place, Lineage: t.Repositories().LocalStates()[0].Lineage()}

	// A recovery may have only the paper key of an older repository.
	var failed error
	for _, key := range t.Machine.Ring.State().Own {
		failed = errors.Join(failed, keyring.AddMoveNote(ctx, t.backend, key.Repository(id), note))
	}
	t.Parity().Protect(ctx)
	return failed
}
