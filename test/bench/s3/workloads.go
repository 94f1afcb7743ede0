//go:build linux

package main

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"golang.org/x/sync/errgroup"

	"coffer/test/bench"
)

// workload is a series of equal requests that every target must answer.
type workload struct {
	name, method string
	prefix       string // of the keys
	count        int
	clients      int   // that send them at once; 0 means parallel
	size         int64 // bytes of each request
	within       int64 // if not 0, the requests read random ranges of the first object, which has this size

	// The limits for coffer. 0 means no limit.
	minSpeed float64 // as a multiple of rclone in the same run
	maxCPU   float64 // as a multiple of rclone in the same run
}

// Numbers of concurrent requests.
const (
	parallel   = 16
	maxClients = 128
)

// workloads returns the workloads of the benchmark. Each GET reads the objects of the previous PUT.
func workloads(scale float64) []workload {
	big := int64(1 << 30 * scale)
	mid := int(1000 * scale)
	small := int(10_000 * scale)
	return []workload{
		{name: "put-1GiB", method: "PUT", prefix: "big", count: 1, size: big, minSpeed: 1.3, maxCPU: 0.55},
		{name: "get-1GiB", method: "GET", prefix: "big", count: 1, size: big, minSpeed: 1.6, maxCPU: 0.5},
		{name: "ranges-4K", method: "GET", prefix: "big", count: 2 * mid, size: 4 << 10, within: big},
		{name: "put-64MiB", method: "PUT", prefix: "long", count: parallel, size: big / parallel},
		{name: "get-64MiB", method: "GET", prefix: "long", count: parallel, size: big / parallel},
		{name: "put-1MiB", method: "PUT", prefix: "mid", count: mid, size: 1 << 20},
		{name: "get-1MiB", method: "GET", prefix: "mid", count: mid, size: 1 << 20},
		{name: "put-4KiB", method: "PUT", prefix: "small", count: small, size: 4 << 10, minSpeed: 0.9, maxCPU: 0.85},
		{name: "get-4KiB", method: "GET", prefix: "small", count: small, size: 4 << 10, minSpeed: 1, maxCPU: 0.8},
	}
}

// measure runs w, and returns the seconds of wall time and of o's CPU time.
func (w workload) measure(o *target) (wall, cpu float64) {
	before, began := bench.ExactCPU(o.process), time.Now()
	must(o.machine.T, w.run(o))
	wall = time.Since(began).Seconds()
	o.peak = max(o.peak, bench.Used(o.process).Peak)
	return wall, bench.ExactCPU(o.process) - before
}

func (w workload) run(o *target) error {
	var g errgroup.Group
	g.SetLimit(cmp.Or(w.clients, parallel))
	random := rand.New(rand.NewPCG(2, 2))
	for i := range w.count {
		key, byteRange := fmt.Sprint("bench/", w.prefix, i), ""
		if w.within > 0 {
			off := random.Int64N(w.within - w.size)
			key, byteRange = "bench/"+w.prefix+"0", fmt.Sprintf("bytes=%d-%d", off, off+w.size-1)
		}
		g.Go(func() error {
			return o.request(w.method, key, io.NewSectionReader(noise, int64(i)*4099, w.size), byteRange)
		})
	}
	return g.Wait()
}

var client = &http.Client{Transport: &http.Transport{
	MaxIdleConnsPerHost: maxClients, DisableCompression: true, ReadBufferSize: 64 << 10, WriteBufferSize: 64 << 10,
}}

// copyBuffers saves CPU time in the client, because the servers run on the same processors.
var copyBuffers = sync.Pool{New: func() any { return new([256 << 10]byte) }}

// request sends one signed request. If there is an object, a PUT sends it, and a GET must return as many bytes. The
// signature does not include the body, because this saves CPU time.
func (t *target) request(method, path string, object *io.SectionReader, byteRange string) error {
	req, err := http.NewRequest(method, t.URL+"/"+path, nil)
	if err != nil {
		return err
	}
	if method == "PUT" && object != nil {
		req.Body, req.ContentLength = io.NopCloser(object), object.Size()
	}
	req.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	if byteRange != "" {
		req.Header.Set("Range", byteRange)
	}

	resp, err := client.Do(signer.SignV4(*req, t.Access, t.Secret, "", "us-east-1"))
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	buffer := copyBuffers.Get().(*[256 << 10]byte)
	defer copyBuffers.Put(buffer)
	n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, resp.Body, buffer[:])
	wrongSize := method == "GET" && object != nil && n != object.Size()
	if resp.StatusCode >= 300 || wrongSize {
		return fmt.Errorf("%s: %s %s: %s, %d bytes", t.name, method, path, resp.Status, n)
	}
	return err
}

// endless repeats its bytes forever.
type endless []byte

// noise contains the data of all objects.
var noise = func() endless {
	b := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{1}).Read(b) // never fails
	return b
}()

func (e endless) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		n += copy(p[n:], e[(off+int64(n))%int64(len(e)):])
	}
	return n, nil
}
