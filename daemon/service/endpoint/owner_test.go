package endpoint

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/keyring"
	"coffer/machine"
	"coffer/seal"
	"coffer/test/backendtest"
	"coffer/test/testfiles"
	"coffer/test/testvector"
	"coffer/upstream"
	"coffer/upstream/open"
)

// One process has the target at a time. It waits only for a process that may still run. A claim that is lost, forged or
// older changes nothing.
func TestEndpointEpoch(t *testing.T) { synctest.Test(t, testEndpointEpoch) }

func testEndpointEpoch(t *testing.T) {
	place := newSharedTarget(t)
	backend := place.target(t, "spare").Backend()
	newTarget := func(host string) *machine.Target { return place.target(t, host) }
	anna, ben := newTarget("anna"), newTarget("ben")
	expect := func(what string, e *Owner, want string) {
		t.Helper()
		start := time.Now()
		first, number, err := e.Epoch(t.Context())
		got := fmt.Sprint(first, " ", number, " ", time.Since(start), " ", err)
		if errors.Is(err, ErrOtherEndpoint) {
			got = "refused"
		}
		if strings.TrimSuffix(got, " <nil>") != want {
			t.Fatalf("%s: got %q, want %q", what, got, want)
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expect("first start", NewOwner(anna, "here"), "1 1 0s")
	old, err := readClaims(t.Context(), anna)
	must(err)
	clone := newTarget("anna")
	raw, err := os.ReadFile(old.file.Path)
	must(errors.Join(err, os.WriteFile(filepath.Join(clone.Machine.Settings.StateDir, filepath.Base(old.file.Path)), raw, 0o600)))
	a := NewOwner(anna, "here")
	expect("restart", a, "1 2 0s")
	old.ifUnchanged = upstream.PutOptions{}
	forged := *old
	forged.keys, forged.local.Number = seal.NewKey().Keys(old.keys.RepositoryID()), 100
	lose := func(ctx context.Context) error { return backend.Delete(ctx, old.name) }
	for what, damage := range map[string]func(context.Context) error{"older": old.put, "forged": forged.put, "lost": lose} {
		must(damage(t.Context()))
		expect(what, a, "1 2 0s")
		expect(what+", second machine", NewOwner(ben, "there"), "refused")
	}
	c := NewOwner(clone, "clone")
	expect("clone", c, "3 3 20s")
	expect("after the clone", a, "refused")
	a = NewOwner(anna, "here")
	expect("restart after the clone", a, "4 4 20s")
	expect("the clone afterwards", c, "refused")

	b := NewOwner(ben, "there")
	if err := CheckOwner(t.Context(), ben); !errors.Is(err, ErrOtherEndpoint) {
		t.Errorf("second machine: %v", err)
	}
	must(TakeOver(t.Context(), ben))
	expect("moved", b, "5 6 20s")
	expect("after the move", a, "refused")
	if err := a.commitMove(t.Context(), machine.ObjectLocation{Repository: seal.NewID()}); !errors.Is(err, ErrOtherEndpoint) {
		t.Errorf("the former owner commits a move: %v", err)
	}
	must(lose(t.Context()))
	expect("restart without a claim", NewOwner(anna, "here"), "refused")
	b = NewOwner(ben, "later")
	expect("power cut", b, "5 7 20s")
	must(b.Release())
	expect("reboot", NewOwner(ben, "still later"), "5 8 0s")
	expect("second power cut", NewOwner(ben, "last"), "5 9 20s")
}

// interposer runs a function before the next upload to a folder.
type interposer struct{ before func() }

func (i *interposer) WrapBackend(_ string, b open.Folder) open.Folder { return interposed{b, i} }

type interposed struct {
	open.Folder
	*interposer
}

func (i interposed) Put(ctx context.Context, name string, r io.Reader, size int64, o upstream.PutOptions) (upstream.Info, error) {
	if before := i.before; before != nil {
		i.before = nil
		before()
	}
	return i.Folder.Put(ctx, name, r, size, o)
}

// A takeover saves its claim locally and then uploads it. In between, this machine's service may upload that claim, which
// completes the takeover, or the former owner may restart, which defeats it.
func TestTakeOverIsOvertaken(t *testing.T) {
	var uploads interposer
	env.Set(&uploads)
	defer env.Set(nil)

	for overtaker, want := range map[string]error{"ben": nil, "anna": ErrOtherEndpoint} {
		synctest.Test(t, func(t *testing.T) {
			place := newSharedTarget(t)
			targets := map[string]*machine.Target{"anna": place.target(t, "anna"), "ben": place.target(t, "ben")}
			startService := func(host string) {
				_, _, err := NewOwner(targets[host], host).Epoch(t.Context())
				testfiles.Must(t, err)
			}
			startService("anna")

			uploads.before = func() { startService(overtaker) }
			if err := TakeOver(t.Context(), targets["ben"]); !errors.Is(err, want) {
				t.Errorf("%s's service was faster: got %v, want %v", overtaker, err, want)
			}
		})
	}
}

// A program leaves the objects of a newer format alone.
func TestNewerClaim(t *testing.T) {
	target := newTestTarget(t)
	c := claimsOf(target, target.BackupKeys().ForRepository(target.BackupKeys().NewestRepository()))
	newerText := c.keys.Seal(c.name, []byte(`{"number": "of another type", "from": "of another form", "format": 5}`))
	newerHeader := c.keys.Seal(c.name, nil)
	testvector.MakeNewer(t, target.Machine.Ring.Key(), c.keys.RepositoryID(), c.name, newerHeader)

	for _, sealed := range [][]byte{newerText, newerHeader} {
		_, err := target.Backend().Put(t.Context(), c.name, bytes.NewReader(sealed), -1, upstream.PutOptions{})
		testfiles.Must(t, err)

		_, _, err = NewOwner(target, "here").Epoch(t.Context())
		if !errors.Is(err, keyring.ErrVersion) || !errors.Is(TakeOver(t.Context(), target), keyring.ErrVersion) {
			t.Errorf("got %v", err)
		}
	}
}

// No gateway serves the copies of an unfinished move, unless the user accepts them.
func TestUnfinishedCopy(t *testing.T) {
	target := newTestTarget(t)
	c, err := readClaims(t.Context(), target)
	testfiles.Must(t, err)
	c.local.LockScope = "here"
	testfiles.Must(t, c.acquire(t.Context(), claim{ID: "mover", From: seal.NewID()}))
	testfiles.Must(t, CheckOwner(t.Context(), target))

	name := upstream.ObjectsFolder(c.keys.RepositoryID()) + "copy"
	_, err = target.Backend().Put(t.Context(), name, strings.NewReader("x"), 1, upstream.PutOptions{})
	testfiles.Must(t, err)
	_, _, err = NewOwner(target, "here").Epoch(t.Context())
	if !errors.Is(err, ErrUnfinishedCopy) || !errors.Is(TakeOver(t.Context(), target), ErrUnfinishedCopy) {
		t.Errorf("got %v", err)
	}

	testfiles.Must(t, ForgetMove(t.Context(), target))
	_, _, err = NewOwner(target, "here").Epoch(t.Context())
	testfiles.Must(t, err)
}

// sharedTarget is a folder with empty backups, which several machines with the same key can use.
type sharedTarget struct {
	dir string
	key seal.Key
	id  seal.ID
}

func newSharedTarget(t *testing.T) sharedTarget {
	p := sharedTarget{dir: t.TempDir(), key: seal.NewKey(), id: seal.NewID()}
	backend, err := open.Lazy(open.Config{At: config.Location{Kind: config.KindFolder, Path: p.dir}})
	testfiles.Must(t, errors.Join(err, backend.Create(t.Context())))
	testfiles.Must(t, keyring.SaveTarget(t.Context(), backend, p.id, upstream.PutOptions{}))
	return p
}

// target sets up a new machine, and returns its target at s. settings continue its settings file.
func (s sharedTarget) target(t *testing.T, host string, settings ...string) *machine.Target {
	dir := t.TempDir()
	state := filepath.Join(dir, "state")
	testfiles.Write(t, dir, "coffer.toml", fmt.Sprintf("host = %q\nstate_dir = %q\ncache_dir = %q\n"+
		"[[target]]\nname = 'target'\npath = %q\n%s", host, state, filepath.Join(dir, "cache"), s.dir, strings.Join(settings, "\n")))
	testfiles.Must(t, keyring.At(state).Init(keyring.NewProfile(s.key.Repository(s.id), host, time.Now()), s.key))

	m, err := machine.Open(filepath.Join(dir, "coffer.toml"), machine.Options{})
	testfiles.Must(t, err)
	target := m.Targets()[0]
	testfiles.Must(t, target.SaveID(s.id))
	return target
}

func newTestTarget(t *testing.T) *machine.Target { return newSharedTarget(t).target(t, "anna") }

// A process that stops during its pause after a takeover, or that was replaced, cannot vouch that nobody is writing.
func TestReleaseNeedsOwnership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := newTestTarget(t)
		first := NewOwner(target, "first")
		_, _, err := first.Epoch(t.Context())
		testfiles.Must(t, err)

		impatient := NewOwner(target, "second")
		limited, cancel := context.WithTimeout(t.Context(), takeoverDelay/2)
		defer cancel()
		if _, _, err := impatient.Epoch(limited); !errors.Is(err, ErrOtherEndpoint) {
			t.Errorf("an interrupted takeover: %v", err)
		}
		testfiles.Must(t, errors.Join(impatient.Release(), first.Release()))

		start := time.Now()
		_, _, err = NewOwner(target, "third").Epoch(t.Context())
		if err != nil || time.Since(start) < takeoverDelay {
			t.Errorf("the next process has waited for %v: %v", time.Since(start), err)
		}
	})
}

