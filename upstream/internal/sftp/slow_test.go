package sftp_test

import (
	"bytes"
	"context"
	"io"
	"testing"
	"time"

	"coffer/internal/limit"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/internal/sftp"
)

// slowLink sends 1 Mbit/s. Like a socket, it accepts more than it can send at once.
type slowLink struct {
	io.ReadWriteCloser
	queue chan []byte
}

func (l slowLink) Write(p []byte) (int, error) {
	l.queue <- bytes.Clone(p)
	return len(p), nil
}

func (l slowLink) send(ctx context.Context) {
	limits := limit.NewLimits()
	limits.Set([]limit.Window{{To: 24 * time.Hour, Upload: 125_000}})
	for {
		select {
		case p := <-l.queue:
			_, _ = io.Copy(l.ReadWriteCloser, limits.Upload(ctx, bytes.NewReader(p))) // the test sees a missing answer
		case <-ctx.Done():
			return
		}
	}
}

// TestSlowLink: on a slow line, a small object is stored soon although large packs are being sent. So a new letter is
// safe soon, even during a first backup that takes weeks.
func TestSlowLink(t *testing.T) {
	need.Slow(t)
	server, dir := startServer(t), t.TempDir()
	createBackend(t, server, dir)
	ctx, stop := context.WithCancel(t.Context())
	b := sftp.New(sftp.Config{Address: "sftp://test", Path: dir, Connect: func() (io.ReadWriteCloser, error) {
		conn, err := sftp.SSH("", server.Address, nil)()
		if err != nil {
			return nil, err
		}
		line := slowLink{conn, make(chan []byte, 1000)}
		go line.send(t.Context())
		return line, nil
	}})
	pack := backendtest.Bytes(4 << 20)
	for _, name := range []string{"a", "b", "c"} {
		go b.Put(ctx, name, bytes.NewReader(pack), -1, upstream.PutOptions{})
	}
	time.Sleep(3 * time.Second)
	began := time.Now()
	backendtest.Put(t, b, "letter", backendtest.Bytes(10_000), upstream.PutOptions{})
	took := time.Since(began)
	t.Log(took)
	if took > 15*time.Second {
		t.Error("the object waited behind the packs")
	}
	stop()
	if err := b.Close(); err != nil {
		t.Error(err)
	}
}
