package proxy

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"coffer/proxy/internal/s3"
)

// metrics counts requests and errors. Its labels never contain the names of objects.
type metrics struct {
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	running  prometheus.Gauge
	aborted  prometheus.Counter
	corrupt  prometheus.Counter

	unauthenticated *prometheus.CounterVec
	cacheReads      *prometheus.CounterVec
	byBucket        *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer) *metrics {
	f := promauto.With(r)
	m := &metrics{
		requests: f.NewCounterVec(prometheus.CounterOpts{
			Name: "requests_total", Help: "S3 requests answered, by operation and status.",
		}, []string{"operation", "status"}),
		seconds: f.NewHistogramVec(prometheus.HistogramOpts{
			Name: "request_duration_seconds", Help: "Time to answer an S3 request, body included.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 10),
		}, []string{"operation"}),
		running: f.NewGauge(prometheus.GaugeOpts{Name: "requests_running", Help: "S3 requests being answered."}),
		aborted: f.NewCounter(prometheus.CounterOpts{
			Name: "answers_cut_total", Help: "Responses that were cut off by an error after their first byte.",
		}),
		corrupt: f.NewCounter(prometheus.CounterOpts{
			Name: "corrupt_objects_total",
			Help: "Requests that failed because the target returned data that differs from what was written.",
		}),
		unauthenticated: f.NewCounterVec(prometheus.CounterOpts{
			Name: "unauthenticated_requests_total",
			Help: "Requests that were refused without a valid signature, by S3 error code. They are not logged.",
		}, []string{"code"}),
		cacheReads: f.NewCounterVec(prometheus.CounterOpts{
			Name: "cache_reads_total", Help: "Downloads by clients, by result: hit if the cache has answered, and otherwise miss.",
		}, []string{"result"}),
		byBucket: f.NewCounterVec(prometheus.CounterOpts{
			Name: "bucket_requests_total", Help: "S3 requests answered for an existing bucket, by bucket and status.",
		}, []string{"bucket", "status"}),
	}

	// A hit rate is undefined while either of its series is missing.
	m.cacheReads.WithLabelValues(string(cacheHit))
	m.cacheReads.WithLabelValues(string(cacheMiss))
	return m
}

// request counts an answered request. bucket is "" unless it exists, and failure is nil if the request has succeeded.
func (m *metrics) request(rq *request, bucket string, took time.Duration, failure *s3.Error) {
	status := strconv.Itoa(rq.response.status)
	m.requests.WithLabelValues(rq.op.name, status).Inc()
	m.seconds.WithLabelValues(rq.op.name).Observe(took.Seconds())
	if rq.cacheResult != notCounted {
		m.cacheReads.WithLabelValues(string(rq.cacheResult)).Inc()
	}
	if rq.accessKey == nil && !rq.public && failure != nil {
		m.unauthenticated.WithLabelValues(failure.Code).Inc()
	}

	if rq.deletedBucket(failure) {
		m.byBucket.DeletePartialMatch(prometheus.Labels{"bucket": bucket})
	} else if bucket != "" {
		m.byBucket.WithLabelValues(bucket, status).Inc()
	}
}

// deletedBucket reports whether rq has deleted its bucket, whose counters must then go too, or they would pile up.
func (rq *request) deletedBucket(failure *s3.Error) bool {
	return failure == nil && rq.op.name == "DeleteBucket"
}
