package endpoint

import (
	"errors"
	"testing"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/test/testfiles"
)

// What a move has left behind may be deleted only by the gateway that has got the objects, also through further moves.
// If their new target dies and a gateway starts again elsewhere, they are the only copy.
func TestRoleOfMovedObjects(t *testing.T) {
	ctx := t.Context()
	file := newTestTarget(t).Machine.File
	reopen := func() *machine.Machine {
		m, err := machine.Open(file, machine.Options{})
		testfiles.Must(t, err)
		return m
	}
	for _, name := range []string{"second", "third"} {
		testfiles.Must(t, reopen().AddTarget(ctx, config.Target{Name: name, Path: t.TempDir()}))
	}

	targets := reopen().Targets()
	var endpoints []*Owner
	var places []machine.ObjectLocation
	for _, target := range targets {
		place, err := newestLocation(ctx, target)
		testfiles.Must(t, err)
		e := NewOwner(target, "here")
		_, _, err = e.Epoch(ctx)
		testfiles.Must(t, err)
		endpoints = append(endpoints, e)
		places = append(places, place)
	}
	expect := func(asking int, want objectsRole) {
		t.Helper()
		if got, err := endpoints[asking].roleOf(ctx, targets[0], places[0].Repository); err != nil || got != want {
			t.Errorf("the gateway at %q gets the role %d, %v; want %d", targets[asking].Name, got, err, want)
		}
	}

	testfiles.Must(t, endpoints[0].commitMove(ctx, places[1]))
	expect(1, objectsMoved)
	expect(2, objectsInUse)
	testfiles.Must(t, endpoints[1].commitMove(ctx, places[2]))
	expect(2, objectsMoved)
}

// Nobody may write at the old location after a move, even if its target forgets the claim that says so.
func TestMovedObjectsStayMoved(t *testing.T) {
	ctx, place := t.Context(), newSharedTarget(t)
	anna := place.target(t, "anna")
	owner := NewOwner(anna, "here")
	_, _, err := owner.Epoch(ctx)
	testfiles.Must(t, err)
	testfiles.Must(t, owner.commitMove(ctx, machine.ObjectLocation{Target: seal.NewID(), Repository: seal.NewID()}))
	testfiles.Must(t, anna.Backend().Delete(ctx, claimsFolder+anna.State().EndpointRepo.String()))

	_, _, ownErr := owner.Epoch(ctx)
	ben := place.target(t, "ben")
	_, _, otherErr := NewOwner(ben, "there").Epoch(ctx)
	for i, err := range []error{ownErr, otherErr, TakeOver(ctx, ben)} {
		if !errors.Is(err, ErrMoved) {
			t.Errorf("call %d returns %v, want ErrMoved", i, err)
		}
	}
	wantEpochEnded(t, owner)
}

// wantEpochEnded checks that an object store of this owner would be told to stop writing.
func wantEpochEnded(t *testing.T, owner *Owner) {
	t.Helper()
	runner := new(Runner)
	runner.mover = newMover(runner)
	if _, _, err := runner.epoch(&instance{owner: owner})(t.Context()); !errors.Is(err, objects.ErrEpochEnded) {
		t.Errorf("got %v, want ErrEpochEnded", err)
	}
}

// A move does not take the destination from another machine. Its epochs there come after those of the source.
func TestStartMove(t *testing.T) {
	ctx, place := t.Context(), newSharedTarget(t)
	keys := place.key.Repository(place.id)
	source := NewOwner(newTestTarget(t), "here")
	destination := place.target(t, "anna")
	next, err := source.startMove(ctx, destination, keys)
	testfiles.Must(t, err)
	if first, _, err := next.Epoch(ctx); err != nil || first <= 1 {
		t.Errorf("the destination starts with epoch %d, %v", first, err)
	}

	// Only the source may delete the copies as its leftovers.
	plantObject(t, destination, keys.RepositoryID())
	stranger := NewOwner(newTestTarget(t), "there")
	for owner, want := range map[*Owner]seal.ID{source: keys.RepositoryID(), stranger: zeroID} {
		if got, err := owner.FindLeftovers(ctx, destination); err != nil || got != want {
			t.Errorf("got the leftovers %v, %v; want %v", got, err, want)
		}
	}

	testfiles.Must(t, ForgetMove(ctx, place.target(t, "ben")))
	if _, err := source.startMove(ctx, destination, keys); !errors.Is(err, ErrOtherEndpoint) {
		t.Errorf("after another machine has claimed the destination: %v", err)
	}
	wantEpochEnded(t, next)
}
