//go:build kubernetes && linux

package kubernetes

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/test/testuser"
)

// writers are clients that keep storing new objects.
type writers struct {
	t      *testing.T
	client *minio.Client
	pause  sync.RWMutex // each write holds the read lock

	mu      sync.Mutex
	keys    []string      // of the acknowledged writes
	last    time.Time     // of the last acknowledgement
	longest time.Duration // between two acknowledgements
}

func contentOf(key string) string { return strings.Repeat(key, 100) }

func startWriters(t *testing.T, client *minio.Client) *writers {
	ctx := t.Context()
	w := &writers{t: t, client: client}
	var group sync.WaitGroup
	t.Cleanup(group.Wait)

	for id := range 4 {
		group.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				w.put(ctx, fmt.Sprintf("%d/%d", id, n))
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	return w
}

// put tries to store an object. Its timeout is short, because a connection to a pod that is gone may just fall silent.
func (w *writers) put(ctx context.Context, key string) {
	w.pause.RLock()
	defer w.pause.RUnlock()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	content := contentOf(key)
	if _, err := w.client.PutObject(ctx, bucket, key, strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{}); err != nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.keys = append(w.keys, key)
	w.longest = max(w.longest, time.Since(w.last))
	w.last = time.Now()
}

func (w *writers) resetOutage() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.longest = 0
	w.last = time.Now()
}

// outage returns the longest time without an acknowledgement since resetOutage, and the number of all acknowledged writes.
func (w *writers) outage() (longest time.Duration, writes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.longest, len(w.keys)
}

// awaitWrites waits until 300 more writes have been acknowledged.
func (w *writers) awaitWrites() {
	w.t.Helper()
	_, before := w.outage()
	testuser.Eventually(w.t, "acknowledged writes", func() bool {
		_, now := w.outage()
		return now >= before+300
	})
}

// verify reads every object that has been acknowledged so far, while the writers pause.
func (w *writers) verify() {
	w.pause.Lock()
	defer w.pause.Unlock()

	for _, key := range w.keys {
		if got, err := w.get(key); err != nil || got != contentOf(key) {
			w.t.Fatalf("the acknowledged object %s has %d bytes: %v", key, len(got), err)
		}
	}
	w.t.Logf("all %d acknowledged writes are intact", len(w.keys))
}

func (w *writers) get(key string) (string, error) {
	body, err := w.client.GetObject(w.t.Context(), bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return "", err
	}
	defer body.Close()
	content, err := io.ReadAll(body)
	return string(content), err
}
