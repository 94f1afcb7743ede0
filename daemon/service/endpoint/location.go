package endpoint

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
)

// ErrMoved means that the objects of the S3 gateway have been moved to another target or key.
var ErrMoved = errors.New("the objects of the S3 gateway have moved")

// ErrUnfinishedCopy means that the objects at a target come from a move that may not have copied all of them.
var ErrUnfinishedCopy = errors.New("its S3 objects are copies from an unfinished move, and some may be missing or old")

// newestLocation returns where on t to store S3 objects under the newest backup key. It first updates the key files on
// t, which are needed to recover those objects.
func newestLocation(ctx context.Context, t *machine.Target) (machine.ObjectLocation, error) {
	if err := t.BackupKeys().Sync(ctx); err != nil {
		return machine.ObjectLocation{}, t.Explain(err)
	}
	return machine.ObjectLocation{Target: t.State().ID, Repository: t.BackupKeys().NewestRepository()}, nil
}

// errNoNewTarget means that the target of a [machine.ObjectLocation] was not found.
var errNoNewTarget = errors.New("the new target of the S3 objects is not in the settings or is offline")

// targetOf returns the configured storage target that location refers to, and the keys that encrypt the S3 objects
// there.
func targetOf(
	ctx context.Context, m *machine.Machine, location machine.ObjectLocation,
) (*machine.Target, *seal.Keys, error) {
	var found *machine.Target
	for _, t := range m.Targets() {
		if t.State().ID == location.Target {
			found = t
		}
	}

	// A new machine may not know the ids of all targets yet.
	for _, t := range m.Targets() {
		if found != nil {
			break
		}
		if id, err := t.BeginUse(ctx); err == nil && id == location.Target {
			found = t
		}
	}
	if found == nil {
		return nil, nil, errhint.Do(errNoNewTarget, "Connect it, or add it", action.AddTarget.For("PLACE"))
	}

	keys := found.BackupKeys().ForRepository(location.Repository)
	if keys == nil {
		err := errhint.Reword(seal.ErrKey, "the S3 objects have a newer key than this computer")
		return nil, nil, errhint.Do(err, "Enter it here, too", action.EnterNewKey)
	}
	return found, keys, nil
}

// ownRepositories returns the IDs of the repositories on t that this machine may write to. There is one for each of its
// backup keys.
func ownRepositories(t *machine.Target) []seal.ID {
	var all []seal.ID
	id := t.State().ID
	for _, key := range t.Machine.Ring.State().Own {
		all = append(all, key.Repository(id).RepositoryID())
	}
	return all
}

// hasObjects reports whether the target lists an S3 bucket or object in a repository.
func hasObjects(ctx context.Context, t *machine.Target, repository seal.ID) (bool, error) {
	return objects.Exist(ctx, t.Backend(), repository)
}

// keyChanged reports whether o's cached keys are stale because the S3 objects have been re-encrypted with another
// backup key. If so, the caller needs a new Owner.
func (o *Owner) keyChanged() bool {
	keys := o.keys.Load()
	used := o.target.State().EndpointRepo
	return keys != nil && used != zeroID && used != keys.RepositoryID()
}

// objectsRole classifies the S3 objects in a repository relative to a given gateway.
type objectsRole int

const (
	objectsInUse  objectsRole = iota // a gateway may need them, or there are none
	objectsMoved                     // they have all been moved to this gateway
	objectsCopied                    // they are an unfinished copy of this gateway's objects
)

// roleOf tells live S3 objects from the leftovers of a move. It classifies the given repository on t as one of three
// kinds: in use, a former location of o's objects, or an unfinished copy of them. The repository that o serves is
// always in use.
func (o *Owner) roleOf(ctx context.Context, t *machine.Target, repository seal.ID) (objectsRole, error) {
	own, err := o.Keys()
	keys := t.BackupKeys().ForRepository(repository)
	if err != nil || keys == nil || repository == own.RepositoryID() {
		return objectsInUse, err
	}

	c, err := readClaimsOf(ctx, t, keys)
	switch {
	case err != nil:
		return objectsInUse, err
	case hasMoved(t.Machine, repository, own.RepositoryID()):
		return objectsMoved, nil
	case c.local.From == own.RepositoryID():
		return objectsCopied, nil
	}
	return objectsInUse, nil
}

