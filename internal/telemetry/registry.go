package telemetry

import (
	"errors"
	"runtime"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"coffer/internal/metric"
)

// NewRegistry returns a registry with metrics of the Go runtime, the process and the build.
func NewRegistry(version string) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)

	info := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "coffer_build_info",
		Help: "Always 1. The labels contain the versions.",
	}, []string{"version", "goversion"})
	info.WithLabelValues(version, runtime.Version()).Set(1)
	r.MustRegister(info)
	return r
}

// Prefix wraps r to prefix metric names with "coffer_<part>_", or with just "coffer_" if part is empty.
func Prefix(r prometheus.Registerer, part string) prometheus.Registerer {
	if part != "" {
		part += "_"
	}
	return prometheus.WrapRegistererWithPrefix("coffer_"+part, r)
}

// Counters adapts r for libraries that do not import Prometheus. If a counter of the same name is already registered,
// it is reused.
func Counters(r prometheus.Registerer) metric.Registry {
	return func(name, help string, labels ...string) metric.Family {
		family := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)

		// After any other error, the counter works but is not exported.
		if twice, ok := errors.AsType[prometheus.AlreadyRegisteredError](r.Register(family)); ok {
			family = twice.ExistingCollector.(*prometheus.CounterVec)
		}
		return func(labelValues ...string) metric.Counter { return family.WithLabelValues(labelValues...) }
	}
}

// ScopedRegisterer is a registerer for a replaceable component. It tracks the component's collectors so that End can unregister
// them.
type ScopedRegisterer struct {
	prometheus.Registerer
	mu         sync.Mutex
	registered []prometheus.Collector
}

// Register implements [prometheus.Registerer]. If there is a collector with the same name already, Register replaces
// it.
func (s *ScopedRegisterer) Register(c prometheus.Collector) error {
	err := s.Registerer.Register(c)
	if errors.As(err, new(prometheus.AlreadyRegisteredError)) {
		s.Registerer.Unregister(c)
		err = s.Registerer.Register(c)
	}
	if err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.registered = append(s.registered, c)
	return nil
}

// MustRegister implements [prometheus.Registerer].
func (s *ScopedRegisterer) MustRegister(cs ...prometheus.Collector) {
	for _, c := range cs {
		if err := s.Register(c); err != nil {
			panic(err) // as [prometheus.Registerer] requires
		}
	}
}

// UnregisterAll removes all collectors that were registered since the last End.
func (s *ScopedRegisterer) UnregisterAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.registered {
		s.Registerer.Unregister(c)
	}
	s.registered = nil
}
