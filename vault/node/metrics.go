package node

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

func (n *Node) registerMetrics() {
	f := promauto.With(n.config.Metrics)
	gauge := func(name, help string, value func(*Status) float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return value(n.Status()) })
	}
	gauge("accounts", "Accounts in the ledger.", func(s *Status) float64 { return float64(s.Accounts) })
	gauge("membership", "Version of the current membership.", func(s *Status) float64 {
		return float64(s.Membership)
	})
	gauge("log_applied", "Last entry of the log that was applied.", func(s *Status) float64 { return float64(s.Applied) })
	gauge("log_bytes", "Size of today's log. At 128 MiB, it stops ordering guesses.", func(s *Status) float64 {
		return float64(s.LogSize)
	})

	flag := func(name, help string, value func(*Status) bool) {
		gauge(name, help, func(s *Status) float64 {
			if value(s) {
				return 1
			}
			return 0
		})
	}
	flag("has_leader", "1 if the log has a leader.", func(s *Status) bool { return s.HasLeader })
	flag("member", "1 if the current membership uses this server.", func(s *Status) bool { return s.Owner != "" })
	flag("ready", "0 while the server refuses writes, because its disk is full.", func(s *Status) bool { return !s.Full })
	flag("reachable", "0 if this server reaches the others, but none of them has reached it for three minutes.",
		func(s *Status) bool { return !s.NoInbound })

	coverage := func(name, help string, value func(protocol.Coverage) uint64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value(n.Coverage())) })
	}
	coverage("passwords_on_former_servers", "Passwords with a share on a server that has been replaced or removed.",
		func(c protocol.Coverage) uint64 { return c.Former })
	coverage("passwords_without_spare", "Passwords that need every current server on which they have a share.",
		func(c protocol.Coverage) uint64 { return c.NoSpare })
	coverage("passwords_stranded", "Passwords with too few shares on current servers to be recovered.",
		func(c protocol.Coverage) uint64 { return c.Stranded })
	gauge("dependents", "Passwords with a share on this server. A former server updates this twice a day.",
		func(*Status) (records float64) {
			n.ledger.Placements(func(p ledger.Placement, count uint64) {
				if p.Has(n.id) {
					records += float64(count)
				}
			})
			return records
		})
	gauge("max_accounts", "Number of accounts at which the server refuses new users of apps.", func(*Status) float64 {
		return float64(n.config.MaxAccounts)
	})

	n.lockouts = f.NewCounter(prometheus.CounterOpts{Name: "lockouts_total", Help: "Times that an account's last guess was counted."})
	n.unauthenticated = f.NewCounterVec(prometheus.CounterOpts{
		Name: "unauthenticated_requests_total",
		Help: "Requests that were refused for lack of a valid signature, card, invitation or pairing code, by path.",
	}, []string{"path"})
	n.unauthenticated.WithLabelValues(otherPath)

	requests := prometheus.CounterOpts{Name: "requests_total", Help: "Requests by path and result."}
	n.requests = f.NewCounterVec(requests, []string{"path", "result"})
}
