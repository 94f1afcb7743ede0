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
	"coffer/upstream"
	"coffer/upstream/faulty"
	"coffer/upstream/folder"
)

// newTarget returns an empty folder that can fail.
func newTarget(t *testing.T) *faulty.Bucket {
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
	return NewProfile(k.Repository(seal.NewStoreID()), "laptop <&> \xff", now, Method{Kind: MethodPassword, Since: now}, Method{Kind: MethodPaper, Since: now})
}

// A key finds its target among other repositories, also without any public file.
func TestFind(t *testing.T) {
	ctx, b, target, k := t.Context(), newTarget(t), seal.NewStoreID(), testKey(t)
	if _, err := Find(ctx, b, k); !errors.Is(err, ErrNoStore) {
		t.Errorf("an empty target: got %v", err)
	}
	keys := k.Repository(target)
	for _, key := range []seal.Key{seal.NewKey(), k, seal.NewKey()} {
		_, err := SyncProfile(ctx, b, key.Repository(target), testProfile(t, key))
		must(t, err)
	}
	repo := Repository(b, keys.Store())
	must(t, put(ctx, repo, "snapshots/0", []byte("damaged"), upstream.PutOptions{}))
	must(t, put(ctx, repo, "snapshots/1", keys.Seal("snapshots/1", nil), upstream.PutOptions{}))
	must(t, put(ctx, b, "repo/0", nil, upstream.PutOptions{}))
	for _, lose := range append([]string{"nothing"}, profileNames...) {
		must(t, repo.Delete(ctx, lose))
		if got, err := Find(ctx, b, seal.NewKey(), k); err != nil || got != target {
			t.Errorf("without %s: got %v, %v", lose, got, err)
		}
	}
	if _, err := Find(ctx, b, seal.NewKey()); !errors.Is(err, seal.ErrKey) {
		t.Errorf("another key: got %v", err)
	}
	b.Add(faulty.Fault{Op: faulty.Get, Err: upstream.ErrUnavailable})
	if _, err := Find(ctx, b, k); !errors.Is(err, upstream.ErrUnavailable) {
		t.Errorf("a target that does not answer: got %v", err)
	}
}

// Two machines change their methods and merge them, in all orders. One clock is ahead, and the storage may show an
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
	search(world{}, 5)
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
		p, err := parseProfile(b)
		if err == nil {
			err = p.Verify(k.Keys(p.Store))
		}
		if !errors.Is(err, ErrProfile) && !errors.Is(err, seal.ErrKey) && !errors.Is(err, ErrVersion) {
			t.Fatalf("byte %d, %q: got %v", i, b[max(0, i-10):min(len(b), i+10)], err)
		}
	}
}

func TestParseProfileRefuses(t *testing.T) {
	good := encode(testProfile(t, testKey(t)))
	for _, tt := range []struct {
		name string
		b    []byte
		want error
	}{
		{"nothing", nil, ErrProfile},
		{"no JSON", []byte("<html>"), ErrProfile},
		{"other JSON", []byte(`{"hello":1}`), ErrProfile},
		{"newer", bytes.Replace(good, []byte(`"version": 1`), []byte(`"version": 2, "new": true`), 1), ErrVersion},
		{"unknown field", bytes.Replace(good, []byte(`"version": 1`), []byte(`"version": 1, "new": true`), 1), ErrProfile},
		{"cut", good[:len(good)-3], ErrProfile},
		{"twice", append(bytes.Clone(good), good...), ErrProfile},
		{"long", append(bytes.Clone(good), bytes.Repeat([]byte(" "), maxProfile)...), ErrProfile},
		{"compact", func() []byte { var b bytes.Buffer; _ = json.Compact(&b, good); return b.Bytes() }(), ErrProfile},
	} {
		if _, err := parseProfile(tt.b); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}

func FuzzParseProfile(f *testing.F) {
	f.Add(encode(testProfile(f, testKey(f))))
	f.Add([]byte(`{"format":"coffer key","version":1}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := parseProfile(b)
		if err != nil {
			if !errors.Is(err, ErrProfile) && !errors.Is(err, ErrVersion) {
				t.Errorf("got %v", err)
			}
			return
		}
		if !bytes.Equal(encode(p), b) {
			t.Error("parsed profile encodes to other bytes")
		}
	})
}

// What a storage or a thief with the key writes into key.json neither crashes nor stops a machine.
func TestHostileProfile(t *testing.T) {
	ctx, target, key := t.Context(), seal.NewStoreID(), testKey(t)
	keys, end := key.Repository(target), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
	good := NewProfile(keys, "laptop", time.Now())
	with := func(m Method) []byte { return encode(NewProfile(keys, "laptop", time.Now(), m)) }
	sheets := with(Method{Kind: MethodHeirs, Since: end, Kit: NewKit(key)})
	for name, copies := range map[string][2][]byte{
		"a wrong zone":    {bytes.Replace(sheets, []byte(`59Z"`), []byte(`59+24:00"`), 1)},
		"the end of time": {sheets, sheets},
		"a newer version": {sheets, bytes.Replace(sheets, []byte(`"version": 1`), []byte(`"version": 2`), 1)},
		"too large":       {with(Method{Kind: strings.Repeat("a", 60<<10)}), with(Method{Kind: strings.Repeat("b", 60<<10)})},
	} {
		b := newTarget(t)
		for i, raw := range copies {
			must(t, put(ctx, Repository(b, keys.Store()), profileNames[i], raw, upstream.PutOptions{}))
		}
		err := RemoveKits(ctx, b, target, []seal.Key{key})
		if p, _ := SyncProfile(ctx, b, keys, good); err != nil || len(encode(p)) > maxProfile {
			t.Errorf("%s: %d bytes, %v", name, len(encode(p)), err)
		}
	}
}
