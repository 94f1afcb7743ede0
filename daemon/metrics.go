package daemon

import (
	"time"

	"coffer/internal/problem"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics holds the counters, while [collector] provides the gauges. Labels never contain folder names, because anyone
// who reaches the port can read the metrics.
type metrics struct {
	runs      *prometheus.CounterVec
	duration  prometheus.Histogram
	events    prometheus.Counter
	overflows prometheus.Counter
	tasks     *prometheus.CounterVec
}

func newMetrics(d *Daemon, r prometheus.Registerer) *metrics {
	f := promauto.With(r)
	m := &metrics{
		runs: f.NewCounterVec(prometheus.CounterOpts{
			Name: "backup_runs_total",
			Help: "Backups that ended, by result: ok, partial (files were unreadable), error, stopped.",
		}, []string{"target", "result"}),
		duration: f.NewHistogram(prometheus.HistogramOpts{
			Name: "backup_duration_seconds", Help: "How long backups that saved something took.",
			Buckets: []float64{0.1, 0.5, 1, 5, 15, 60, 300, 1800, 7200, 28800},
		}),
		events: f.NewCounter(prometheus.CounterOpts{
			Name: "watch_events_total",
			Help: "Changes that the file system reported.",
		}),
		overflows: f.NewCounter(prometheus.CounterOpts{
			Name: "watch_overflows_total",
			Help: "Times that the system lost events.",
		}),
		tasks: f.NewCounterVec(prometheus.CounterOpts{
			Name: "task_runs_total", Help: "Tasks that ended, by result: ok, error, stopped.",
		}, []string{"task", "target", "result"}),
	}
	r.MustRegister(collector{d})
	return m
}

// results maps the last event of a backup or task to the label "result" of its counter.
var results = map[Kind]string{
	Saved:       "ok",
	Failed:      "error",
	Stopped:     "stopped",
	TaskDone:    "ok",
	TaskFailed:  "error",
	TaskStopped: "stopped",
}

// ended updates the metrics for the backup or task whose final event is e.
func (m *metrics) ended(e Event) {
	result := results[e.Kind]
	if e.Task != "" {
		m.tasks.WithLabelValues(e.Task, e.Target, result).Inc()
		return
	}
	if e.Kind == Saved {
		m.duration.Observe(e.Took.Seconds())
		if len(e.Report.Failed) > 0 {
			result = "partial"
		}
	}
	m.runs.WithLabelValues(e.Target, result).Inc()
}

// collector computes the gauges from the status when Prometheus asks for them.
type collector struct{ daemon *Daemon }

// Describe implements [prometheus.Collector]. It describes nothing, because the labels depend on the settings.
func (c collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector].
func (c collector) Collect(ch chan<- prometheus.Metric) {
	st := c.daemon.Status()
	gauge := func(name, help string, labels prometheus.Labels, v float64) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), prometheus.GaugeValue, v)
	}

	gauge("verdict", "0 if everything is backed up, 1 while backups are pending, 2 if something needs attention.", nil,
		float64(st.Headline.Level()))
	gauge("paused", "1 while backups are paused.", nil, flag(st.Paused))

	// Alerting rules need these series to exist before the first problem occurs.
	problems := map[problem.Kind]int{problem.Overdue: 0, problem.Failing: 0, problem.Settings: 0}
	for _, p := range st.Problems {
		problems[p.Kind]++
	}
	for kind, n := range problems {
		gauge("problems", "Open problems.", prometheus.Labels{"kind": string(kind)}, float64(n))
	}

	directories, limited := 0, false
	for _, f := range st.Folders {
		directories = directories + f.Watch.Directories
		limited = limited || f.Watch.Mode == "limited"
	}
	gauge("watch_directories", "Directories that are watched.", nil, float64(directories))
	gauge("watch_limit_reached", "1 if not all directories can be watched.", nil, flag(limited))

	for _, t := range st.Targets {
		target := prometheus.Labels{"target": t.Name}
		gauge("target_present", "0 while the disk of the target is not plugged in.", target, flag(t.Online))
		if t.Used > 0 {
			gauge("target_used_bytes", "Size of the backups at the target, as of the last backup.", target, float64(t.Used))
		}
		if free, known := c.freeSpace(&t); known {
			gauge("target_free_bytes", "Free space at the target, as last measured.", target, float64(free))
		}
		for _, x := range t.Tasks {
			gauge("task_last_success_timestamp_seconds", "When the task last succeeded.",
				prometheus.Labels{"task": x.Name, "target": t.Name}, seconds(x.LastOK))
		}

		// These values describe the worst folder.
		saved := time.Now()
		failures := 0
		running := false
		lag := 0.0
		for _, b := range t.Backups {
			if b.Saved.Before(saved) {
				saved = b.Saved
			}
			if !b.Changed.IsZero() {
				lag = max(lag, time.Since(b.Changed).Seconds())
			}
			failures = max(failures, b.Failures)
			running = running || b.State == "running"
		}

		gauge("backup_last_success_timestamp_seconds", "When the oldest of the last backups of all folders started.",
			target, seconds(saved))
		gauge("backup_failures", "Most failures of one folder since its last success.", target, float64(failures))
		gauge("backup_in_progress", "1 while a backup runs.", target, flag(running))
		gauge("backup_lag_seconds", "Age of the oldest change that is not saved.", target, lag)
	}
}

// freeSpace returns the last measurement of a target's free space, without contacting it. A bucket has none.
func (c collector) freeSpace(status *TargetStatus) (bytes int64, known bool) {
	if status.Size > 0 {
		return status.Free, true
	}
	t, err := c.daemon.Machine().Target(status.Name)
	if err != nil {
		return 0, false // it has just been removed
	}
	last := t.State().Trend.Last
	return last.Free, last.Time != 0
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// seconds returns the Unix time, or 0 for the zero time.
func seconds(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixMilli()) / 1000
}