// hasMoved reports whether the S3 objects were moved from the first repository to the second, directly or through a
// chain of moves. It reads only the local copies of the ownership records, because a target in the middle of the
// chain may no longer exist.
func hasMoved(m *machine.Machine, from, to seal.ID) bool {
	seen := make(map[seal.ID]bool)
	for from != to && !seen[from] {
		seen[from] = true

		local, err := claimFile(m, from).Read()
		if err != nil || !local.moved() {
			return false
		}
		from = local.Moved.Repository
	}
	return from == to
}

// refuseUnfinishedCopy keeps the S3 gateway from serving an incomplete set of objects. It returns [ErrUnfinishedCopy] if the
// repository holds objects from an unfinished move.
func (c *claimState) refuseUnfinishedCopy(ctx context.Context) error {
	repository := c.keys.RepositoryID()
	if c.local.From == zeroID || hasMoved(c.target.Machine, c.local.From, repository) {
		return nil
	}

	// The claim outlives the copies, so check whether any remain.
	found, err := hasObjects(ctx, c.target, repository)
	if err != nil || !found {
		return err
	}
	return errhint.Advise(fmt.Errorf("%s: %w", c.target.Name, ErrUnfinishedCopy),
		advice.Do("Set target under [s3] to the target where the move started", action.EditSettings).
			Do("If that target is lost, use the copies", action.KeepEndpointHere))
}

// FindLeftovers returns the ID of a repository on t that holds leftovers from moving o's S3 objects, or the zero ID. A
// finished move leaves the originals behind, and an unfinished move leaves copies.
func (o *Owner) FindLeftovers(ctx context.Context, t *machine.Target) (seal.ID, error) {
	if _, err := t.BeginUse(ctx); err != nil {
		return zeroID, err
	}

	for _, repository := range ownRepositories(t) {
		role, err := o.roleOf(ctx, t, repository)
		if err != nil {
			return zeroID, err
		}
		if role == objectsInUse {
			continue
		}

		found, err := upstream.HasAny(ctx, t.Backend(), upstream.ObjectsFolder(repository))
		if err != nil {
			return zeroID, err
		}
		if found {
			return repository, nil
		}
	}
	return zeroID, nil
}

// startMove prepares to move o's S3 objects to target t, where they will be encrypted with the given keys. It acquires
// the right to write there, and returns the destination's Owner. The caller must have checked that the destination
// holds no objects in use.
func (o *Owner) startMove(ctx context.Context, t *machine.Target, keys *seal.Keys) (*Owner, error) {
	_, number, err := o.Epoch(ctx)
	if err != nil {
		return nil, err
	}
	c, err := readClaimsOf(ctx, t, keys)
	if err != nil {
		return nil, err
	}

	next := NewOwner(t, o.lockScope)
	next.from = o.keys.Load().RepositoryID()
	next.keys.Store(keys)

	local := &c.local
	// Another machine's claim blocks the move, unless its objects have moved away or are copies of the same source.
	if local.foreign() && !local.moved() && local.From != next.from {
		return nil, c.otherEndpointError()
	}

	// If no earlier process can still write there, the new gateway need not wait. See [Owner.Epoch].
	if local.Number == 0 || local.Ended || local.moved() {
		local.LockScope = next.lockScope
	}

	// The copies keep their generations, so all later epochs need higher numbers than those of the source.
	return next, c.acquire(ctx, claim{ID: rand.Text(), From: next.from, Number: number + 1})
}

