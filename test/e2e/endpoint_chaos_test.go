package e2e

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testuser"

	"github.com/minio/minio-go/v7"
)

// "make chaos-s3" sets a larger number.
var operations = flag.Int("ops", 40, "how many operations the gateway acknowledges while it is killed")

// s3Worker writes to its own keys, and remembers the possible contents of each; "" means no object.
type s3Worker struct {
	id       int
	rng      *rand.Rand
	possible map[string][]string
	acked    int
	count    map[string]int // by operation
	t        *testing.T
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
	before := w.possible[key]
	if before == nil {
		before = []string{""}
	}
	var kind, after string
	var do func() error
	switch n := w.rng.IntN(20); {
	case n < 2:
		return w.read(c, key, before)
	case n < 6:
		kind, do = "delete", func() error { return c.RemoveObject(ctx, "chaos", key, minio.RemoveObjectOptions{}) }
	case n < 8:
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
	w.possible[key] = append(slices.Clone(before), after)
	err := do()
	if err == nil {
		w.possible[key] = []string{after}
		w.acked++
		w.count[kind]++
	} else {
		w.count["failed"]++
	}
	return err
}

// read checks an object while the faults happen. The gateway may be unavailable, but must not give a wrong answer.
func (w *s3Worker) read(c *minio.Core, key string, may []string) error {
	got, err := getObject(w.t, c.Client, "chaos", key)
	answer := minio.ToErrorResponse(err)
	if err != nil && (answer.StatusCode == 0 || answer.StatusCode >= http.StatusInternalServerError) {
		return err
	}

	if err != nil && answer.Code != "NoSuchKey" || !slices.Contains(may, got) {
		w.t.Errorf("%s has %d bytes, which is none of the %d possible contents; %v", key, len(got), len(may), err)
	}
	w.count["read"]++
	return nil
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

// TestEndpointKilled: the service is killed at random moments, the backend executes requests late, the cache is damaged,
// and the objects move to another target and key. No acknowledged write may be lost, no deleted object may return, no
// object may be incomplete, and nothing may be left behind.
func TestEndpointKilled(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for name, start := range delayingBackends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newEndpointChaos(t, start(t))
			stopHarm := c.harmCache()
			c.runUntil(*operations / 2)
			c.changeCache(largeCache)
			c.move()
			c.runUntil(*operations)
			if stopHarm() == 0 {
				t.Error("the gateway has cached nothing")
			}
			c.changeCache(0)
			c.checkTargetFiles()
			t.Logf("%d kills, %d of them during the move; %d late requests; %d acknowledged writes; %v",
				c.kills, c.moveKills, c.up.late.count(), acknowledged(c.workers), counted(c.workers))
		})
	}
}

// endpointChaos is a machine whose S3 gateway suffers faults.
type endpointChaos struct {
	*machine
	t       *testing.T
	up      delayingBackend
	rng     *rand.Rand
	workers []*s3Worker

	service          *testuser.Process
	client           *minio.Client
	kills, moveKills int
}

func newEndpointChaos(t *testing.T, up delayingBackend) *endpointChaos {
	c := &endpointChaos{machine: newMachine(t, up.env...), t: t, up: up, rng: rand.New(rand.NewPCG(*seed, 99))}
	c.setUpS3(up.address + "/first")
	c.setCacheSize(tinyCache)
	c.service, c.client = c.serveS3("chaos")
	for i := range 4 {
		c.workers = append(c.workers, &s3Worker{
			id: i, rng: rand.New(rand.NewPCG(*seed, uint64(i))), t: t,
			possible: make(map[string][]string), count: make(map[string]int),
		})
	}
	return c
}

// largeCache also keeps the uploads in parts.
const largeCache = 256 << 20

func (c *endpointChaos) changeCache(size config.Size) {
	c.service.Kill()
	c.setCacheSize(size)
	c.service, _ = c.serveS3("chaos")
}

// round lets the workers and the late requests run for some time. Then it kills the service, and starts it again.
func (c *endpointChaos) round(length time.Duration) {
	var killed atomic.Bool
	var group sync.WaitGroup
	for _, w := range c.workers {
		group.Go(func() {
			for !killed.Load() {
				if w.step(c.t.Context(), &minio.Core{Client: c.client}) != nil {
					time.Sleep(30 * time.Millisecond)
				}
			}
		})
	}

	c.up.late.hold()
	time.Sleep(length / 2)
	c.up.late.release()
	c.up.late.hold()
	time.Sleep(length / 2)

	c.service.Kill()
	c.kills++
	killed.Store(true)
	group.Wait()
	c.up.late.release()
	c.service, _ = c.serveS3("chaos")
}

