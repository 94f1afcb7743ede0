package endpoint

import (
	"github.com/prometheus/client_golang/prometheus"

	"coffer/daemon"
)

var (
	stateMetric = prometheus.NewDesc("state", "1 for the current state of the S3 gateway, and 0 for the others.",
		[]string{"state"}, nil)
	expiryMetric = prometheus.NewDesc("certificate_expiry_timestamp_seconds",
		"When the S3 gateway's certificate, or one in its chain, expires.", nil, nil)
	cacheMetric      = prometheus.NewDesc("cache_bytes", "Space that the S3 gateway's cache uses.", nil, nil)
	cacheLimitMetric = prometheus.NewDesc("cache_limit_bytes",
		"Space that the cache may use, which is less than its setting on a crowded disk.", nil, nil)
)

// collector exports the state of the gateway. It exports nothing while the gateway is off, which tells alert rules whether
// a computer has one.
type collector struct{ runner *Runner }

// Describe implements [prometheus.Collector].
func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- stateMetric
	ch <- expiryMetric
	ch <- cacheMetric
	ch <- cacheLimitMetric
}

// Collect implements [prometheus.Collector].
func (c collector) Collect(ch chan<- prometheus.Metric) {
	health, _ := c.runner.state()
	if health == nil {
		return
	}

	for _, state := range daemon.EndpointStates {
		value := 0.0
		if state == health.State {
			value = 1
		}
		ch <- prometheus.MustNewConstMetric(stateMetric, prometheus.GaugeValue, value, state)
	}
	if cert := health.Certificate; cert != nil {
		ch <- prometheus.MustNewConstMetric(expiryMetric, prometheus.GaugeValue, float64(cert.Expires.Unix()))
	}
	if e, err := c.runner.current(); err == nil {
		used, limit := e.CacheSize()
		ch <- prometheus.MustNewConstMetric(cacheMetric, prometheus.GaugeValue, float64(used))
		ch <- prometheus.MustNewConstMetric(cacheLimitMetric, prometheus.GaugeValue, float64(limit))
	}
}
