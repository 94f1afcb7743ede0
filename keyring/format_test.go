package keyring

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/seal"
	"coffer/upstream"
)

// vectors returns the key and the profile in FORMAT.md. They were computed independently, with Python.
func vectors(t *testing.T) (key seal.Key, keys *seal.Keys, profile []byte) {
	text, err := os.ReadFile("FORMAT.md")
	must(t, err)
	found := regexp.MustCompile("(?s)Its paper key is:(.*)At the target `(\\w+)`.*```json\n(.*)```").FindSubmatch(text)
	key, err = ParsePaper(string(found[1]))
	must(t, err)
	target, err := seal.ParseID(string(found[2]))
	must(t, err)
	return key, key.Repository(target), found[3]
}

func TestVectors(t *testing.T) {
	key, keys, profile := vectors(t)
	for i, b := range key.Bytes() {
		if int(b) != i {
			t.Fatalf("byte %d of the paper key is %d", i, b)
		}
	}
	if !parseProfile(profile, keys.RepositoryID()).MatchesKey(key) {
		t.Error("the profile is not valid")
	}

	for bit := range 8 * len(profile) {
		changed := bytes.Clone(profile)
		changed[bit/8] ^= 1 << (bit % 8)
		if parseProfile(changed, keys.RepositoryID()).MatchesKey(key) {
			t.Fatalf("a change of bit %d is not noticed", bit)
		}
	}
}

// wantJSON checks that raw contains the parts, without regard to white space.
func wantJSON(t *testing.T, raw []byte, parts ...string) {
	t.Helper()
	var compact bytes.Buffer
	must(t, json.Compact(&compact, raw))
	for _, part := range parts {
		if !strings.Contains(compact.String(), part) {
			t.Errorf("%s is missing in %s", part, &compact)
		}
	}
}

// Unknown methods and fields survive a change of the profile. The machine even restores them after a loss.
func TestProfileKeepsUnknown(t *testing.T) {
	key, keys, profile := vectors(t)
	b := newTarget(t)
	repo := Repository(b, keys.RepositoryID())
	must(t, put(t.Context(), repo, ProfileName, profile, upstream.PutOptions{}))
	dir := t.TempDir()
	must(t, At(dir).Init(NewProfile(keys, "old", time.Now(), Method{Kind: MethodPaper}), key))

	for range 2 {
		r, err := Load(dir)
		must(t, err)
		p, err := r.Sync(t.Context(), b, keys.Target())
		if err != nil || len(p.UnlockMethods()) != 1 {
			t.Fatalf("got the ways %v, %v", p.UnlockMethods(), err)
		}
		for _, name := range profileNames {
			raw, err := load(t.Context(), repo, name, maxObject)
			must(t, err)
			wantJSON(t, raw, `"slot":7`, `"later":[1,2]`, `"paper"`)
			must(t, repo.Delete(t.Context(), name))
		}
	}
}

// A deep field would exceed the limit of package json as soon as it is a part of the key file.
func TestDeepProfile(t *testing.T) {
	_, keys, profile := vectors(t)
	deep := strings.Repeat("[", 9999) + strings.Repeat("]", 9999)
	if p := parseProfile(bytes.Replace(profile, []byte("[1, 2]"), []byte(deep), 1), keys.RepositoryID()); p.Host != "" {
		t.Error("the profile is accepted")
	}
}

func TestKeyFileKeepsUnknown(t *testing.T) {
	r := At(t.TempDir())
	must(t, os.WriteFile(r.file, []byte(`{"version": 1, "tokens": ["a key"]}`), 0o600))
	must(t, r.Init(testProfile(t, testKey(t)), testKey(t)))
	next, err := r.Next()
	must(t, err)
	must(t, r.UseNext(next, "laptop"))

	raw, err := os.ReadFile(r.file)
	must(t, err)
	wantJSON(t, raw, `"tokens":["a key"]`, `"version":1`)
}

func TestNewerKeyFile(t *testing.T) {
	dir := t.TempDir()
	const newer = `{"own": ["another kind of key"], "version": 2}`
	must(t, os.WriteFile(filepath.Join(dir, keyFile), []byte(newer), 0o600))

	_, loadErr := Load(dir)
	_, setupErr := FirstKey(dir)
	raw, err := os.ReadFile(filepath.Join(dir, keyFile))
	if !errors.Is(loadErr, ErrVersion) || !errors.Is(setupErr, ErrVersion) || string(raw) != newer {
		t.Errorf("got %v and %v; the file has %s, %v", loadErr, setupErr, raw, err)
	}
}

// Each copy is within the limit, but their union is not. The heirs could not read the merged profile.
func TestMergedProfileStaysReadable(t *testing.T) {
	key, keys, _ := vectors(t)
	with := func(m Method) Profile { return NewProfile(keys, "laptop", time.Now(), m) }
	planted := []Profile{with(Method{Kind: strings.Repeat("[", 200)}), with(Method{Kind: strings.Repeat("{", 200)})}

	merged := with(Method{Kind: MethodHeirs, Kit: NewKit(key)}).mergeSigned(keys, planted)
	if parseProfile(encode(merged), keys.RepositoryID()).Heirs().Kit == nil {
		t.Error("the sheets do not work")
	}
}

func TestKitOfAnotherKindStays(t *testing.T) {
	_, keys, profile := vectors(t)
	for _, kit := range []string{`"kit":{"id":"AA==","keys":["AQ==","Ag==","Aw==","BA=="]}`, `"kit":"text"`} {
		later := bytes.Replace(profile, []byte(`"slot": 7`), []byte(kit), 1)
		wantJSON(t, encode(parseProfile(later, keys.RepositoryID()).signed(keys)), kit)
	}
}
