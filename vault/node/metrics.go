package node

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"coffer/vault/protocol"
)

type metrics struct{ requests *prometheus.CounterVec }

func newMetrics(r prometheus.Registerer, n *Node) metrics {
	f := promauto.With(r)
	gauge := func(name, help string, value func(*Status) float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return value(n.Status()) })
	}
	gauge("boxes", "Boxes in the ledger.", func(s *Status) float64 { return float64(s.Boxes) })
	gauge("list", "Number of the present list of friends.", func(s *Status) float64 { return float64(s.List) })
	gauge("log_applied", "Last entry of the log that was applied.", func(s *Status) float64 { return float64(s.Applied) })
	gauge("has_leader", "1 if the log has a leader.", func(s *Status) float64 {
		if !s.Leader {
			return 0
		}
		return 1
	})
	return metrics{f.NewCounterVec(prometheus.CounterOpts{Name: "requests_total", Help: "Requests by path and result."}, []string{"path", "result"})}
}

func (m metrics) answered(path string, err error) {
	result := "ok"
	if refusal := new(protocol.Refusal); errors.As(err, &refusal) {
		result = "refused"
	} else if err != nil {
		result = "failed"
	}
	m.requests.WithLabelValues(path, result).Inc()
}
