package keyring

import (
	"errors"
	"slices"
	"testing"
	"time"

	"coffer/seal"
	"coffer/test/faulty"
	"coffer/upstream"
	"coffer/vault/client"
	"coffer/vault/protocol"
)

// newRing returns the ring of a machine that was set up with key.
func newRing(t *testing.T, key seal.Key) *Ring {
	t.Helper()
	r := At(t.TempDir())
	must(t, r.Init(testProfile(t, key), key))
	return r
}

func replaceKey(t *testing.T, r *Ring) seal.Key {
	t.Helper()
	next, err := r.Next()
	must(t, err)
	must(t, r.UseNext(next, "laptop"))
	return next
}

func syncRing(t *testing.T, r *Ring, b upstream.Backend, target seal.ID) {
	t.Helper()
	_, err := r.Sync(t.Context(), b, target)
	must(t, err)
}

// The newest key opens the backups of all older ones. A damaged link is reported until a sync repairs it.
func TestNewestKeyOpensOlderOnes(t *testing.T) {
	ctx, b, target, first := t.Context(), newTarget(t), seal.NewID(), testKey(t)
	r := newRing(t, first)
	syncRing(t, r, b, target)
	second := replaceKey(t, r)
	syncRing(t, r, b, target)

	// This machine knows only the second key, so the first is two links away from the third.
	other := newRing(t, second)
	third := replaceKey(t, other)
	syncRing(t, other, b, target)
	want := func(keys ...seal.Key) error {
		t.Helper()
		_, got, err := Open(ctx, b, third)
		if err != nil || !slices.EqualFunc(got, keys, seal.Key.Equal) {
			t.Errorf("got %d keys, %v; want %d", len(got), err, len(keys))
		}
		return CheckOlderKeys(ctx, b, target, got)
	}
	must(t, want(third, second, first))

	link := Folder(second.Repository(target).RepositoryID()) + olderFolder + first.Repository(target).RepositoryID().String()
	must(t, put(ctx, b, link, []byte("damaged"), upstream.PutOptions{}))
	if want(third, second) == nil {
		t.Error("the unreachable backups are not reported")
	}

	b.Add(faulty.Fault{Op: faulty.Put, Err: upstream.ErrFull})
	if _, err := r.Sync(ctx, b, target); !errors.Is(err, upstream.ErrFull) {
		t.Errorf("the link cannot be written: got %v", err)
	}
	b.Reset()
	syncRing(t, r, b, target)
	must(t, want(third, second, first))
}

// Other machines learn that their key was replaced. The heirs keep their access until the owner decides about new sheets.
func TestSyncRetiresOldKey(t *testing.T) {
	b, target, old := newTarget(t), seal.NewID(), testKey(t)
	r, other := newRing(t, old), newRing(t, old)
	wantKits := func(want int) {
		t.Helper()
		syncRing(t, r, b, target)
		if public, err := ReadPublic(t.Context(), b); err != nil || len(public.Kits) != want {
			t.Errorf("got %d kits, %v; want %d", len(public.Kits), err, want)
		}
	}
	must(t, r.Add(Method{Kind: MethodHeirs, Since: time.Now(), Kit: NewKit(old)}))
	wantKits(1)
	next := replaceKey(t, r)
	wantKits(1)
	must(t, r.Add(Method{Kind: MethodHeirs}))
	wantKits(0)

	syncRing(t, other, b, target)
	if !other.State().Retiring() {
		t.Error("the other machine still trusts the old key")
	}
	must(t, other.Import(r.Profile(), []seal.Key{next, old}))
	if other.State().Retiring() {
		t.Error("the other machine does not trust the new key")
	}
}

// The other machines would go on using a replaced key, so a sync that cannot tell them must fail.
func TestSyncReportsUnmarkedKey(t *testing.T) {
	b, target, old := newTarget(t), seal.NewID(), testKey(t)
	r := newRing(t, old)
	syncRing(t, r, b, target)
	next := replaceKey(t, r)
	syncRing(t, r, b, target)

	mark := Folder(old.Repository(target).RepositoryID()) + newerFolder + next.Repository(target).RepositoryID().String()
	must(t, b.Delete(t.Context(), mark))
	b.Add(faulty.Fault{Op: faulty.Put, Err: upstream.ErrFull})
	if _, err := r.Sync(t.Context(), b, target); !errors.Is(err, upstream.ErrFull) {
		t.Errorf("got %v", err)
	}
}

// Only the holder of a key can add older keys or declare it replaced, and no mark may make the key file unwritable.
func TestSyncIgnoresForgedLinks(t *testing.T) {
	ctx, b, target, k := t.Context(), newTarget(t), seal.NewID(), testKey(t)
	keys, foreign := k.Repository(target), seal.NewKey().Repository(target)
	planted := seal.NewKey().Bytes()
	for name, content := range map[string][]byte{
		olderFolder + "a": foreign.Seal(olderFolder+"a", append([]byte{0}, planted[:]...)),
		olderFolder + "b": keys.Seal(olderFolder+"b", nil),
		newerFolder + "a": foreign.Seal(newerFolder+"a", encode(Replacement{Since: time.Now()})),
		newerFolder + "b": keys.Seal(newerFolder+"b", []byte(`{"since": "9999-12-31T23:59:59-12:00"}`)),
	} {
		must(t, put(ctx, Repository(b, keys.RepositoryID()), name, content, upstream.PutOptions{}))
	}

	r := newRing(t, k)
	syncRing(t, r, b, target)
	if s := r.State(); len(s.Own) != 1 || s.Outdated() {
		t.Errorf("the machine has %d keys, and outdated is %v", len(s.Own), s.Outdated())
	}
}

// A machine that was set up with the newest key alone learns the older ones, and passes them on to other targets.
func TestSyncImportsOlderKeys(t *testing.T) {
	b, target, old := newTarget(t), seal.NewID(), testKey(t)
	r := newRing(t, old)
	other := newRing(t, replaceKey(t, r))
	syncRing(t, r, b, target)
	syncRing(t, other, b, target)
	if !slices.ContainsFunc(other.State().Own, old.Equal) {
		t.Error("the older key is missing")
	}
}

// A recovery tries the card of the newest key first, even if the clock was set back before that key was made.
func TestNewestCardIsFound(t *testing.T) {
	ctx, b, target, old := t.Context(), newTarget(t), seal.NewID(), testKey(t)
	r := At(t.TempDir())
	must(t, r.Init(NewProfile(old.Repository(target), "laptop", time.Now().Add(time.Hour)), old))
	cards := make(map[string]client.Card)
	save := func(address string) upstream.Backend {
		syncRing(t, r, b, target)
		repo := Repository(b, r.Key().Repository(target).RepositoryID())
		cards[address] = client.Card{Address: address, Code: protocol.NewCode()}
		must(t, SaveCard(ctx, repo, cards[address], "coffer recover"))
		return repo
	}
	want := func(address string) {
		t.Helper()
		if public, err := ReadPublic(ctx, b); err != nil || public.Card == nil || *public.Card != cards[address] {
			t.Errorf("the card for %s is not found: %v", address, err)
		}
	}

	save("old.example")
	replaceKey(t, r)
	save("replaced.example")
	repo := save("new.example")
	want("new.example")
	must(t, DeleteCard(ctx, repo))
	want("old.example")
}
