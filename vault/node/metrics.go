package node

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

func (n *Node) registerMetrics() {
	f := promauto.With(n.config.Metrics)
	gauge := func(name, help string, value func(*Status) float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return value(n.Status()) })
	}
	gauge("accounts", "Accounts in the ledger.", func(s *Status) float64 { return float64(s.Accounts) })
	gauge("membership", "Number of the present list of friends.", func(s *Status) float64 {
		return float64(s.Membership)
	})
	gauge("log_applied", "Last entry of the log that was applied.", func(s *Status) float64 { return float64(s.Applied) })
	gauge("log_bytes", "Size of today's log. At 128 MiB, it orders no more guesses.", func(s *Status) float64 {
		return float64(s.LogSize)
	})
	gauge("has_leader", "1 if the log has a leader.", func(s *Status) float64 {
		if !s.Leader {
			return 0
		}
		return 1
	})
	requests := prometheus.CounterOpts{Name: "requests_total", Help: "Requests by path and result."}
	n.requests = f.NewCounterVec(requests, []string{"path", "result"})
}
