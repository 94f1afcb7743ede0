package seal

import (
	"bytes"
	"crypto/sha3"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"
)

// If a parser accepts an input, the result must encode to the same bytes. If it refuses an input, the error must be one
// that the package documents. The vectors are the seeds.

func FuzzHeader(f *testing.F) {
	for _, v := range readVectors(f) {
		if v.head["kind"] == "object" {
			f.Add(v.body[:min(len(v.body), headerSize)])
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := parseHeader(b)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrVersion) {
				t.Errorf("got %v", err)
			}
			return
		}
		if !bytes.Equal(h.append(nil), b[:headerSize]) {
			t.Error("a parsed header encodes to other bytes")
		}
	})
}

// records returns the plain records of the good vectors and of the forged ones.
func records(f *testing.F) [][]byte {
	var all [][]byte
	for _, v := range readVectors(f) {
		if v.head["kind"] != "object" || len(v.body) < headerSize {
			continue
		}
		h, err := parseHeader(v.body)
		if err != nil || h.flags&flagFooter == 0 {
			continue
		}
		key, err := openObjectKey(v.keys(f), h, "")
		if err != nil {
			continue
		}
		size, _, err := parseTail(v.body, maxFooterParts)
		if err != nil || size > len(v.body) {
			continue
		}
		b := v.body[len(v.body)-size:]
		data := b[size-tailSize:]
		if h.flags&flagMultipart == 0 {
			data = append(h.partSalt[:], data...)
		}
		if plain, err := openOnce(key.footerCipher([32]byte(b[:32])), nil, b[32:size-tailSize], data); err == nil {
			all = append(all, plain)
		}
	}
	if len(all) < 10 {
		f.Fatalf("only %d records in the vectors", len(all))
	}
	return all
}

func FuzzRecord(f *testing.F) {
	for _, r := range records(f) {
		f.Add(r)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, n, err := decodeRecord(b)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("got %v", err)
			}
			return
		}
		again, err := r.encode()
		if err != nil || !hasUnknownKey(b, new(wireRecord)) && !bytes.Equal(append(again, make([]byte, len(b)-n)...), b) {
			t.Errorf("a parsed record encodes to other bytes: %v", err)
		}
	})
}

// hasUnknownKey reports whether the map at the start of b has a key that wire lacks.
func hasUnknownKey(b []byte, wire any) bool {
	_, err := decMode.UnmarshalFirst(b, wire)
	return errors.As(err, new(*cbor.UnknownFieldError))
}

// An envelope of a later version may have more keys.
func TestEnvelopeSkipsUnknownKeys(t *testing.T) {
	fields := map[int]any{1: [16]byte{1}, 2: 7, 5: map[string]string{"a": "b"}, 7: "later", 99: []int{1}}
	w, err := decodeEnvelope(must(encMode.Marshal(fields)))
	if err != nil || w.Generation != 7 || w.Headers["a"] != "b" {
		t.Errorf("got %+v, %v", w, err)
	}
}

func FuzzTail(f *testing.F) {
	for _, v := range readVectors(f) {
		if v.head["kind"] == "object" {
			f.Add(v.body[max(0, len(v.body)-tailSize):])
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		size, parts, err := parseTail(b, maxFooterParts)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("got %v", err)
			}
			return
		}
		if !bytes.Equal(makeTail(size, parts), b[len(b)-tailSize:]) || size > maxFooterParts {
			t.Error("a parsed tail encodes to other bytes")
		}
	})
}

func FuzzEnvelope(f *testing.F) {
	for _, v := range readVectors(f) {
		if v.head["kind"] != "envelope" || v.head["expect"] != "success" {
			continue
		}
		w, err := v.keys(f).openEnvelope(v.keys(f).nameTag(string(v.field(f, "bucket")), string(v.field(f, "name"))), string(v.body))
		if err != nil {
			f.Fatal(err)
		}
		plain, err := encMode.Marshal(w)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(plain)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		w, err := decodeEnvelope(b)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("got %v", err)
			}
			return
		}
		if again, err := encMode.Marshal(w); err != nil || !hasUnknownKey(b, &w) && !bytes.Equal(again, b) {
			t.Errorf("a parsed envelope encodes to other bytes: %v", err)
		}
	})
}

// FuzzOpen checks that both implementations agree, and that errors are known ones.
func FuzzOpen(f *testing.F) {
	var k *Keys
	for _, v := range readVectors(f) {
		if v.head["kind"] == "object" && len(v.body) < ChunkSize {
			k = v.keys(f)
			f.Add(v.body)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, _, err := readAll(t, k, "", b); err != nil && !isSealError(err) {
			t.Errorf("got %v", err)
		}
	})
}

