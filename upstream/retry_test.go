package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// Requests to a backend that always fails end soon, with an error.
func TestDo(t *testing.T) {
	unavailable := fmt.Errorf("test: %w", ErrUnavailable)
	never := func(error) bool { return false }
	for _, tt := range []struct {
		name  string
		errs  []error // results of the attempts; the last one repeats
		again func(error) bool
		want  error
		tries int
	}{
		{"succeeds", []error{nil}, RetryAlways, nil, 1},
		{"recovers", []error{unavailable, unavailable, nil}, RetryAlways, nil, 3},
		{"always unavailable", []error{unavailable}, RetryAlways, unavailable, 6},
		{"may not repeat", []error{unavailable}, never, unavailable, 1},
		{"refuses", []error{ErrFull}, RetryAlways, ErrFull, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, tries := time.Now(), 0
			err := (&RetryPolicy{Retries: DefaultRetries}).Do(t.Context(), tt.again, func() error {
				tries++
				return tt.errs[min(tries, len(tt.errs))-1]
			})
			if !errors.Is(err, tt.want) || tries != tt.tries || time.Since(began) > 30*time.Second {
				t.Errorf("%s: %v after %d tries and %v, want %v after %d", tt.name, err, tries, time.Since(began), tt.want, tt.tries)
			}
		})
	}
}

// A long task waits for a backend that has answered in any part of the task. It waits only once, and not for another
// backend.
func TestLongTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		task, known, other := LongTask(t.Context()), &RetryPolicy{Retries: DefaultRetries}, &RetryPolicy{Retries: DefaultRetries}
		_ = known.Do(LongTask(task), RetryAlways, func() error { return ErrNotExist })
		for i, tt := range []struct {
			p          *RetryPolicy
			away, wait time.Duration
		}{{other, time.Minute, 0}, {known, 4 * time.Minute, 4 * time.Minute}, {known, time.Hour, maxOutage}, {known, time.Minute, 0}} {
			began := time.Now()
			err := tt.p.Do(LongTask(task), RetryAlways, func() error {
				if time.Since(began) < tt.away {
					return ErrUnavailable
				}
				return nil
			})
			if took := time.Since(began); (err == nil) != (tt.wait == tt.away) || took < tt.wait || took > tt.wait+20*time.Second {
				t.Errorf("%d: %v after %v", i, err, took)
			}
		}
	})
}

func TestDoCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	err := (&RetryPolicy{Retries: DefaultRetries}).Do(ctx, RetryAlways, func() error {
		cancel()
		return ErrUnavailable
	})
	if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

// Callers take io.ErrUnexpectedEOF for a truncated object, unless the backend is unavailable. A repair would remove it.
func TestGetRefusedIsNotTruncated(t *testing.T) {
	for _, tt := range []struct{ read, reopen error }{
		{io.EOF, nil}, {context.Canceled, nil}, {ErrUnavailable, ErrDenied},
	} {
		var refusal error
		r, _, _ := (&RetryPolicy{Retries: 1}).Get(t.Context(), 0, -1, func(_, _ int64) (io.ReadCloser, Info, error) {
			defer func() { refusal = tt.reopen }()
			return io.NopCloser(iotest.ErrReader(tt.read)), Info{Size: 1}, refusal
		})
		if _, err := io.ReadAll(r); err == nil || errors.Is(err, io.ErrUnexpectedEOF) != (tt.read == io.EOF) {
			t.Errorf("%v: got %v", tt, err)
		}
	}
}

// A resumed download must not join the start of one object to the end of another.
func TestGetResumesOnlySameObject(t *testing.T) {
	first := Info{Size: 4, ETag: "first"}
	for i, second := range []Info{first, {Size: 4, ETag: "second"}, {Size: 5, ETag: "first"}} {
		synctest.Test(t, func(t *testing.T) {
			r, _, _ := (&RetryPolicy{Retries: 1}).Get(t.Context(), 0, -1, func(off, _ int64) (io.ReadCloser, Info, error) {
				if off > 0 {
					return io.NopCloser(strings.NewReader("abcd"[off:])), second, nil
				}
				return io.NopCloser(io.MultiReader(strings.NewReader("ab"), iotest.ErrReader(ErrUnavailable))), first, nil
			})
			got, err := io.ReadAll(r)
			if same := i == 0; (string(got) == "abcd") != same || (err == nil) != same {
				t.Errorf("continued with %+v: got %q, %v", second, got, err)
			}
		})
	}
}
