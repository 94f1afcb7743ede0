package service

import (
	"context"
	"sync/atomic"
	"time"

	"coffer/daemon"
)

const (
	vaultFirst = 5 * time.Minute // after the start, because backups are more urgent
	vaultEvery = 24 * time.Hour
)

// vaultWatch checks the vault every day.
type vaultWatch struct {
	repo  *repository
	found atomic.Pointer[[]daemon.Problem] // nil before the first check
}

func (v *vaultWatch) run(ctx context.Context) error {
	for wait := vaultFirst; ; wait = vaultEvery {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
		var found []daemon.Problem
		for _, f := range v.repo.machine().VaultFindings(ctx) {
			if f.State != "ok" {
				found = append(found, daemon.Problem{Kind: "vault", Minor: true, Text: f.Text, General: "the vault needs attention", Hint: f.Fix})
			}
		}
		found = found[:min(len(found), 1)] // the daemon gives problems of one kind the same ID
		v.found.Store(&found)
	}
}

func (v *vaultWatch) problems() []daemon.Problem {
	if found := v.found.Load(); found != nil {
		return *found
	}
	return nil
}