// verify compares the objects with the possible contents. The check first lets the gateway see all late requests.
func (c *endpointChaos) verify() {
	c.Must("coffer", "check", "--quick")
	verifyObjects(c.t, c.client, c.workers)
}

// runUntil runs rounds until the gateway has acknowledged a number of writes, and an upload in parts.
func (c *endpointChaos) runUntil(writes int) {
	for n := 0; !c.t.Failed(); n++ {
		hasParts := counted(c.workers)["multipart"] > 0
		if n > 0 && hasParts && acknowledged(c.workers) >= writes {
			return
		}

		// A slow machine needs long rounds for an upload in parts.
		longest := min(600+300*n, 4000)
		if !hasParts {
			longest = 600 + 1000*n
		}
		c.round(time.Duration(20+c.rng.IntN(longest)) * time.Millisecond)
		c.verify()
	}
}

// move moves the objects to a second target and a new key. Each kill leaves the service more time than the one before.
func (c *endpointChaos) move() {
	if filepath.IsAbs(c.up.address) {
		must(c.t, os.Mkdir(c.up.address+"/second", 0o700))
	}
	c.Must("coffer", "target", "add", c.up.address+"/second", "--name", "second")

	// A running service would re-encrypt the objects at once, at their old target.
	c.service.Stop()
	c.Must("coffer", "key", "replace", "--paper-key", c.Path("new key"))
	c.service, _ = c.serveS3("chaos")
	moved := func() bool {
		settings, err := config.Load(c.Path("coffer.toml"))
		must(c.t, err)
		return settings.S3.Target == "second"
	}

	// After the first kill, the service must continue by itself.
	c.Start("coffer", "s3", "move", "second")
	c.service.WaitUntil("the move is planned", func() bool {
		return strings.Contains(c.Sh("cat .local/state/coffer/targets/*/target.json"), "move_to") || moved()
	})
	for length := 100 * time.Millisecond; !c.t.Failed() && !moved(); length *= 2 {
		if length > 5*time.Minute {
			c.t.Fatal("the move does not end")
		}
		c.round(length)
		c.moveKills++
	}
	c.WaitForOutput(0, `are at "second", with your newest key`, "coffer", "s3", "move", "second")
	c.service.WaitUntil("the S3 gateway", func() bool {
		exists, _ := c.client.BucketExists(c.t.Context(), "chaos")
		return exists
	})
	c.verify()
}

// checkTargetFiles checks that the target has exactly the files of the objects, and that they are enough for a new index.
func (c *endpointChaos) checkTargetFiles() {
	t := c.t
	for u := range c.client.ListIncompleteUploads(t.Context(), "chaos", "", true) {
		must(t, u.Err)
		must(t, minio.Core{Client: c.client}.AbortMultipartUpload(t.Context(), "chaos", u.Key, u.UploadID))
	}
	c.service.Kill()
	c.service, _ = c.serveS3("chaos")
	c.verify()
	if left, err := filepath.Glob(c.Path(".local/state/coffer/s3/spool/*/*")); err != nil || len(left) > 0 {
		t.Errorf("the spool has %v, %v", left, err)
	}

	// One file describes the bucket.
	files := objectFiles(filepath.Join(c.up.dir, "second"))
	if listed := listObjects(t, c.client, "chaos"); len(files) != len(listed)+1 {
		t.Errorf("the listing has %d objects, and the storage has\n%s", len(listed), strings.Join(files, "\n"))
	}

	// The first new index starts from the replica, and the second from nothing.
	replicas, err := filepath.Glob(filepath.Join(c.up.dir, "second/s3/*/index"))
	if err != nil || len(replicas) != 1 {
		t.Fatalf("the replicas are %v, %v", replicas, err)
	}
	local := c.Path(".local/state/coffer/s3/index")
	for _, lost := range [][]string{{local}, {local, replicas[0]}} {
		c.service.Kill()
		for _, dir := range lost {
			must(t, os.RemoveAll(dir))
		}
		c.service, _ = c.serveS3("chaos")
		c.verify()
	}
}

// counted returns the number of operations of each kind.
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
		for key, may := range w.possible {
			got, err := getObject(t, c, "chaos", key)
			if err != nil && minio.ToErrorResponse(err).Code != "NoSuchKey" || !slices.Contains(may, got) {
				t.Errorf("%s has %d bytes, which is none of the %d possible contents; %v", key, len(got), len(may), err)
			}
			if size, ok := listed[key]; ok != (got != "") || size != len(got) {
				t.Errorf("%s: listed: %t, with %d bytes; the object has %d bytes", key, ok, size, len(got))
			}
			delete(listed, key)
			w.possible[key] = []string{got}
		}
	}
	if len(listed) > 0 {
		t.Errorf("listed, and written by nobody: %v", listed)
	}
}
