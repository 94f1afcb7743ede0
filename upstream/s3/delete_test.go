package s3_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// fill puts n objects into b.
func fill(t *testing.T, b upstream.Backend, dir string, n int) (names []string) {
	t.Helper()
	for i := range n {
		names = append(names, fmt.Sprintf("%s/%d", dir, i))
		backendtest.Put(t, b, names[i], []byte("x"), upstream.PutOptions{})
	}
	return names
}

// If the server is offline, DeleteAll gives up. It does not send a request for each object.
func TestDeleteManyOffline(t *testing.T) {
	need.Slow(t)
	b, w := openFaulty(t, 1)
	names := slices.Repeat([]string{"object"}, 1000)
	w.reset(func(int, *http.Request) (*http.Response, error) { return nil, errBroken }, nil)
	if err := upstream.DeleteAll(t.Context(), b, names); !errors.Is(err, upstream.ErrUnavailable) || w.count() > 100 {
		t.Errorf("%v after %d requests", err, w.count())
	}
}

// A locked object is only hidden. Any other object is deleted, which frees its space.
func TestDeleteManyLocked(t *testing.T) {
	need.Slow(t)
	b, attacker, c := lockedBucket(t, testminio.Start(t), "governance")
	open := c
	open.Lock = s3.Lock{}
	free, err := s3.Open(t.Context(), open)
	if err != nil {
		t.Fatal(err)
	}
	names := append(fill(t, b, "repo/locked", 5), fill(t, free, "repo/free", 5)...)
	names = append(names, fill(t, b, "s3/other", 5)...)
	if err := upstream.DeleteAll(t.Context(), b, names); err != nil {
		t.Fatal(err)
	}
	if left := backendtest.List(t, b, "", ""); len(left) != 0 {
		t.Errorf("left are %q", left)
	}
	if objects, _ := countHidden(t, attacker, c); objects != 5 {
		t.Errorf("%d objects are hidden", objects)
	}
}

// DeleteEach needs one request. If the service refuses that, it deletes the objects one by one.
func TestDeleteEach(t *testing.T) {
	b, w := openFaulty(t, 1)
	names := append(fill(t, b, "bulk", 5), "absent")
	w.reset(nil, nil)
	if err := errors.Join(upstream.DeleteEach(t.Context(), b, names)...); err != nil || w.count() != 1 {
		t.Errorf("%v after %d requests", err, w.count())
	}

	names = fill(t, b, "single", 5)
	w.reset(func(_ int, r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPost {
			return nil, errBroken
		}
		return nil, nil
	}, nil)
	if err := errors.Join(upstream.DeleteEach(t.Context(), b, names)...); err != nil {
		t.Error(err)
	}
	if left := backendtest.List(t, b, "", ""); len(left) != 0 {
		t.Errorf("left are %q", left)
	}
}
