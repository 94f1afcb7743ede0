package endpoint

import (
	"testing"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/test/testfiles"
)

// What a move has left behind may be deleted only by the endpoint that has got the objects, also through further moves.
// If their new target dies and an endpoint starts again elsewhere, they are the only copy.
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
			t.Errorf("the endpoint at %q gets the role %d, %v; want %d", targets[asking].Name, got, err, want)
		}
	}

	testfiles.Must(t, endpoints[0].commitMove(ctx, places[1]))
	expect(1, objectsMoved)
	expect(2, objectsInUse)
	testfiles.Must(t, endpoints[1].commitMove(ctx, places[2]))
	expect(2, objectsMoved)
}
