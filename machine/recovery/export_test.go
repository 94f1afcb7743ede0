package recovery

import (
	"context"

	"coffer/backup/snapshot"
	"coffer/internal/config"
)

// Answers is the [Prompter] of a user who has neither access keys nor certificates.
type Answers struct {
	Prefers   func(later *snapshot.Snapshot) bool
	OldKeyErr error
}

func (a Answers) PreferUntrusted(_ context.Context, _, later *snapshot.Snapshot) (bool, error) {
	return a.Prefers(later), nil
}

func (a Answers) ConfirmOldKey(context.Context, *snapshot.Snapshot) error { return a.OldKeyErr }

func (Answers) SupplyAccessKey(context.Context, *config.Target) (bool, error) { return false, nil }

func (Answers) SupplyCA(*config.Target) error { return nil }
