package e2e

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/internal/testuser"

	"github.com/minio/minio-go/v7"
)

// "make chaos-gateway" sets a larger number.
var operations = flag.Int("ops", 80, "how many operations the gateway acknowledges while it is killed")

// s3Worker writes to its own keys, and remembers the possible contents of each; "" means no object.
type s3Worker struct {
	id    int
	rng   *rand.Rand
	may   map[string][]string
	acked int
	count map[string]int // by operation
}

// body returns random content, which is different each time.
func (w *s3Worker) body(size int) string {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte(fmt.Appendf(nil, "%032d", w.rng.Uint64()))).Read(b)
	return string(b)
}

// step does one operation. If it was acknowledged, the key has the new content. Otherwise, it has the
// old or the new one.
func (w *s3Worker) step(ctx context.Context, c *minio.Core) error {
	key := fmt.Sprintf("w%d/k%d", w.id, w.rng.IntN(8))
	before := w.may[key]
	if before == nil {
		before = []string{""}
	}
	var kind, after string
	var do func() error
	switch n := w.rng.IntN(20); {
	case n < 4:
		kind, do = "delete", func() error { return c.RemoveObject(ctx, "chaos", key, minio.RemoveObjectOptions{}) }
	case n < 7:
		kind, after = "multipart", w.body(5<<20+w.rng.IntN(200_000))
		do = func() error { return w.multipart(ctx, c, key, after) }
	default:
		size := 1 + w.rng.IntN(3000)
		if kind = "put"; n == 19 { // streamed
			kind, size = "stream", 1<<20+w.rng.IntN(500_000)
		}
		after = w.body(size)
		do = func() error {
			_, err := c.PutObject(ctx, "chaos", key, strings.NewReader(after), int64(len(after)), "", "", minio.PutObjectOptions{})
			return err
		}
	}
	w.may[key] = append(slices.Clone(before), after)
	err := do()
	if err == nil {
		w.may[key] = []string{after}
		w.acked++
		w.count[kind]++
	}
	return err
}

// multipart sends two parts in the wrong order, repeats one, and completes the upload.
func (w *s3Worker) multipart(ctx context.Context, c *minio.Core, key, data string) error {
	id, err := c.NewMultipartUpload(ctx, "chaos", key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	parts := make([]minio.CompletePart, 2)
	for _, n := range []int{2, 1, 2} {
		piece := data[:5<<20]
		if n == 2 {
			piece = data[5<<20:]
		}
		part, err := c.PutObjectPart(ctx, "chaos", key, id, n, strings.NewReader(piece), int64(len(piece)), minio.PutObjectPartOptions{})
		if err != nil {
			return err
		}
		parts[n-1] = minio.CompletePart{PartNumber: n, ETag: part.ETag}
	}
	_, err = c.CompleteMultipartUpload(ctx, "chaos", key, id, parts, minio.PutObjectOptions{})
	return err
}

// TestGatewayKilled: the service is killed at random moments. No acknowledged write may be lost, no
// object may be incomplete, and nothing may be left behind.
func TestGatewayKilled(t *testing.T) {
	storages(t, func(t *testing.T, up storage) {
		m := newMachine(t, up.env...)
		m.setUpS3(up.target)
		service, client := m.serveS3("chaos")
		c, rng := &minio.Core{Client: client}, rand.New(rand.NewPCG(*seed, 99))
		workers := make([]*s3Worker, 4)
		for i := range workers {
			workers[i] = &s3Worker{id: i, rng: rand.New(rand.NewPCG(*seed, uint64(i))), may: make(map[string][]string), count: make(map[string]int)}
		}
		kills := 0
		for ; !t.Failed() && (kills < 5 || acknowledged(workers) < *operations || len(counted(workers)) < 4); kills++ {
			var group sync.WaitGroup
			for _, w := range workers {
				group.Go(func() {
					for w.step(t.Context(), c) == nil {
					}
				})
			}
			time.Sleep(time.Duration(20+rng.IntN(600+100*kills)) * time.Millisecond)
			service.Kill()
			group.Wait()
			service, _ = m.serveS3("chaos")
			verifyObjects(t, client, workers)
		}
		t.Logf("%d kills, %d acknowledged operations: %v", kills, acknowledged(workers), counted(workers))

		for u := range client.ListIncompleteUploads(t.Context(), "chaos", "", true) {
			must(t, u.Err)
			must(t, c.AbortMultipartUpload(t.Context(), "chaos", u.Key, u.UploadID))
		}
		service.Kill()
		m.serveS3("chaos")
		verifyObjects(t, client, workers)
		testuser.Eventually(t, "an empty spool", func() bool {
			left, err := os.ReadDir(m.Path(".local/state/coffer/gateway/spool"))
			return err == nil && len(left) == 0
		})
		// In MinIO's folder, each object has a file xl.meta. One object describes the bucket.
		files := m.Must("find", filepath.Join(up.dir, "s3"), "-type", "f", "(", "-name", "*=", "-o", "-name", "xl.meta", ")")
		if listed := listObjects(t, client, "chaos"); strings.Count(files, "\n") != len(listed)+1 {
			t.Errorf("the listing has %d objects, and the storage has\n%s", len(listed), files)
		}
	})
}

// counted returns the number of acknowledged operations of each kind.
func counted(workers []*s3Worker) map[string]int {
	count := make(map[string]int)
	for _, w := range workers {
		for kind, n := range w.count {
			count[kind] += n
		}
	}
	return count
}

func acknowledged(workers []*s3Worker) (total int) {
	for _, w := range workers {
		total += w.acked
	}
	return total
}

// verifyObjects compares all objects and the listing with the possible contents.
func verifyObjects(t *testing.T, c *minio.Client, workers []*s3Worker) {
	t.Helper()
	listed := listObjects(t, c, "chaos")
	for _, w := range workers {
		for key, may := range w.may {
			got, err := getObject(t, c, "chaos", key)
			if err != nil && minio.ToErrorResponse(err).Code != "NoSuchKey" || !slices.Contains(may, got) {
				t.Errorf("%s has %d bytes, which is none of the %d possible contents; %v", key, len(got), len(may), err)
			}
			if size, ok := listed[key]; ok != (got != "") || size != len(got) {
				t.Errorf("%s: listed: %t, with %d bytes; the object has %d bytes", key, ok, size, len(got))
			}
			delete(listed, key)
			w.may[key] = []string{got}
		}
	}
	if len(listed) > 0 {
		t.Errorf("listed, and written by nobody: %v", listed)
	}
}
