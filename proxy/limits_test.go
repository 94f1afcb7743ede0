package proxy

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"testing"
	"time"

	"coffer/test/need"
)

// TestManyClients: of 1,000 concurrent uploads, only some use memory. Most clients give up, and the
// others succeed.
func TestManyClients(t *testing.T) {
	need.Slow(t)
	const clients, patient, places, size = 1000, 64, 32, 256 << 10
	w := newBucket(t)
	w.endpoint.admission = newAdmission(2 * places) // a key gets half of them
	w.endpoint.admission.maxWait = time.Hour        // a busy machine must not turn a patient client away
	half := make([]byte, size/2)
	gate := make(chan struct{})
	statuses := make(chan int, clients)
	var before, during runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	for i := range clients {
		r := w.request(testRequest{method: "PUT", path: fmt.Sprintf("/bucket/%d", i), payload: "UNSIGNED-PAYLOAD"})
		w.sign(r)
		r.Close = true
		r.ContentLength = size
		r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(half), waitFor(gate), bytes.NewReader(half)))
		go func() {
			status := 0
			defer func() { statuses <- status }()
			c, err := net.Dial("tcp", w.endpoint.addr())
			if err != nil {
				return
			}
			defer c.Close()
			if i >= patient {
				go func() { <-gate; c.Close() }()
			}
			if r.Write(c) != nil {
				return
			}
			if res, err := http.ReadResponse(bufio.NewReader(c), r); err == nil {
				status = res.StatusCode
			}
		}()
	}
	for end := time.Now().Add(15 * time.Second); w.endpoint.admission.busy() < places && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	runtime.GC()
	runtime.ReadMemStats(&during)
	close(gate)
	if grown := int64(during.HeapAlloc) - int64(before.HeapAlloc); grown > 128<<20 {
		t.Errorf("%d uploads of %d KiB hold %d MiB", clients, size>>10, grown>>20)
	}
	count := make(map[int]int)
	for range clients {
		count[<-statuses]++
	}
	if count[200] < patient {
		t.Errorf("answers: %v", count)
	}
	w.endpoint.stop() // waits for the requests
	if w.endpoint.admission.busy() != 0 {
		t.Errorf("%d places are still taken", w.endpoint.admission.busy())
	}
}

// waitFor is an empty reader that ends when c is closed.
func waitFor(c <-chan struct{}) io.Reader {
	return readerFunc(func([]byte) (int, error) { <-c; return 0, io.EOF })
}
