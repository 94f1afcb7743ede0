package machine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/problem"
	"coffer/internal/sleep"
	"coffer/upstream"
)

const (
	// parityBatch is how many bytes of objects fill half a parity file. A backup that has written this much gets its
	// parity while it is still running, because the packs are then read from the page cache.
	parityBatch = 128 << 20

	// parityPoll is how often a running backup checks for a full batch. A fast disk takes a batch in under a second,
	// and the user has to wait for whatever is still queued when the backup ends.
	parityPoll = 100 * time.Millisecond

	// degradedFor is how long the status reports a repair. A disk that stays quiet for longer may have had a single
	// bad sector.
	degradedFor = 30 * 24 * time.Hour
)

// Parity maintains the parity of a target, and knows what it has repaired.
type Parity struct{ target *Target }

// Parity returns a handle to the target's parity data. The handle's methods do nothing if the backend does not store
// parity.
func (t *Target) Parity() Parity { return Parity{t} }

// Unprotected returns how many bytes this process has written or verified on the target that have no parity yet. It
// does not access the target.
func (p Parity) Unprotected() int64 {
	if parity := p.target.backend.Parity(); parity != nil {
		return parity.Pending()
	}
	return 0
}

// Protect writes Reed-Solomon parity for the data that this process has written or verified and that has none yet. A
// backup is valid without parity, so a failure is only logged and recorded for the status to report.
func (p Parity) Protect(ctx context.Context) {
	size := p.Unprotected()
	if size == 0 {
		return
	}

	// After an interruption, the objects are still queued.
	err := p.target.backend.Parity().Protect(ctx)
	if err != nil && ctx.Err() == nil && !errors.Is(err, upstream.ErrUnavailable) {
		p.warn("some data has no parity", err)
		p.updateState(func(s *State) { s.Unprotected += size })
	}
}

// CatchUp brings the Reed-Solomon parity of repos up to date. After calling [Parity.Protect], it removes obsolete
// parity and adds any that is missing, for example after a crash or an upgrade. Because this can mean reading a whole
// disk, it stops at roughly the given time limit for each repository and leaves the rest to the next call.
func (p Parity) CatchUp(ctx context.Context, repos []*Repository, limit time.Duration) {
	parity := p.target.backend.Parity()
	if parity == nil || p.target.IsBucketDownload() || len(repos) == 0 {
		return
	}

	// New records come first, so that the damaged ones which they replace are removed right away.
	p.Protect(ctx)

	var unprotected int64
	for _, repo := range repos {
		const purge = false
		if err := parity.Compact(ctx, repo.ID, purge); err != nil {
			p.warn("could not clean up the parity files", err)
		}

		left, err := parity.Backfill(ctx, repo.ID, limit)
		if err != nil {
			p.warn("some data has no parity", err)
		}
		if err != nil && left == 0 {
			return // the comparison has failed, so the amount is unknown
		}
		unprotected += left
	}
	p.updateState(func(s *State) { s.Unprotected = unprotected })
}

// ProtectInBackground starts writing parity data in the background, in batches, while a backup or check runs.
// The returned function stops it, waits for the current batch, and reports whether any batch was processed.
func (p Parity) ProtectInBackground(ctx context.Context) (stop func() (large bool)) {
	if p.target.backend.Parity() == nil {
		return func() bool { return false }
	}

	running, cancel := context.WithCancel(ctx)
	done := make(chan bool)
	go func() {
		large := false
		for sleep.For(running, parityPoll) {
			if p.Unprotected() >= parityBatch {
				p.Protect(ctx)
				large = true
			}
		}
		done <- large
	}()
	return func() bool {
		cancel()
		return <-done
	}
}

func (p Parity) warn(text string, err error) {
	p.target.Machine.Log.Warn(text, zap.String("target", p.target.Name), zap.Error(err))
}

// recordRepair records that a file of the target has a bad sector, or was repaired with parity.
func (p Parity) recordRepair(name string) {
	p.target.Machine.Log.Warn("a file is damaged", zap.String("target", p.target.Name), zap.String("file", name))
	p.RecordDamage()
}

// RecordDamage records that the target has lost data just now, so that the advice to replace its disk outlasts a repair.
func (p Parity) RecordDamage() {
	// The state is written at most once a second, because a failing disk may cause many repairs.
	now := time.Now().Unix()
	if p.target.repairedAt.Swap(now) != now {
		p.updateState(func(s *State) { s.RepairedAt = now })
	}
}

func (p Parity) updateState(change func(*State)) {
	if err := p.target.Update(change); err != nil {
		p.target.Machine.Log.Warn("could not save the target's state", zap.Error(err))
	}
}

// RepairedSince reports whether any local process has found a bad sector or repaired damage on the target at or after
// the given time, with a resolution of one second.
func (p Parity) RepairedSince(then time.Time) bool {
	last := max(p.target.repairedAt.Load(), p.target.State().RepairedAt)
	return last != 0 && last >= then.Unix()
}

// RepairedRecently reports whether the last repair is recent enough for the disk to count as failing.
func (p Parity) RepairedRecently() bool { return p.RepairedSince(time.Now().Add(-degradedFor)) }

// Degraded returns the warning that the disk of the target may be failing. Use it when [Parity.RepairedSince] is true.
func (p Parity) Degraded() problem.Problem {
	return problem.Problem{
		Kind:     problem.Degraded,
		Severity: problem.Warning,
		Text:     fmt.Sprintf("coffer has found damage on %q, and repairs it as far as it can.", p.target.Name),
		Hint:     advice.Do("The disk may be failing. Replace it", action.MoveTarget.For(p.target.Name)),
	}
}