// Without a new claim, the objects on a full target may be read only if they are complete and still this machine's.
func TestReadingWithoutClaim(t *testing.T) {
	elsewhere := machine.ObjectLocation{Repository: seal.NewID()}
	for name, tt := range map[string]struct {
		local  localClaim
		stored uint64
		want   bool
	}{
		"own claim":             {localClaim{First: 3}, 3, true},
		"other owner":           {localClaim{}, 3, false},
		"takeover not stored":   {localClaim{First: 3}, 2, false},
		"unfinished copy":       {localClaim{First: 3, From: seal.NewID()}, 3, false},
		"the objects have left": {localClaim{First: 3, Moved: elsewhere}, 3, false},
	} {
		c := claimState{local: tt.local, stored: claim{Number: tt.stored}}
		if got := c.allowsReading(); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

// After a key rotation, a new machine must find the objects under the old key, or its gateway would look empty.
func TestResolveKeysAfterRotation(t *testing.T) {
	ctx, place, newKey := t.Context(), newSharedTarget(t), seal.NewKey()
	oldKeys, newKeys := place.key.Repository(place.id), newKey.Repository(place.id)
	profile := keyring.NewProfile(newKeys, "new", time.Now())
	expect := func(what string, want *seal.Keys) {
		t.Helper()
		target := place.target(t, "new")
		testfiles.Must(t, target.Machine.Ring.Import(profile, []seal.Key{newKey, place.key}))
		if _, err := CachedKeys(target); !errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("%s: a key is chosen without asking the target: %v", what, err)
		}
		if got, err := ResolveKeys(ctx, target); err != nil || got.RepositoryID() != want.RepositoryID() {
			t.Errorf("%s: got the wrong key, or %v", what, err)
		}
	}
	expect("an unused target", newKeys)

	old := place.target(t, "old")
	c := claimsOf(old, oldKeys)
	testfiles.Must(t, c.acquire(ctx, claim{ID: "old"}))
	expect("a claim", oldKeys)

	testfiles.Must(t, old.Backend().Delete(ctx, c.name))
	plantObject(t, old, oldKeys.RepositoryID())
	expect("objects whose claim is lost", oldKeys)

	testfiles.Must(t, claimsOf(old, newKeys).acquire(ctx, claim{ID: "mover", From: oldKeys.RepositoryID()}))
	plantObject(t, old, newKeys.RepositoryID())
	expect("an unfinished copy", oldKeys)
}

func plantObject(t *testing.T, target *machine.Target, repository seal.ID) {
	backendtest.Put(t, target.Backend(), upstream.ObjectsFolder(repository)+"planted", []byte("x"), upstream.PutOptions{})
}
