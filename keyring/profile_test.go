package keyring

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/seal"
	"coffer/test/faulty"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// newTarget returns an empty folder that can fail.
func newTarget(t *testing.T) *faulty.Backend {
	t.Helper()
	f, err := folder.Create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	b := faulty.New(f)
	t.Cleanup(func() { b.Close() })
	return b
}

func testProfile(t testing.TB, k seal.Key) Profile {
	t.Helper()
	now := time.Date(2026, 11, 25, 3, 0, 0, 0, time.UTC)
	return NewProfile(k.Repository(seal.NewID()), "laptop <&> \xff", now, Method{Kind: MethodPassword, Since: now}, Method{Kind: MethodPaper, Since: now})
}

// A key finds its target among other repositories and junk, also without any public file.
func TestOpen(t *testing.T) {
	ctx, b, target, k := t.Context(), newTarget(t), seal.NewID(), testKey(t)
	if _, _, err := Open(ctx, b, k); !errors.Is(err, ErrNotSetUp) {
		t.Errorf("an empty target: got %v", err)
	}
	keys := k.Repository(target)
	for _, key := range []seal.Key{seal.NewKey(), k, seal.NewKey()} {
		_, err := SyncProfile(ctx, b, key.Repository(target), testProfile(t, key))
		must(t, err)
	}
	repo := Repository(b, keys.RepositoryID())
	must(t, put(ctx, repo, "snapshots/0", []byte("damaged"), upstream.PutOptions{}))
	must(t, put(ctx, repo, "snapshots/1", keys.Seal("snapshots/1", nil), upstream.PutOptions{}))
	must(t, put(ctx, b, "repo/0", nil, upstream.PutOptions{}))
	for _, lose := range append([]string{"nothing"}, profileNames...) {
		must(t, repo.Delete(ctx, lose))
		if got, _, err := Open(ctx, b, seal.NewKey(), k); err != nil || got != target {
			t.Errorf("without %s: got %v, %v", lose, got, err)
		}
	}
	if _, _, err := Open(ctx, b, seal.NewKey()); !errors.Is(err, seal.ErrKey) {
		t.Errorf("another key: got %v", err)
	}
	for i := range 256 { // they come first in the list
		must(t, put(ctx, b, Folder(seal.ID{15: byte(i)})+"é", nil, upstream.PutOptions{}))
	}
	if got, _, err := Open(ctx, b, k); err != nil || got != target {
		t.Errorf("behind junk: got %v, %v", got, err)
	}
	b.Add(faulty.Fault{Op: faulty.Get, Err: upstream.ErrUnavailable})
	if _, _, err := Open(ctx, b, k); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("a target that does not answer: got %v", err)
	}
}

// Two machines change their methods and merge them, in all orders. One clock is ahead, and the backend may show an
// older file. A method that was replaced never comes back.
func TestMerge(t *testing.T) {
	type world struct {
		copies   [2]Profile
		now, old Profile
		replaced []Method
	}
	sync := func(w world, m int, shown Profile) world {
		w.copies[m] = w.copies[m].Merge(shown)
		w.now, w.old = w.copies[m], w.now
		return w
	}
	var search func(w world, steps int)
	search = func(w world, steps int) {
		end := w
		for i := range 3 {
			end = sync(end, i%2, end.now)
		}
		if got := end.copies[0].Methods; !slices.Equal(got, end.copies[1].Methods) || slices.ContainsFunc(got, func(m Method) bool { return slices.Contains(w.replaced, m) }) {
			t.Fatalf("%+v ends with %+v", w, end)
		}
		for m := 0; m < 2 && steps > 0; m++ {
			search(sync(w, m, w.now), steps-1)
			search(sync(w, m, w.old), steps-1)
			for _, kind := range []string{MethodPaper, MethodPassword} {
				next := w
				next.copies[m] = w.copies[m].With(Method{Kind: kind, Since: time.Unix(int64(100-steps+3*m), 0)})
				next.replaced = slices.Concat(w.replaced, slices.DeleteFunc(slices.Clone(w.copies[m].Methods), func(o Method) bool { return o.Kind != kind }))
				search(next, steps-1)
			}
		}
	}
	search(world{}, need.Rounds(t, 3, 5))
}

