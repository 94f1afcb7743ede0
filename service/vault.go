package service

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"coffer/daemon"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/vault"
)

const (
	vaultEvery    = time.Hour
	vaultPatience = 24 * time.Hour // before a silent server is a problem; a laptop is often offline
)

// vaultWatch looks after the vault: every hour, after sleep, and after a command has used it.
type vaultWatch struct {
	repo  *repository
	found atomic.Pointer[[]daemon.Problem] // nil before the first check
}

func (v *vaultWatch) run(ctx context.Context) error {
	var last, used time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Minute):
		}
		m := v.repo.machine()
		now := time.Now().Round(0) // the wall clock, because the other one stops during sleep
		if now.Sub(last).Abs() < vaultEvery && vault.Used(m).Equal(used) {
			continue
		}
		var found []daemon.Problem
		_, all := vault.Check(ctx, m, vaultPatience)
		if i := slices.IndexFunc(all, func(f machine.Finding) bool { return f.State != "ok" }); i >= 0 { // problems of one kind have one ID
			found = append(found, daemon.Problem{Kind: "vault", Minor: true, Text: human.Sentence(all[i].Text), General: "the vault needs attention", Hint: all[i].Fix})
		}
		v.found.Store(&found)
		last, used = now, vault.Used(m)
	}
}

func (v *vaultWatch) problems() []daemon.Problem {
	if found := v.found.Load(); found != nil {
		return *found
	}
	return nil
}
