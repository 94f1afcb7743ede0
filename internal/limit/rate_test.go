package limit

import (
	"bytes"
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// move sends and then receives size bytes in each of several goroutines.
func move(t *testing.T, l *Limits, requests, size int) (up, down time.Duration) {
	began := time.Now()
	all := func(limited func(context.Context, io.Reader) io.Reader) time.Duration {
		var group sync.WaitGroup
		for range requests {
			group.Go(func() {
				if n, err := io.Copy(io.Discard, limited(t.Context(), bytes.NewReader(make([]byte, size)))); n != int64(size) {
					t.Errorf("%d bytes, %v", n, err)
				}
			})
		}
		group.Wait()
		return time.Since(began)
	}
	return all(l.Upload), all(l.Download)
}

// TestLimits checks that all requests share one rate in each direction, and that a new rate applies at once.
func TestLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLimits()
		if up, down := move(t, l, 4, 1<<20); up != 0 || down != 0 {
			t.Errorf("without a limit: %v, %v", up, down)
		}
		l.Set([]Window{{To: 24 * time.Hour, Upload: 100 << 10, Download: 400 << 10}})
		up, down := move(t, l, 4, 1<<20) // 40 s up, 10 s down
		if up < 38*time.Second || up > 41*time.Second || down-up > 11*time.Second || down < 40*time.Second {
			t.Errorf("uploading 4 MiB took %v, and everything %v", up, down)
		}
		go func() {
			time.Sleep(10 * time.Second)
			l.Set(nil)
		}()
		if up, _ := move(t, l, 4, 1<<20); up < 9*time.Second || up > 12*time.Second {
			t.Errorf("the limit ended after 10 s, but the upload took %v", up)
		}
		// The clock of synctest starts at midnight, when this window does not apply.
		zone := time.Local
		time.Local = time.UTC
		defer func() { time.Local = zone }()
		h, m, _ := time.Now().Clock()
		now := time.Duration(h)*time.Hour + time.Duration(m)*time.Minute
		l.Set([]Window{{From: now + 10*time.Minute, To: now + 20*time.Minute, Upload: 1 << 10}})
		if up, _ := move(t, l, 1, 1<<20); up > time.Second {
			t.Errorf("limited outside of its hours: %v", up)
		}
		time.Sleep(11 * time.Minute)
		if up, _ := move(t, l, 1, 100<<10); up < 80*time.Second {
			t.Errorf("not limited within its hours: %v", up)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := io.ReadAll(l.Upload(ctx, bytes.NewReader(make([]byte, 1<<20)))); err == nil {
			t.Error("a read succeeded after its context had ended")
		}
	})
}
