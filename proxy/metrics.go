package proxy

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics counts requests and errors. Its labels are operations and statuses, never names of buckets or objects.
type metrics struct {
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	running  prometheus.Gauge
	aborted  prometheus.Counter
	corrupt  prometheus.Counter

	unauthenticated *prometheus.CounterVec
}

func newMetrics(r prometheus.Registerer) *metrics {
	f := promauto.With(r)
	return &metrics{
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
	}
}

func (m *metrics) request(operation string, status int, took time.Duration) {
	m.requests.WithLabelValues(operation, strconv.Itoa(status)).Inc()
	m.seconds.WithLabelValues(operation).Observe(took.Seconds())
}
