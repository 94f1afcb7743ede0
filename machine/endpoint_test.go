package machine

import (
	"errors"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/keyring"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/open"
)

// If the target loses the name of this machine or shows an earlier one, the gateway keeps its index, which knows what
// is missing. After another machine has used the target, only MoveEndpoint brings the objects back to this one.
func TestEndpointTerm(t *testing.T) {
	bucket, err := open.Later(open.Config{At: config.Location{Kind: config.KindFolder, Path: t.TempDir()}})
	if err == nil {
		err = bucket.Create(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	key := seal.NewKey()
	id := seal.NewStoreID()
	newTarget := func(host string) *Target {
		dir := t.TempDir()
		err := keyring.Save(dir, keyring.NewProfile(key.Repository(id), "anna", time.Now()), key)
		ring, e := keyring.Load(dir)
		x := &Target{Target: config.Target{Name: "target"}, m: &Machine{Settings: &config.User{Host: host, StateDir: dir}, Ring: ring}, bucket: bucket}
		if err := errors.Join(err, e, x.remember(id)); err != nil {
			t.Fatal(err)
		}
		return x
	}
	anna, ben := newTarget("anna"), newTarget("ben")
	name := endpoints + key.Repository(id).Store().String()
	first, err := anna.EndpointTerm(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	same := func(what string) {
		t.Helper()
		if id, err := anna.EndpointTerm(t.Context()); err != nil || id != first {
			t.Errorf("%s: the term changed, %v", what, err)
		}
	}
	refused := func(what string, x *Target) {
		t.Helper()
		if _, err := x.EndpointTerm(t.Context()); !errors.Is(err, ErrOtherEndpoint) {
			t.Errorf("%s: %v", what, err)
		}
	}
	same("asked again")
	if err := bucket.Delete(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	same("lost")
	_, own, err := anna.ownEndpoint(t.Context())
	own.Since = time.Now().Add(-time.Hour)
	if err := errors.Join(err, anna.putEndpoint(t.Context(), name, own, upstream.PutOptions{})); err != nil {
		t.Fatal(err)
	}
	same("an earlier state")
	refused("second machine", ben)

	if err := ben.MoveEndpoint(t.Context()); err != nil {
		t.Fatal(err)
	}
	refused("after the move", anna)
	if err := bucket.Delete(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	refused("the other machine is forgotten", anna)
}
