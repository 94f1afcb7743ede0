package proxy

import (
	"context"
	"io"
	"testing"
	"time"

	"coffer/upstream"
)

// gatedBackend tells of each write that begins, and delays it until the gate is closed.
type gatedBackend struct {
	upstream.ObjectBackend
	began, gate chan struct{}
}

func (g gatedBackend) Put(
	ctx context.Context, name string, body io.Reader, size int64, o upstream.PutOptions,
) (upstream.Info, error) {
	g.began <- struct{}{}
	<-g.gate
	return g.ObjectBackend.Put(ctx, name, body, size, o)
}

// A freeze waits for a running write. Meanwhile, clients can read, and new writes get an error that they retry.
func TestFreeze(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/old", body: []byte("old")}, 200)
	began := make(chan struct{}, 10)
	gate := make(chan struct{})
	done := make(chan testResponse, 1)
	w.endpoint.config.Backend = gatedBackend{w.endpoint.config.Backend, began, gate}
	w.endpoint.restart()
	go func() { done <- w.do(testRequest{method: "PUT", path: "/bucket/running", body: []byte("data")}) }()
	<-began

	frozen := make(chan error, 1)
	go func() { frozen <- w.endpoint.Freeze(t.Context()) }()
	for !w.endpoint.frozen.Load() {
		time.Sleep(time.Millisecond)
	}
	for _, method := range []string{"PUT", "DELETE"} {
		if a := w.do(testRequest{method: method, path: "/bucket/old"}); a.status != 503 || a.code() != "SlowDown" {
			t.Errorf("%s during the freeze: %d %s", method, a.status, a.code())
		}
	}
	if a := w.get("/bucket/old"); string(a.body) != "old" || len(frozen) > 0 {
		t.Errorf("during the running write, a read gets %q, and %d freezes have ended", a.body, len(frozen))
	}

	close(gate)
	if err := <-frozen; err != nil {
		t.Fatal(err)
	}
	w.get("/bucket/running")
	<-done
	w.endpoint.Thaw()
	w.must(testRequest{method: "DELETE", path: "/bucket/old"}, 204)
}

// A check only reports a lost object, which may still come back, unless it is asked to give up.
func TestCheckDeletesOnlyOnRequest(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("data")}, 200)
	if err := w.endpoint.config.Backend.Delete(t.Context(), w.endpoint.storedName("bucket", "key", "")); err != nil {
		t.Fatal(err)
	}
	for _, giveUp := range []bool{false, true} {
		if damage, err := w.endpoint.Check(t.Context(), nil, giveUp); err != nil || (len(damage.Lost) == 0) != giveUp {
			t.Errorf("giving up: %t: got %+v, %v", giveUp, damage, err)
		}
	}
}