// commitMove makes a move of the S3 objects final, by leaving a forwarding address at their old location. The caller
// must have verified the copies and stopped writing. The commit may take effect despite an error; call [Owner.Epoch] to
// find out.
func (o *Owner) commitMove(ctx context.Context, to machine.ObjectLocation) error {
	if err := o.sem.Acquire(ctx, 1); err != nil {
		return err
	}
	defer o.sem.Release(1)

	c, err := o.readClaims(ctx)
	if err != nil {
		return err
	}
	if c.local.ID != o.id {
		return c.otherEndpointError()
	}
	return c.acquire(ctx, claim{ID: o.id, Moved: to})
}

// followMove completes a move of the S3 objects away from t by recording their new location in the state and the
// configuration file. It returns the new target, or nil if the objects have not moved. It is safe to repeat after a
// crash.
func followMove(ctx context.Context, t *machine.Target) (*machine.Target, error) {
	c, err := readClaims(ctx, t)
	if err != nil || !c.local.moved() {
		return nil, err
	}
	next, keys, err := targetOf(ctx, t.Machine, c.local.Moved)
	if errors.Is(err, errNoNewTarget) {
		hint := hintOf(err).Do("If it is lost, start over without its objects", action.KeepEndpointHere)
		return nil, errhint.Advise(errNoNewTarget, hint)
	}
	if err != nil {
		return nil, err
	}

	// Publish the move before the new location accepts writes, so that a new machine cannot miss it.
	if c.stored != c.local.claim {
		if err := c.put(ctx); err != nil {
			return nil, fmt.Errorf("%s: %w", t.Name, err)
		}
	}

	err = t.Update(func(s *machine.State) {
		s.MoveTo = machine.ObjectLocation{}
		s.LeftoverRepo = c.keys.RepositoryID()
	})
	if err != nil {
		return nil, err
	}
	if err := next.Update(func(s *machine.State) { s.EndpointRepo = keys.RepositoryID() }); err != nil {
		return nil, err
	}
	if next.Name == t.Name {
		return next, nil
	}
	return next, t.Machine.SetEndpointTarget(next.Name)
}

// FollowMoves updates m and its configuration file if the S3 gateway's objects have moved to another target. A newly
// set up machine needs this, because its configuration may be older than the move.
func FollowMoves(ctx context.Context, m *machine.Machine) error {
	// There is one location per target and key, which bounds the length of a chain of moves.
	for range len(m.Targets()) * len(m.Ring.State().Own) {
		t, err := m.EndpointTarget()
		if err != nil {
			return err
		}

		// The caller's next steps report other errors.
		if err := CheckOwner(ctx, t); !errors.Is(err, ErrMoved) {
			return nil
		}
		next, err := followMove(ctx, t)
		if err != nil || next == nil {
			return err
		}
		m.Settings.S3.Target = next.Name
	}
	return nil
}

// DropMovePlan discards the plan to move the S3 objects away from target t. It does not delete objects that were already
// copied to the destination.
func DropMovePlan(t *machine.Target) error {
	return t.Update(func(s *machine.State) { s.MoveTo = machine.ObjectLocation{} })
}

// ForgetMove makes t usable for an S3 gateway again by erasing its record of a move. A gateway normally refuses a
// target whose objects have moved away or have only partly arrived. No objects are transferred, so the gateway sees
// only what is on t.
func ForgetMove(ctx context.Context, t *machine.Target) error {
	c, err := readClaims(ctx, t)
	if err != nil || (!c.local.moved() && c.local.From == zeroID) {
		return err
	}
	if err := DropMovePlan(t); err != nil {
		return err
	}
	return c.acquire(ctx, claim{ID: rand.Text()})
}

// ReceivesObjects reports whether t is the destination of an unfinished move of the S3 gateway's objects.
func ReceivesObjects(t *machine.Target) bool {
	from, err := t.Machine.EndpointTarget()
	if err != nil || from == t || t.Machine.Settings.S3.Listen == "" {
		return false
	}
	to := from.State().MoveTo.Target
	return to != zeroID && to == t.State().ID
}
