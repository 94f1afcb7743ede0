package endpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/internal/human"
	"coffer/internal/problem"
	"coffer/internal/sleep"
	"coffer/machine"
	"coffer/machine/s3keys"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

// rekeyTimeout limits how long clients wait at startup while an empty gateway switches to the newest key.
const rekeyTimeout = 10 * time.Second

// The phases of a move, for [MoveStatus].
const (
	MoveCopying   = "copy"
	MoveVerifying = "verify"
	MoveDeleting  = "delete" // the gateway works, and the files that it does not use are deleted
)

// errSwitched stops work on a gateway whose objects have moved. Its replacement continues from there.
var errSwitched = errors.New("the gateway has switched to the new location")

// MoveRequest asks for the S3 gateway's objects to be moved to a target and encrypted with the newest key.
type MoveRequest struct {
	Target string `json:"target"` // "" means that of an unfinished move, or the current one
	Cancel bool   `json:"cancel"` // abandon an unfinished move instead
}

// MoveStatus describes the running or the last move.
type MoveStatus struct {
	objects.Progress
	Running bool        `json:"running"`
	Phase   string      `json:"phase"`
	Target  string      `json:"target"` // that the gateway uses now
	Error   string      `json:"error"`  // why the move has stopped
	Hint    advice.Hint `json:"hint"`

	fenced bool // the cause of Error is the gateway of another machine
}

// mover moves the gateway's objects to another target or key, following the steps in proxy/DESIGN.md. It derives the
// next step from the targets' saved state and claims, so it can resume after a crash.
//
// The gateway is frozen, rejecting writes, during the copy. Afterwards the mover deletes the leftovers: the
// originals of a completed move, or the copies of a canceled one.
type mover struct {
	runner *Runner
	wakeup chan struct{}

	stepsMu sync.Mutex            // held while steps run
	erased  map[seal.ID]time.Time // when leftovers were first deleted; guarded by stepsMu

	mu     sync.Mutex
	status MoveStatus
	stop   func() // interrupts the running steps
}

func newMover(runner *Runner) *mover {
	return &mover{runner: runner, wakeup: make(chan struct{}, 1), erased: make(map[seal.ID]time.Time), stop: func() {}}
}

// wake makes the mover check for work. It sets Running immediately, so that a client cannot mistake a move that has
// not started for one that has finished.
func (mv *mover) wake() {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	mv.status.Running = true
	select {
	case mv.wakeup <- struct{}{}:
	default:
	}
}

// update changes the status, and returns it.
func (mv *mover) update(change func(*MoveStatus)) MoveStatus {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	change(&mv.status)
	return mv.status
}

// Move schedules or cancels a move of the S3 gateway's objects, and wakes the background mover. If q is nil, it only
// returns the status. A rejected request is reported in the status instead of as an error, because the status can
// carry a hint.
func (runner *Runner) Move(ctx context.Context, q *MoveRequest) (MoveStatus, error) {
	e, err := runner.current()
	if err != nil {
		return MoveStatus{}, err
	}

	switch {
	case q == nil:
	case q.Cancel:
		err = runner.mover.cancel(ctx, e)
	default:
		if err = runner.mover.convert(ctx, e); err == nil {
			err = runner.mover.plan(ctx, e, q.Target)
		}
	}
	if q != nil && (err == nil || q.Cancel) {
		runner.mover.wake()
	}
	if err != nil {
		return MoveStatus{Error: err.Error(), Hint: hintOf(err)}, nil
	}
	return runner.mover.update(func(s *MoveStatus) { s.Target = e.target.Name }), nil
}

// convert rewrites any objects of format 1, unless a move is under way.
func (mv *mover) convert(ctx context.Context, e *instance) error {
	if e.moved.Load() || (e.IsOpen() && e.target.State().MoveTo != machine.ObjectLocation{}) {
		return nil
	}
	if _, err := ResolveKeys(ctx, e.target); err != nil {
		return e.target.Explain(err)
	}
	return e.target.Explain(e.ConvertFormat1(upstream.LongTask(ctx)))
}

