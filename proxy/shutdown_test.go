package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sync/errgroup"

	"coffer/internal/serve"
)

// TestShutdownDeadline: a gateway that stops completes transfers that end in time. The others leave nothing
// behind.
func TestShutdownDeadline(t *testing.T) {
	w := newBucket(t)
	w.must(testRequest{method: "PUT", path: "/bucket/kept", body: []byte("old")}, 200)
	id := w.startUpload("/bucket/parts")
	w.endpoint.stop()
	p, err := New(w.endpoint.config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	life, end := context.WithCancel(context.Background())

	// A client can write megabytes into a connection that nobody has accepted yet, so only the handler can tell that a
	// transfer is under way.
	arrived := make(chan struct{})
	handler := http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		p.ServeHTTP(rw, r)
	})
	var servers errgroup.Group
	start := func(drain time.Duration) (url string) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		servers.Go(func() error { return serve.Server{Handler: handler, Drain: drain}.Run(ctx, l) })
		return "http://" + l.Addr().String()
	}
	patient, impatient := start(time.Minute), start(time.Second) // on a busy machine, the whole transfer may take seconds
	ended := make(chan error, 1)
	go func() { ended <- p.Run(life) }()

	const half = 3 << 20
	type transfer struct {
		path, query string
		whole       bool
		status      int
	}
	transfers := []*transfer{{path: "/bucket/in-time", whole: true}, {path: "/bucket/kept"}, {path: "/bucket/new"}, {path: "/bucket/parts", query: "partNumber=1&uploadId=" + id}}
	halfway := make(chan struct{}, len(transfers))
	stopped, gone := make(chan struct{}), make(chan struct{})
	var clients sync.WaitGroup
	for _, tr := range transfers {
		w.endpoint.url = impatient
		if tr.whole {
			w.endpoint.url = patient
		}
		r := w.request(testRequest{method: "PUT", path: tr.path, query: tr.query, payload: "UNSIGNED-PAYLOAD"})
		w.sign(r)
		r.ContentLength = 2 * half
		rest := io.Reader(bytes.NewReader(make([]byte, half)))
		if !tr.whole {
			rest = readerFunc(func([]byte) (int, error) { <-gone; return 0, io.EOF })
		}
		sent := readerFunc(func([]byte) (int, error) { halfway <- struct{}{}; <-stopped; return 0, io.EOF })
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(make([]byte, half)), sent, rest))
		clients.Go(func() {
			if res, err := (&http.Transport{}).RoundTrip(r); err == nil {
				tr.status = res.StatusCode
				res.Body.Close()
			}
		})
	}
	for range transfers {
		<-arrived
	}
	for range transfers {
		<-halfway
	}
	stop()
	began := time.Now()
	close(stopped)
	err = servers.Wait()
	end()
	if err = errors.Join(err, <-ended); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("it took %v to stop", took)
	}
	close(gone)
	clients.Wait()
	w.endpoint.start()
	for _, tr := range transfers {
		if tr.whole != (tr.status == 200) {
			t.Errorf("%s: status %d", tr.path, tr.status)
		}
	}
	var got []string
	for info := range w.endpoint.client().ListObjects(t.Context(), "bucket", minio.ListObjectsOptions{Recursive: true}) {
		got = append(got, fmt.Sprint(info.Key, " ", info.Size))
	}
	if want := fmt.Sprint([]string{fmt.Sprint("in-time ", 2*half), "kept 3"}); fmt.Sprint(got) != want {
		t.Errorf("left are %v, want %v", got, want)
	}
	if a := w.get("/bucket/kept"); string(a.body) != "old" {
		t.Errorf("got %d bytes", len(a.body))
	}
}
