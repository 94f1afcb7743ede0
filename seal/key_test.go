package seal

import (
	"bytes"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
)

// Secrets never appear in logs or errors.
func TestSecretsPrintHidden(t *testing.T) {
	key, err := KeyFromBytes(bytes.Repeat([]byte{0xa5}, KeySize))
	if err != nil {
		t.Fatal(err)
	}
	k := key.Keys(ID{1})
	o, err := NewObjectKey(k, Options{})
	if err != nil {
		t.Fatal(err)
	}
	derived := k.Derive("test")
	type outer struct {
		Key  Key
		key  Key
		Keys *Keys
		k    *Keys
		o    *ObjectKey
		O    *ObjectKey
	}
	v := outer{key, key, k, k, o, o}
	j, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	printed := string(j)
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%x", "%d", "%q", "%X"} {
		for _, x := range []any{key, &key, k, *k, o, *o, v, &v, []Key{key}, map[string]*Keys{"a": k}} {
			printed += fmt.Sprintf(verb, x) + "\n"
		}
	}
	dataKey := o.dataKey()
	for what, secret := range map[string][]byte{"key": {0xa5, 0xa5, 0xa5}, "wrap key": k.secrets().wrap[:4], "data key": dataKey[:4], "derived": derived[:4]} {
		for _, form := range []string{"%x", "%X", "%d", "%v", "%q"} {
			s := strings.Trim(fmt.Sprintf(form, secret), "[]\"")
			if strings.Contains(printed, s) {
				t.Errorf("the output contains the %s: %s", what, s)
			}
		}
	}
	if !strings.Contains(printed, "seal.Key(hidden)") || !strings.Contains(printed, "seal.Keys(hidden)") {
		t.Error("the output does not say that keys are hidden")
	}
}

// Derived keys never change. Each label, target and backup key has its own.
func TestDerive(t *testing.T) {
	key := NewKey()
	repository := NewID()
	k := key.Keys(repository)
	again, err := KeyFromBytes(bytes.Clone(func() []byte { b := key.Bytes(); return b[:] }()))
	if err != nil {
		t.Fatal(err)
	}
	if k.Derive("a") != again.Keys(repository).Derive("a") || k.KeyID() != again.Keys(repository).KeyID() || !key.Equal(again) {
		t.Error("equal backup keys derive different keys")
	}
	seen := map[[32]byte]string{k.secrets().wrap: "wrap", k.secrets().envelope: "env", k.secrets().nameMAC: "mac"}
	for _, c := range []struct {
		what string
		key  [32]byte
	}{
		{"a", k.Derive("a")}, {"b", k.Derive("b")}, {"empty", k.Derive("")}, {"repository", key.Keys(NewID()).Derive("a")},
		{"key", NewKey().Keys(repository).Derive("a")}, {"like wrap", k.Derive("coffer seal wrap v1")},
	} {
		if other, ok := seen[c.key]; ok {
			t.Errorf("%s and %s are the same key", c.what, other)
		}
		seen[c.key] = c.what
	}
	if key.Equal(NewKey()) || key.Equal(Key{}) || (Key{}).Equal(Key{}) {
		t.Error("different keys are equal")
	}
}

func TestKeyFromBytes(t *testing.T) {
	for _, n := range []int{0, 31, 33, 64} {
		if _, err := KeyFromBytes(make([]byte, n)); err == nil {
			t.Errorf("a key of %d bytes was accepted", n)
		}
	}
	b := make([]byte, KeySize)
	k, err := KeyFromBytes(b)
	if err != nil {
		t.Fatal(err)
	}
	b[0] = 1
	if k.Bytes() != [KeySize]byte{} {
		t.Error("changing the slice changed the key")
	}
}

func TestID(t *testing.T) {
	id := NewID()
	if got, err := ParseID(id.String()); err != nil || got != id {
		t.Errorf("got %v, %v, want %v", got, err, id)
	}
	j, err := json.Marshal(id)
	if err != nil || string(j) != `"`+id.String()+`"` {
		t.Errorf("got %s, %v", j, err)
	}
	var back ID
	if err := json.Unmarshal(j, &back); err != nil || back != id {
		t.Errorf("got %v, %v", back, err)
	}
	for _, s := range []string{"", "12", strings.Repeat("x", 32), strings.Repeat("0", 34)} {
		if _, err := ParseID(s); err == nil {
			t.Errorf("%q was accepted as an id", s)
		}
	}
}