// FuzzOpenBucket checks that each name has only one sealed form that opens.
func FuzzOpenBucket(f *testing.F) {
	k := testKeys(f)
	s := must(k.SealBucket("photos"))
	last := len(s) - 1
	spareBits := s[:last] + string(s[last]+1)
	otherIV := must(k.SealBucket("other"))[:8] + s[8:]
	raw := must(base32hex.DecodeString(s))
	otherName := base32hex.EncodeToString(set(16, 1)(raw)) // the padding stays valid, so only the MAC reveals this
	for _, sealed := range []string{s, "", "hello", strings.ToUpper(s), s + "\n", s[:last], spareBits, otherIV, otherName} {
		f.Add(sealed)
	}
	f.Fuzz(func(t *testing.T, sealed string) {
		bucket, err := k.OpenBucket(sealed)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("got %v", err)
			}
			return
		}
		if again, err := k.SealBucket(bucket); err != nil || again != sealed {
			t.Errorf("%q opens to %q, which seals to %q, %v", sealed, bucket, again, err)
		}
	})
}

// FuzzHashName checks that every key of S3 can be recovered from its hashed name and its envelope.
func FuzzHashName(f *testing.F) {
	k := testKeys(f)
	for _, key := range oddNames {
		f.Add("bucket", key)
	}
	f.Fuzz(func(t *testing.T, bucket, key string) {
		if len(bucket) <= maxBucket && len(key) <= MaxName {
			checkName(t, k, bucket, key)
		}
	})
}

var oddNames = []string{
	"a", "a//b", "/", "//", "a/", "/a", "./x", "a/../b", "..", ".", "\x00", "\xff/\xfe", "a b+c%20", "ä/ö", "~x", "x\ny",
	strings.Repeat("x", 127), strings.Repeat("x", 128), strings.Repeat("x", 300), strings.Repeat("x", 1024),
	strings.Repeat("a/", 512), strings.Repeat("/", 1024), strings.Repeat("y", 300) + "/z", strings.Repeat("1234567/", 15),
	strings.Repeat("\x80", 127), "x\x80", "x\x00", "\x80\x00\x00",
}

// checkName recovers a bucket and a key from their hashed name.
func checkName(t *testing.T, k *Keys, bucket, key string) {
	t.Helper()
	gotBucket, got, err := k.OpenHashedName(k.HashName(bucket, key), must(k.SealEnvelope(bucket, key, Envelope{})))
	if err != nil || gotBucket != bucket || got != key {
		t.Errorf("%q: opening the hashed name returned %q, %q, %v", key, gotBucket, got, err)
	}
}

// The hash over ten thousand objects, names and envelopes must never change.
func TestAccumulated(t *testing.T) {
	in, out := sha3.NewSHAKE128(), sha3.NewSHAKE128()
	in.Write([]byte("coffer seal v1"))
	take := func(n int) []byte {
		b := make([]byte, n)
		in.Read(b)
		return b
	}
	key, err := KeyFromBytes(take(32))
	if err != nil {
		t.Fatal(err)
	}
	k := key.Keys(ID(take(16)))
	for i := range 10000 {
		r := take(8)
		o := Options{Suite: Suite(1 + r[0]&1), Footer: r[0]&2 != 0}
		if r[0]&4 != 0 {
			o.Name = string(take(1 + int(r[1])))
		}
		size := int(r[2])
		if i%500 == 0 {
			size += ChunkSize * int(r[3]&3)
		}
		obj, err := newObjectKey(k, o, in)
		if err != nil {
			t.Fatal(err)
		}
		w, err := obj.NewWriter(out)
		if err != nil {
			t.Fatal(err)
		}
		w.SetRecord(Record{ETag: hex.EncodeToString(r[4:]), Meta: map[string]string{string(r[5:]): string(r[6:])}})
		if _, err := w.Write(take(size)); err != nil {
			t.Fatal(err)
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		name := k.HashName("bucket", string(take(1+int(r[5]))))
		e := Envelope{Object: obj.ID(), Generation: uint64(i)}
		env, err := k.sealEnvelope(k.nameTag("bucket", string(r)), e.wire("bucket", string(r)), o.Suite, in)
		if err != nil {
			t.Fatal(err)
		}
		out.Write([]byte(name + "\n" + env + "\n"))
	}
	sum := make([]byte, 32)
	out.Read(sum)
	const want = "b3bf473a0e8385256e2883cf5f93239ee1054de8dd19d8772aa82f00a774ae5e"
	if got := hex.EncodeToString(sum); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