// plan schedules a move of e's S3 objects to the named target, under the newest backup key. It does nothing if that
// move is already scheduled or done.
//
// An empty name means to continue the unfinished move. If there is none, it means the current target.
func (mv *mover) plan(ctx context.Context, e *instance, target string) error {
	var noLocation machine.ObjectLocation
	planned := e.target.State().MoveTo
	if target == "" && (planned != noLocation || e.moved.Load()) {
		return nil
	}
	if target == "" {
		target = e.target.Name
	}

	m := mv.runner.service.Machine()
	t, err := m.Target(target)
	if err != nil {
		return err
	}
	location, err := newestLocation(ctx, t)
	if err != nil {
		return err
	}
	keys, err := e.owner.Keys()
	switch {
	case err != nil:
		return err
	case planned == location:
		return nil
	case planned != noLocation:
		err := errors.New("another move of the S3 objects is not finished")
		return errhint.Advise(err, advice.Do("To continue it", action.MoveObjects).
			Do("To cancel it", action.CancelMove))
	case location.Repository == keys.RepositoryID():
		return nil
	}

	if err := checkUnused(ctx, e, t); err != nil {
		return err
	}
	if err := checkLocksCanMove(ctx, e, t); err != nil {
		return err
	}
	if err := checkRoom(ctx, e, t, location.Repository); err != nil {
		return err
	}

	// Rewrite the current target to test that the configuration is writable, so that the switch at the end of the
	// move does not fail for that reason.
	if t.Name != e.target.Name {
		if err := m.SetEndpointTarget(e.target.Name); err != nil {
			return err
		}
	}
	return e.target.Update(func(s *machine.State) { s.MoveTo = location })
}

// checkUnused checks that moving e's S3 objects to t would not replace another gateway's live objects.
func checkUnused(ctx context.Context, e *instance, t *machine.Target) error {
	own, err := e.owner.Keys()
	if err != nil {
		return err
	}

	for _, repository := range ownRepositories(t) {
		if repository == own.RepositoryID() {
			continue
		}
		role, err := e.owner.roleOf(ctx, t, repository)
		if err != nil {
			return err
		}
		if role != objectsInUse {
			continue
		}

		used, err := hasObjects(ctx, t, repository)
		if err != nil {
			return err
		}
		if used {
			err := fmt.Errorf("%q has other S3 objects, which a move would replace", t.Name)
			return errhint.With(err, "Choose another target.")
		}
	}
	return nil
}

// checkRoom returns an error if t lacks the space for a copy of e's S3 objects. Filling t would also stop the backups
// to it.
func checkRoom(ctx context.Context, e *instance, t *machine.Target, repository seal.ID) error {
	// Skip the check if an earlier move left files, which may be reused or deleted, so the space needed is unknown.
	started, err := hasObjects(ctx, t, repository)
	if err != nil || started {
		return err
	}

	all, err := e.measure(ctx, objects.All)
	if err != nil {
		return err
	}
	room, err := t.Space().Fits(ctx, all.Bytes)
	if err != nil || room {
		return err
	}
	err = fmt.Errorf("%q has no room for a copy of the S3 objects, which need %s", t.Name, human.Size(all.Bytes))
	return errhint.Do(err, "Free space there, or choose a larger target", action.MoveObjects.For("TARGET"))
}

