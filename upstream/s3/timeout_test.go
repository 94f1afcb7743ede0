package s3_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"coffer/internal/limit"
	"coffer/test/backendtest"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/s3"
)

const idleTimeout = time.Second

// pipeListener connects in memory, because the clock of synctest stands still while a goroutine waits on a socket.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe"} }

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	l.conns <- server
	return client, nil
}

// openOnPipes opens a bucket whose further requests go to handler. limits may be nil.
func openOnPipes(t *testing.T, limits *limit.Limits, handler http.HandlerFunc) *s3.Backend {
	listener := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"etag"`)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		if r.URL.Query().Get("max-keys") == "1" {
			_, _ = io.WriteString(w, "<ListBucketResult></ListBucketResult>")
			return
		}
		handler(w, r)
	})}
	go server.Serve(listener)
	t.Cleanup(func() {
		server.Close()
		time.Sleep(time.Minute) // lets the server's sleeping goroutines end
	})

	b, err := s3.Open(t.Context(), s3.Config{
		Endpoint: "http://127.0.0.1:1", Bucket: "bucket", Region: "us-east-1",
		AccessKey: "access", SecretKey: s3.NewSecret("secret"),
		Timeout: idleTimeout, Retries: -1, Limits: limits, Transport: &http.Transport{DialContext: listener.dial},
	})
	testfiles.Must(t, err)
	return b
}

func wantTimeout(t *testing.T, call func() error) {
	t.Helper()
	began := time.Now()
	err := call()
	took := time.Since(began).Truncate(time.Second) // minio-go backs off for up to 200 ms, even after its last attempt
	if !errors.Is(err, upstream.ErrUnavailable) || took != idleTimeout {
		t.Errorf("got %v after %v, want ErrUnavailable after %v", err, took, idleTimeout)
	}
}

// A connection without progress ends with an error, in every phase.
func TestIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := openOnPipes(t, nil, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				w.Header().Set("Content-Length", "1000")
				_, _ = w.Write([]byte("begin"))
				w.(http.Flusher).Flush()
			}
			<-t.Context().Done()
		})

		wantTimeout(t, func() error {
			_, err := b.Head(t.Context(), "object")
			return err
		})
		wantTimeout(t, func() error {
			_, err := b.Put(t.Context(), "object", bytes.NewReader(backendtest.Bytes(1<<20)), 1<<20, upstream.PutOptions{})
			return err
		})
		wantTimeout(t, func() error {
			got, err := backendtest.GetError(t, b, "object", 0, -1)
			if string(got) != "begin" {
				t.Errorf("got %q", got)
			}
			return err
		})
	})
}

// A server that sends single bytes causes a timeout.
func TestTricklingResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := openOnPipes(t, nil, func(w http.ResponseWriter, _ *http.Request) {
			for range 100 {
				_, _ = w.Write([]byte{' '})
				w.(http.Flusher).Flush()
				time.Sleep(idleTimeout * 3 / 10)
			}
		})
		wantTimeout(t, func() error { return b.List(t.Context(), "", "", func(upstream.Info) error { return nil }) })
	})
}

// Neither a slow reader nor a bandwidth limit causes a timeout.
func TestSlowReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, limits := backendtest.Bytes(200_000), limit.NewLimits()
		b := openOnPipes(t, limits, func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPut {
				http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
			} else if _, err := io.Copy(io.Discard, r.Body); err != nil {
				t.Errorf("the upload was cut off: %v", err)
			}
		})

		source := bytes.NewReader(data)
		slow := readerFunc(func(p []byte) (int, error) {
			time.Sleep(2 * idleTimeout)
			return source.Read(p)
		})
		_, err := b.Put(t.Context(), "object", slow, source.Size(), upstream.PutOptions{})
		testfiles.Must(t, err)

		r, _, err := b.Get(t.Context(), "object", 0, -1)
		testfiles.Must(t, err)
		defer r.Close()
		time.Sleep(2 * idleTimeout)
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%d bytes, %v", len(got), err)
		}

		limits.Set([]limit.Window{{To: 24 * time.Hour, Upload: 12 << 10, Download: 12 << 10}})
		began := time.Now()
		backendtest.Put(t, b, "object", data, upstream.PutOptions{})
		got, _ := backendtest.Get(t, b, "object", 0, -1)
		if took := time.Since(began); took < 25*time.Second || !bytes.Equal(got, data) {
			t.Errorf("with a limit: %d bytes after %v", len(got), took)
		}
	})
}