// Unusual names of S3 have distinct hashed names, and can be recovered.
func TestNames(t *testing.T) {
	k := testKeys(t)
	seen := make(map[string]string)
	for _, key := range oddNames {
		for _, bucket := range []string{"b", "bucket", strings.Repeat("b", 63)} {
			checkName(t, k, bucket, key)
			sealed := k.HashName(bucket, key)
			if other, ok := seen[sealed]; ok {
				t.Errorf("%q and %q have the same hashed name", other, bucket+"/"+key)
			}
			seen[sealed] = bucket + "/" + key
		}
	}
	sb, err := k.SealBucket("photos")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := k.OpenBucket(sb); err != nil || got != "photos" {
		t.Errorf("got %q, %v", got, err)
	}
	if _, err := testKeys(t).OpenBucket(sb); !errors.Is(err, ErrCorrupt) {
		t.Errorf("with another key: %v", err)
	}
	for _, b := range []string{"", strings.Repeat("x", 128)} {
		if _, err := k.SealBucket(b); err == nil {
			t.Errorf("a bucket of %d bytes was sealed", len(b))
		}
	}
}

// An envelope opens only for its bucket and key.
func TestEnvelope(t *testing.T) {
	k := testKeys(t)
	o, err := NewObjectKey(k, Options{Footer: true})
	if err != nil {
		t.Fatal(err)
	}
	e := Envelope{Object: o.ID(), Generation: 1 << 60, Deleted: true, Replaced: true,
		Headers: map[string]string{"content-type": "a/b"}, Meta: map[string]string{"x": "\x00\xff"}}
	for _, key := range []string{"k", strings.Repeat("long", 256)} {
		s, err := k.SealEnvelope("b", key, e)
		if err != nil {
			t.Fatal(err)
		}
		got, err := k.OpenEnvelope("b", key, s)
		if err != nil || fmt.Sprint(got) != fmt.Sprint(e) {
			t.Errorf("got %+v, %v", got, err)
		}
		for _, other := range [][2]string{{"b", key + "x"}, {"c", key}, {"", "b" + key}, {"b" + key[:1], key[1:]}} {
			if other[1] == "" {
				continue
			}
			if _, err := k.OpenEnvelope(other[0], other[1], s); err == nil {
				t.Errorf("opened as %.10q", other)
			}
		}
		if again, err := k.SealEnvelope("b", key, e); err != nil || again == s {
			t.Errorf("two envelopes are equal: %v", err)
		}
	}
	e.Meta = map[string]string{"x": strings.Repeat("y", 2000)}
	if _, err := k.SealEnvelope("b", "k", e); !errors.Is(err, ErrTooLarge) {
		t.Errorf("2000 bytes of metadata: got %v", err)
	}
}

// If random bytes repeat, two contents are still encrypted with different keys. Otherwise, the XOR of both ciphertexts
// would be the XOR of the contents.
func TestRandomBytesRepeat(t *testing.T) {
	k := NewKey().Keys(NewID())
	upload := must(NewObjectKey(k, Options{Multipart: true}))
	for name, seal := range map[string]func() string{
		"object":     func() string { return string(k.Seal("", make([]byte, 64))[headerSize:]) },
		"fixed name": func() string { return string(k.Seal("endpoint", make([]byte, 64))[headerSize:]) },
		"part": func() string {
			var part strings.Builder
			w := must(upload.NewPartWriter(&part, 1))
			must(w, w.Close())
			return part.String()[headerSize:]
		},
		"footer": func() string { return string(must(upload.Footer([]PartInfo{{Number: 1}}, Record{}))) },
		"envelope": func() string {
			s, err := k.SealEnvelope("bucket", "key", Envelope{})
			if err != nil {
				t.Fatal(err)
			}
			return s
		},
	} {
		cryptotest.SetGlobalRandom(t, 1)
		first := seal()
		time.Sleep(time.Millisecond)
		cryptotest.SetGlobalRandom(t, 1)
		if seal() == first {
			t.Errorf("%s: both have the same key", name)
		}
	}
}

// Fresh bytes follow the formula in section 1 of FORMAT.md.
func TestFreshBytes(t *testing.T) {
	random := make([]byte, 32)
	cryptotest.SetGlobalRandom(t, 1)
	rand.Read(random)

	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		now := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
		want := must(hkdf.Key(sha256.New, random, now, "coffer random v1", 24))

		got := make([]byte, len(want))
		must(freshRandom{}.Read(got))
		if !bytes.Equal(got, want) {
			t.Errorf("got %x, want %x", got, want)
		}
	})
}
