package machine

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"coffer/test/faulty"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/open"
)

// eventualDrive denies that objects exist until the test declares them old.
type eventualDrive struct {
	upstream.Backend
	old map[string]bool
}

func (d *eventualDrive) EventuallyConsistent() bool { return true }

func (d *eventualDrive) Head(ctx context.Context, name string) (upstream.Info, error) {
	if !d.old[name] {
		return upstream.Info{}, upstream.ErrNotExist
	}
	return d.Backend.Head(ctx, name)
}

func (d *eventualDrive) Get(ctx context.Context, name string, off, n int64) (io.ReadCloser, upstream.Info, error) {
	if !d.old[name] {
		return nil, upstream.Info{}, upstream.ErrNotExist
	}
	return d.Backend.Get(ctx, name, off, n)
}

func (d *eventualDrive) List(ctx context.Context, prefix, after string, fn func(upstream.Info) error) error {
	return d.Backend.List(ctx, prefix, after, func(info upstream.Info) error {
		if !d.old[info.Name] {
			return nil
		}
		info.ModTime = info.ModTime.Add(-2 * time.Hour)
		return fn(info)
	})
}

// The test of the gateway works on a drive that hides new objects. The next test deletes the object of the last one.
func TestProbeOnEventuallyConsistentDrive(t *testing.T) {
	target := newTestTarget(t)
	drive := &eventualDrive{Backend: target.Backend(), old: make(map[string]bool)}
	backend := open.Staged(drive, t.TempDir())
	defer backend.Close()

	for range 2 {
		testfiles.Must(t, probeObjects(t.Context(), target, backend))

		var left []string
		testfiles.Must(t, drive.Backend.List(t.Context(), probePrefix, "", func(info upstream.Info) error {
			left = append(left, info.Name)
			drive.old[info.Name] = true
			return nil
		}))
		if len(left) != 1 {
			t.Fatalf("the drive has the test objects %v", left)
		}
	}
}

// garblingDrive returns the wrong content for every object.
type garblingDrive struct{ upstream.Backend }

func (d garblingDrive) Get(ctx context.Context, name string, _, _ int64) (io.ReadCloser, upstream.Info, error) {
	info, err := d.Head(ctx, name)
	return io.NopCloser(strings.NewReader(strings.Repeat("?", int(info.Size)))), info, err
}

// A target passes its tests only if it stores, returns and deletes an object.
func TestProbesNoticeFaults(t *testing.T) {
	target := newTestTarget(t)
	wantPass := func(what string, b upstream.Backend, want bool) {
		t.Helper()
		_, err := Probe(t.Context(), b)
		objectsErr := probeObjects(t.Context(), target, open.Staged(b, t.TempDir()))
		if (err == nil) != want || (objectsErr == nil) != want || errors.Is(err, ErrCannotDelete) {
			t.Errorf("%s: got %v, and for the gateway %v", what, err, objectsErr)
		}
	}
	wantPass("a working target", target.Backend(), true)
	wantPass("wrong content", garblingDrive{target.Backend()}, false)
	for _, op := range []string{faulty.Put, faulty.Get, faulty.Delete} {
		b := faulty.New(open.Staged(target.Backend(), t.TempDir()))
		b.Add(faulty.Fault{Op: op, Err: errors.New("broken"), After: true})
		wantPass("a failing "+op, b, false)
	}
}
