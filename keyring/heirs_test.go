package keyring

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"coffer/seal"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
)

func numbersOf(s HeirSheet) (all []string) {
	for n := range SheetNumbers {
		all = append(all, s.Number(n+1))
	}
	return all
}

// The example of FORMAT.md. It was computed independently, with Python.
func TestKitVector(t *testing.T) {
	key, err := seal.KeyFromBytes(bytes.Repeat([]byte{1}, 32))
	k := NewKitWithID(key, bytes.Repeat([]byte{2}, 16))
	if got := strings.Join(numbersOf(k.Sheet(key, 2)), ", "); err != nil || got != "619 555, 316 097, 538 801, 582 924, 029 151, 819 331, 434 038, 555 134, 370 990" {
		t.Errorf("sheet 2: %s, %v", got, err)
	}
	if got := fmt.Sprintf("%x", k.Keys[1]); got != "714f816988ea113014eb22f310731f52c4bfb7d430884f5198e0319d7caa8281386cdc1de1ac94ede8f24efaea7d14d2" {
		t.Errorf("key for the sheets 1 and 3: %s", got)
	}
}

// Any two sheets open the key. One sheet does not, also not with an old or forged second one.
func TestOneSheetOpensNothing(t *testing.T) {
	key := seal.NewKey()
	k, old := NewKit(key), NewKit(key)
	kits := Kits{{Kit: NewKit(seal.NewKey())}, {Kit: &Kit{}}, {Kit: k}} // of a partner, damaged, and the right one
	for a := 1; a <= HeirCount; a++ {
		for b := 1; b <= HeirCount; b++ {
			x, y := k.Sheet(key, a), k.Sheet(key, b)
			got, err := kits.Open(x, y)
			if kits.Check(x) != nil || a == b && !errors.Is(err, ErrSameSheet) || a != b && (err != nil || !got.Equal(key)) {
				t.Errorf("sheets %d and %d: %v", a, b, err)
			}
			renamed := x
			renamed[0] = k.firstNumber(b%HeirCount+1, x.secret())
			for _, pair := range [][2]HeirSheet{{x, old.Sheet(key, b)}, {old.Sheet(key, a), old.Sheet(key, b)}, {x, renamed}, {x, {y[0]}}} {
				if _, err := kits.Open(pair[0], pair[1]); err == nil {
					t.Errorf("%v open the key", pair)
				}
			}
		}
	}
}

// Each wrong digit, any two swapped digits, and a number of another place are found in their number.
func TestSheetTypos(t *testing.T) {
	step := need.Rounds(t, 19999, 1999)
	for v := 1 << 14; v < 1<<16; v += step {
		for n := 1; n <= SheetNumbers; n++ {
			var s HeirSheet
			right := fmt.Sprintf("%06d", v*13+n)
			if err := s.Set(n, right[:3]+" "+right[3:]); err != nil || int(s[n-1]) != v || s.Set(n%SheetNumbers+1, right) == nil {
				t.Fatalf("number %d, %s: %v", n, right, err)
			}
			for i := range 60 {
				wrong, swapped := []byte(right), []byte(right)
				wrong[i%6] = '0' + byte(i/6)
				swapped[i%6], swapped[i/10] = right[i/10], right[i%6]
				for _, typed := range []string{string(wrong), string(swapped), right[1:], right + "0"} {
					if typed != right && s.Set(n, typed) == nil {
						t.Fatalf("number %d: %s passes for %s", n, typed, right)
					}
				}
			}
		}
	}
}

// A damaged profile locks nobody out, a forged one lets nobody in, and a removal reaches both copies.
func TestKitOnDisk(t *testing.T) {
	b, err := folder.Create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	key, target := seal.NewKey(), seal.NewID()
	keys, k := key.Repository(target), NewKit(key)
	p, err := SyncProfile(t.Context(), b, keys, NewProfile(keys, "vm", time.Now(), Method{Kind: MethodHeirs, Since: time.Now().UTC(), Kit: k}))
	forged := p.With(Method{Kind: MethodHeirs, Kit: NewKit(seal.NewKey())})
	for _, content := range [][]byte{[]byte("?"), encode(forged)} {
		err = errors.Join(err, put(t.Context(), Repository(b, keys.RepositoryID()), profileNames[0], content, upstream.PutOptions{}))
		public, _ := ReadPublic(t.Context(), b)
		if got, e := public.Kits.Open(k.Sheet(key, 1), k.Sheet(key, 2)); err != nil || e != nil || !got.Equal(key) {
			t.Errorf("with %s: %v, %v", content, err, e)
		}
	}

	// Only the second copy still has a kit.
	must(t, put(t.Context(), Repository(b, keys.RepositoryID()), profileNames[0], []byte("?"), upstream.PutOptions{}))
	must(t, removeKit(t.Context(), b, keys))
	if public, err := ReadPublic(t.Context(), b); err != nil || len(public.Kits) > 0 {
		t.Errorf("a kit remains: %v", err)
	}
}
