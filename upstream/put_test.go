package upstream_test

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"coffer/test/backendtest"
	"coffer/test/testbackend"
	"coffer/upstream"
)

// After a lost response, a conditional write succeeds only if the stored object is its own.
func TestPutRecognizesOwnObject(t *testing.T) {
	lost := []error{upstream.ErrUnavailable, upstream.ErrExists}
	for _, tt := range []struct {
		stored   string  // "" if there is no object
		attempts []error // their results
		want     error
	}{
		{"mine", lost, nil},
		{"ours", lost, upstream.ErrExists},
		{"mine, and more", lost, upstream.ErrExists},
		{"", lost, upstream.ErrExists},
		{"mine", []error{upstream.ErrExists}, upstream.ErrExists},
		{"mine", []error{upstream.ErrUnavailable, upstream.ErrFull}, upstream.ErrFull},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, body, tries := testbackend.New(), strings.NewReader("mine"), 0
			if tt.stored != "" {
				b.Objects["name"] = []byte(tt.stored)
			}
			_, err := (&upstream.RetryPolicy{Retries: 1}).Put(t.Context(), b, "name", body, func() (upstream.Info, error) {
				if sent, _ := io.ReadAll(body); string(sent) != "mine" {
					t.Errorf("attempt %d sends %q", tries, sent)
				}
				tries++
				return upstream.Info{}, tt.attempts[tries-1]
			})
			if !errors.Is(err, tt.want) {
				t.Errorf("%+v: got %v", tt, err)
			}
		})
	}
}

// The receiver of a body with the wrong size must not get all the bytes that it expects.
func TestExactBody(t *testing.T) {
	for body, exact := range map[string]bool{"abc": false, "abcd": true, "abcde": false} {
		got, err := io.ReadAll(upstream.ExactBody(strings.NewReader(body), 4))
		if (err == nil) != exact || (len(got) == 4) != exact {
			t.Errorf("%q: got %q, %v", body, got, err)
		}
	}
}

func TestCopyBodyChecksSize(t *testing.T) {
	for size, exact := range map[int64]bool{-1: true, 3: false, 4: true, 5: false} {
		_, err := upstream.CopyBody(t.Context(), io.Discard, bytes.NewReader([]byte("abcd")), size)
		if (err == nil) != exact {
			t.Errorf("4 bytes, declared as %d: %v", size, err)
		}
	}

	// This is how net/http reports that a body of unknown size was cut off.
	cut := io.MultiReader(strings.NewReader("ab"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, err := upstream.CopyBody(t.Context(), io.Discard, cut, -1); err == nil {
		t.Error("a truncated body counts as complete")
	}
}

// A condition holds only if the backend says so. A damaged object exists, and a failed request proves nothing.
func TestCheckConditions(t *testing.T) {
	ifAbsent, ifMatch := upstream.PutOptions{IfAbsent: true}, upstream.PutOptions{IfMatch: "stored"}
	for _, tt := range []struct {
		o          upstream.PutOptions
		head, want error
	}{
		{ifAbsent, upstream.ErrNotExist, nil},
		{ifAbsent, nil, upstream.ErrExists},
		{ifAbsent, upstream.ErrDamaged, upstream.ErrExists},
		{ifAbsent, upstream.ErrUnavailable, upstream.ErrUnavailable},
		{ifMatch, nil, nil},
		{ifMatch, upstream.ErrNotExist, upstream.ErrExists},
		{ifMatch, upstream.ErrUnavailable, upstream.ErrUnavailable},
		{upstream.PutOptions{IfMatch: "other"}, nil, upstream.ErrExists},
	} {
		head := func() (upstream.Info, error) { return upstream.Info{ETag: "stored"}, tt.head }
		if err := tt.o.CheckConditions(head); !errors.Is(err, tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

// A nested backend cannot see or change the objects around it.
func TestSub(t *testing.T) {
	outer := testbackend.New()
	outer.Objects["a"] = []byte("outer")
	inner := upstream.Sub(outer, "dir/")
	for _, name := range []string{"a", "b", "c"} {
		backendtest.Put(t, inner, name, []byte("inner"), upstream.PutOptions{})
	}
	if got, _ := backendtest.Get(t, inner, "a", 0, -1); string(got) != "inner" {
		t.Errorf("read %q", got)
	}
	if err := inner.Delete(t.Context(), "a"); err != nil || string(outer.Objects["a"]) != "outer" {
		t.Errorf("the outer object is %q, %v", outer.Objects["a"], err)
	}
	if _, err := inner.Head(t.Context(), "a"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("the deleted object: %v", err)
	}
	for after, want := range map[string][]string{"": {"b", "c"}, "b": {"c"}} {
		if got := backendtest.List(t, inner, "", after); !slices.Equal(got, want) {
			t.Errorf("after %q, the listing is %q", after, got)
		}
	}
}