// cancel abandons the planned move and marks its copies for deletion. If no move is planned, it looks for files left
// by other unfinished moves.
func (mv *mover) cancel(ctx context.Context, e *instance) error {
	// Interrupt the steps until the lock is free. The mover may start another attempt in between.
	for !mv.stepsMu.TryLock() {
		mv.mu.Lock()
		mv.stop()
		mv.mu.Unlock()
		if !sleep.For(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
	defer mv.stepsMu.Unlock()

	planned := e.target.State().MoveTo
	if e.moved.Load() {
		return errhint.Do(ErrMoved, "Finish the move", action.MoveObjects)
	}
	if planned == (machine.ObjectLocation{}) {
		return mv.findLeftovers(ctx, e)
	}

	// The user may have removed the target.
	for _, t := range mv.runner.service.Machine().Targets() {
		if t.State().ID != planned.Target {
			continue
		}
		if err := t.Update(func(s *machine.State) { s.LeftoverRepo = planned.Repository }); err != nil {
			return err
		}
	}
	return DropMovePlan(e.target)
}

// findLeftovers searches all targets for files left over from moving the S3 objects, and schedules their deletion. This
// also cleans up after moves that another machine started. It returns an error if it finds nothing or cannot search a
// target.
func (mv *mover) findLeftovers(ctx context.Context, e *instance) error {
	// Make sure that this machine owns the gateway, because another owner could be in the middle of a move.
	if _, _, err := e.owner.Epoch(ctx); err != nil {
		return err
	}

	var found bool
	var failures []error
	for _, t := range mv.runner.service.Machine().Targets() {
		leftover, err := e.owner.FindLeftovers(ctx, t)
		if err != nil {
			failures = append(failures, fmt.Errorf("looking for S3 objects at %q: %w", t.Name, t.Explain(err)))
		}
		if leftover == (seal.ID{}) {
			continue
		}

		found = true
		if err := t.Update(func(s *machine.State) { s.LeftoverRepo = leftover }); err != nil {
			return err
		}
	}

	err := errors.Join(failures...)
	switch {
	case !found:
		return cmp.Or(err, errors.New("there is no unfinished move of the S3 objects"))
	case err != nil:
		return errhint.Do(err, "The service will delete the copies on the other targets. "+
			"Once all targets are online, try again", action.CancelMove)
	}
	return nil
}

// rekeyEmpty switches the S3 gateway e to the newest backup key if e has no buckets yet, so that clients never store
// anything under an old key. It reports whether e was replaced by a new instance.
func (mv *mover) rekeyEmpty(ctx context.Context, e *instance) (switched bool) {
	if !e.target.BackupKeys().EndpointUsesOld() {
		return false
	}
	limited, cancel := context.WithTimeout(ctx, rekeyTimeout)
	defer cancel()

	var used bool
	err := e.WithStore(limited, func(_ context.Context, s *objects.Store) (err error) {
		used, err = s.HasBuckets()
		return err
	})

	// After an error, the status still warns of the old key.
	if err != nil || used || mv.plan(limited, e, "") != nil {
		return false
	}
	return mv.attempt(limited, e) == errSwitched
}

// run calls [mover.attempt] at startup, on every wake, and periodically to retry failures, until ctx is done.
func (mv *mover) run(ctx context.Context, e *instance) {
	for ctx.Err() == nil {
		// Consume any pending wake, which the next attempt covers.
		select {
		case <-mv.wakeup:
		default:
		}

		// Retry soon if the target is offline or clients are waiting for the switch. Otherwise, wait long enough for
		// delayed files to appear among the leftovers.
		wait := objects.MaxBackendLag
		if err := mv.attempt(ctx, e); errors.Is(err, upstream.ErrUnavailable) || e.moved.Load() {
			wait = time.Minute
		}
		select {
		case <-ctx.Done():
		case <-mv.wakeup:
		case <-time.After(wait):
		}
	}
}

// attempt runs [mover.advance] once, and records its result in the status. [mover.cancel] can interrupt it through
// mv.stop.
func (mv *mover) attempt(ctx context.Context, e *instance) error {
	mv.stepsMu.Lock()
	defer mv.stepsMu.Unlock()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	mv.update(func(s *MoveStatus) {
		s.Running = true
		mv.stop = stop
	})

	err := mv.advance(upstream.LongTask(ctx), e)
	if err == errSwitched || errors.Is(ctx.Err(), context.Canceled) {
		// Whoever has interrupted the steps starts the next attempt.
		mv.update(func(s *MoveStatus) { *s = MoveStatus{Running: true} })
		return err
	}

	if errors.Is(err, objects.ErrNotIntact) {
		err = errhint.Do(err, "Restore or discard them first. To see how", action.Check)
	}
	if errors.Is(err, upstream.ErrFull) && !e.moved.Load() {
		err = errhint.Do(err, "Free space there, or cancel the move and delete its copies", action.CancelMove)
	}
	mv.update(func(s *MoveStatus) {
		*s = MoveStatus{Running: len(mv.wakeup) > 0}
		if err != nil {
			s.Error = err.Error()
			s.Hint = hintOf(err)
			s.fenced = errors.Is(err, objects.ErrEpochEnded) || errors.Is(err, ErrOtherEndpoint)
		}
	})
	if err != nil {
		mv.runner.log.Warn("moving the objects failed; will retry", zap.Error(err))
	}
	return err
}

// advance carries out any pending move of e's S3 objects: it copies them, commits the move, and switches the gateway
// to the new location. If no move is pending, it deletes the leftovers of earlier moves.
func (mv *mover) advance(ctx context.Context, e *instance) error {
	if e.moved.Load() {
		if err := mv.switchEndpoint(ctx, e); err != nil {
			return err
		}
	}

	location := e.target.State().MoveTo
	if location == (machine.ObjectLocation{}) {
		return mv.eraseLeftovers(ctx, e, mv.runner.service.Machine().Targets()...)
	}

	// Keep rejecting writes unless the objects have definitely not moved.
	defer func() {
		if !e.moved.Load() {
			e.Thaw()
		}
	}()
	if err := mv.copy(ctx, e, location); err != nil {
		return err
	}

	// Set moved first, because the commit may take effect even if it returns an error.
	e.moved.Store(true)
	if err := e.owner.commitMove(ctx, location); err != nil {
		return err
	}
	return mv.switchEndpoint(ctx, e)
}

// switchEndpoint checks with the target whether e's objects have moved. If so, it reloads the configuration, which
// starts a gateway at the new location, and returns errSwitched. Otherwise, it re-enables writes on e and returns
// nil.
func (mv *mover) switchEndpoint(ctx context.Context, e *instance) error {
	// The settings of e may lack the new target.
	t, err := mv.runner.service.Machine().Target(e.target.Name)
	if err != nil {
		return err
	}
	next, err := followMove(ctx, t)
	if err != nil {
		return err
	}
	if next == nil && !e.owner.keyChanged() {
		e.moved.Store(false)
		e.Thaw()
		return nil
	}

	if err := mv.runner.service.Reload(); err != nil {
		return errhint.Do(err, "Correct the settings", action.EditSettings)
	}
	if now, err := mv.runner.current(); err == nil && now == e {
		return errhint.Do(errors.New("the gateway cannot start at its new location"), "", action.ShowStatus)
	}
	return errSwitched
}

// copy mirrors e's objects to location and verifies them. It leaves e read-only, so that the copies cannot go stale.
func (mv *mover) copy(ctx context.Context, e *instance, location machine.ObjectLocation) error {
	m := mv.runner.service.Machine()
	t, keys, err := targetOf(ctx, m, location)
	if err != nil {
		return err
	}
	defer t.DiskUse().Hold()()
	if err := mv.clearDestination(ctx, e, t, keys.RepositoryID()); err != nil {
		return err
	}

	claim, err := e.owner.startMove(ctx, t, keys)
	if err != nil {
		return err
	}
	log := mv.runner.log
	defer func() {
		if err := claim.Release(); err != nil {
			log.Warn("the next start of the S3 gateway may be delayed", zap.Error(err))
		}
	}()
	copies, err := objects.Open(ctx, objects.Config{
		Backend: t.ObjectBackend(), Keys: keys, Dir: stateDir(m.Settings), Log: log, Epoch: claim.Epoch,
	})
	if err != nil {
		return err
	}

	mv.progress(objects.Progress{})
	err = e.WithStore(ctx, func(ctx context.Context, s *objects.Store) error {
		if err := e.Freeze(ctx); err != nil {
			return err
		}
		return s.CopyTo(ctx, copies, mv.progress)
	})
	if err := errors.Join(err, copies.Close()); err != nil {
		return err
	}
	return copyKeys(ctx, e, t, keys)
}

func (mv *mover) progress(p objects.Progress) {
	mv.update(func(s *MoveStatus) {
		s.Progress = p
		s.Phase = MoveCopying
		if p.Verifying {
			s.Phase = MoveVerifying
		}
	})
}

// clearDestination prepares a repository on t to receive e's S3 objects, by deleting the leftovers of earlier moves.
// Copies made by the current move are kept. It fails if t holds another gateway's live objects.
func (mv *mover) clearDestination(ctx context.Context, e *instance, t *machine.Target, repository seal.ID) error {
	if err := checkUnused(ctx, e, t); err != nil {
		return err
	}

	// Delete earlier leftovers now, because a target's state can track only one set and this move will create
	// another.
	if err := mv.eraseLeftovers(ctx, e, e.target, t); err != nil {
		return err
	}
	err := t.Update(func(s *machine.State) {
		if s.LeftoverRepo == repository {
			s.LeftoverRepo = seal.ID{}
		}
	})
	if err != nil {
		return err
	}

	role, err := e.owner.roleOf(ctx, t, repository)
	if err != nil || role != objectsMoved {
		return err
	}
	return objects.Erase(ctx, t.ObjectBackend(), repository, stateDir(t.Machine.Settings))
}

// eraseLeftovers deletes the files that moves have left behind at the targets.
func (mv *mover) eraseLeftovers(ctx context.Context, e *instance, targets ...*machine.Target) error {
	var failures []error
	for _, t := range targets {
		leftover := t.State().LeftoverRepo
		if leftover == (seal.ID{}) {
			continue
		}

		mv.update(func(s *MoveStatus) { s.Phase = MoveDeleting })
		if err := mv.erase(ctx, e, t, leftover); err != nil {
			failures = append(failures, fmt.Errorf("deleting the unused S3 objects at %q: %w", t.Name, err))
		}
	}
	return errors.Join(failures...)
}

// erase deletes the S3 objects that a move left behind in a repository on t. It never deletes objects that are in use.
// It fails if e's live objects are damaged, because the leftovers may then be the only good copies.
//
// It then marks the cleanup as done. On a target with delayed listings, the cleanup stays pending for a while, so that
// a later call can delete files that show up late.
func (mv *mover) erase(ctx context.Context, e *instance, t *machine.Target, repository seal.ID) error {
	// If the new location has been damaged since the move, the old files may be the only copies.
	check := func(ctx context.Context, s *objects.Store) error { return s.CheckIntact(ctx) }
	if err := e.WithStore(ctx, check); err != nil {
		return err
	}

	defer t.DiskUse().Hold()()
	role, err := e.owner.roleOf(ctx, t, repository)
	if err != nil {
		return err
	}
	if role != objectsInUse {
		if err := objects.Erase(ctx, t.ObjectBackend(), repository, stateDir(t.Machine.Settings)); err != nil {
			return err
		}
		if err := s3keys.Erase(ctx, t, repository); err != nil {
			return err
		}

		// A cloud drive may list more files later. Keep the mark for some time, so that a later attempt deletes them.
		if mv.erased[repository].IsZero() {
			mv.erased[repository] = time.Now()
		}
		if t.Backend().EventuallyConsistent() && time.Since(mv.erased[repository]) < objects.MaxBackendLag {
			return nil
		}
	}

	delete(mv.erased, repository)
	return t.Update(func(s *machine.State) { s.LeftoverRepo = seal.ID{} })
}

// problems returns a status problem if a move of the S3 objects is in progress or has failed.
//
// It leaves ownership conflicts with another machine to [Runner.Problems], unless the objects may already have moved.
func (mv *mover) problems(e *instance) problem.List {
	// An empty update reads the status.
	status := mv.update(func(*MoveStatus) {})
	p := problem.Problem{ID: "move", Kind: problem.Objects}
	switch {
	case status.Phase == MoveCopying, status.Phase == MoveVerifying:
		p.Anonymized = "the objects of the S3 gateway are being moved, so clients can only read"
		p.Text = human.Sentence(p.Anonymized)
		p.Hint = advice.Do("To follow its progress", action.MoveObjects)
		p.Severity = problem.Warning
		p.Timing = problem.Timing{Transient: true, After: objects.MaxBackendLag}
	case status.Error != "" && (e.moved.Load() || !status.fenced):
		p.Anonymized = "the move of the S3 gateway's objects is not finished"
		p.Text = human.Sentence(p.Anonymized + ": " + status.Error)
		p.Hint = advice.Do("To continue it", action.MoveObjects)

		// Clients can write again, which is harmless unless the key has been replaced.
		if !e.moved.Load() && !e.target.BackupKeys().EndpointUsesOld() {
			p.Severity = problem.Warning
		}
	default:
		return nil
	}
	return problem.List{p}
}