// The profile is public, so it must not help to guess the key.
func TestProfileHoldsNoSecret(t *testing.T) {
	k := testKey(t)
	text := string(encode(testProfile(t, k)))
	raw := k.Bytes()
	for i := range len(raw) - 3 {
		if strings.Contains(text, hex.EncodeToString(raw[i:i+4])) {
			t.Errorf("the profile contains a part of the key:\n%s", text)
		}
	}
	for _, line := range Paper(k) {
		if strings.Contains(text, line) {
			t.Errorf("the profile contains a line of the paper key:\n%s", text)
		}
	}
}

// With the key, every change of the profile is detected.
func TestProfileTampered(t *testing.T) {
	k := testKey(t)
	good := encode(testProfile(t, k))
	for i := range good {
		b := bytes.Clone(good)
		b[i] ^= 1
		var p Profile
		if err := json.Unmarshal(b, &p); err == nil && p.MatchesKey(k) {
			t.Fatalf("byte %d, %q is not noticed", i, b[max(0, i-10):min(len(b), i+10)])
		}
	}
}

// What a backend or an attacker with the key writes into key.json neither crashes nor stops a machine.
func TestHostileProfile(t *testing.T) {
	ctx, target, key := t.Context(), seal.NewID(), testKey(t)
	keys, end := key.Repository(target), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	good := NewProfile(keys, "laptop", time.Now())
	with := func(m Method) []byte { return encode(NewProfile(keys, "laptop", time.Now(), m)) }
	sheets := with(Method{Kind: MethodHeirs, Since: end, Kit: NewKit(key)})
	for name, copies := range map[string][2][]byte{
		"a wrong zone":    {bytes.Replace(sheets, []byte(`59Z"`), []byte(`59+24:00"`), 1)},
		"no profile":      {[]byte("<html>"), []byte(`{"methods": 1}`)},
		"the end of time": {sheets, sheets},
		"too large":       {with(Method{Kind: strings.Repeat("a", 60<<10)}), with(Method{Kind: strings.Repeat("b", 60<<10)})},
	} {
		b := newTarget(t)
		for i, raw := range copies {
			must(t, put(ctx, Repository(b, keys.RepositoryID()), profileNames[i], raw, upstream.PutOptions{}))
		}
		err := removeKit(ctx, b, keys)
		if p, _ := SyncProfile(ctx, b, keys, good); err != nil || len(encode(p)) > maxObject {
			t.Errorf("%s: %d bytes, %v", name, len(encode(p)), err)
		}
	}
}

// A profile that was changed without the key is replaced, and none of its methods counts.
func TestSyncProfile(t *testing.T) {
	ctx, b, p := t.Context(), newTarget(t), testProfile(t, testKey(t))
	keys := testKey(t).Keys(p.Repository)
	forged := p.With(Method{Kind: MethodPassword})
	must(t, put(ctx, Repository(b, p.Repository), profileNames[0], encode(forged), upstream.PutOptions{}))
	got, err := SyncProfile(ctx, b, keys, p)
	there, e := listProfiles(ctx, b)
	if err != nil || e != nil || got.MAC != p.MAC || !bytes.Equal(encode(there[0]), encode(p)) {
		t.Errorf("got %+v, %v; there is %+v, %v", got, err, there, e)
	}
}

func TestRemovedPasswordIsNotListed(t *testing.T) {
	p := Profile{}.With(Method{Kind: MethodPassword})
	if got := p.UnlockMethods(); len(got) != 1 {
		t.Errorf("before the removal: %v", got)
	}
	if got := p.With(Method{Kind: MethodPassword, Removed: true}).UnlockMethods(); len(got) != 0 {
		t.Errorf("after the removal: %v", got)
	}
}

// Whoever can write to the target must not be able to make a recovered machine believe in an unlock method.
func TestLoadProfileIgnoresForgery(t *testing.T) {
	ctx, b, k := t.Context(), newTarget(t), testKey(t)
	keys := k.Repository(seal.NewID())
	genuine := NewProfile(keys, "old", time.Now(), Method{Kind: MethodPaper})
	forged := genuine.With(Method{Kind: MethodPassword})
	for host, stored := range map[string]Profile{"old": genuine, "new": forged} {
		must(t, put(ctx, Repository(b, keys.RepositoryID()), profileNames[0], encode(stored), upstream.PutOptions{}))
		if p, err := LoadProfile(ctx, b, keys, "new"); err != nil || p.Host != host || p.Has(MethodPassword) {
			t.Errorf("got %+v, %v, want the profile of %q", p, err, host)
		}
	}
}
