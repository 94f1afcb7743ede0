package proxy

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"coffer/test/faulty"
	"coffer/upstream"
)

// Only a failure of the gateway or its backend counts as one.
func TestTraffic(t *testing.T) {
	w, faults := newFaultyBucket(t)
	total := func() (sum TrafficHour) {
		for _, h := range w.endpoint.Traffic().Hours {
			sum.Requests += h.Requests
			sum.Failed += h.Failed
			sum.Received += h.Received
			sum.Sent += h.Sent
		}
		return sum
	}

	// The responses are short, so the server sends them only after the handler has returned.
	before := total()
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("hello")}, 200)
	w.must(testRequest{method: "HEAD", path: "/bucket/other"}, 404)
	if got := total(); got.Requests != before.Requests+2 || got.Received != before.Received+5 || got.Failed != 0 {
		t.Errorf("got %+v after %+v", got, before)
	}

	faults.Add(faulty.Fault{Op: faulty.Put, Err: upstream.ErrUnavailable})
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("again")}, 503)
	if got := total(); got.Failed != 1 || got.Sent <= before.Sent {
		t.Errorf("got %+v after %+v", got, before)
	}
}

// Anyone can invent the name of a bucket, so only existing buckets have a counter.
func TestTrafficCountsRefusals(t *testing.T) {
	w := newBucket(t)
	w.secret = "wrong"
	w.must(testRequest{method: "PUT", path: "/bucket/key"}, 403)
	w.must(testRequest{method: "PUT", path: "/invented/key"}, 403)

	got := w.endpoint.Traffic()
	var refused int64
	for _, h := range got.Hours {
		refused += h.Refused
	}
	if refused != 2 || len(got.Refused) != 1 || got.Refused["bucket"] != 1 {
		t.Errorf("%d refusals, by bucket %v", refused, got.Refused)
	}
}

func TestTrafficCoversOneDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTrafficCounter()
		rq := newRequest(nil, new(http.Request))
		c.count(rq, "", nil) // not authenticated
		rq.accessKey = new(NewAccessKey("app", "secret", nil, ""))
		c.count(rq, "", nil)
		used := time.Now()

		for age := range TrafficHours + 2 {
			got := c.snapshot()
			for i, h := range got.Hours {
				if counted := i == TrafficHours-1-age; counted != (h.Requests == 1) || h.Requests > 1 {
					t.Errorf("after %d hours, hour %d has %d requests", age, i, h.Requests)
				}
			}
			if len(got.LastUsed) != 1 || !got.LastUsed["app"].Equal(used) {
				t.Errorf("the keys were used at %v", got.LastUsed)
			}
			time.Sleep(time.Hour)
		}
	})
}
