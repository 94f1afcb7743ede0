package upstream_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"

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
