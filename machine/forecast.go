package machine

import (
	"context"
	"math"
	"time"

	"go.uber.org/zap"

	"coffer/internal/human"
	"coffer/internal/problem"
)

const (
	secondsPerDay = 24 * 60 * 60

	minTrendPeriod = 3 * secondsPerDay  // a shorter period gives no estimate
	trendStep      = 14 * secondsPerDay // the estimate covers one to two such periods
	warningDays    = 60                 // long enough to buy a disk
)

// Trend records how the free space of a target develops. Unlike the size of the backups, this includes everything else
// that fills the disk.
type Trend struct {
	Start Sample `json:"start"`
	Next  Sample `json:"next"` // becomes Start once it is old enough
	Last  Sample `json:"last"`
	Used  int64  `json:"used"` // bytes of backups at the time of Last
}

// Sample is one measurement of the free space.
type Sample struct {
	Time int64 `json:"time"` // Unix time
	Free int64 `json:"free"` // bytes
}

// add records a measurement. The trend starts again if space was gained or the clock was set back.
func (t *Trend) add(s Sample) {
	switch {
	case t.Start.Time == 0, s.Free > t.Start.Free, s.Time < t.Last.Time:
		t.Start = s
		t.Next = s
	case s.Time-t.Next.Time >= trendStep:
		t.Start = t.Next
		t.Next = s
	}
	t.Last = s
}

// daysLeft estimates the number of days until the target is full by linear extrapolation. It returns infinity if there
// is no estimate.
func (t *Trend) daysLeft() float64 {
	period := t.Last.Time - t.Start.Time
	consumed := t.Start.Free - t.Last.Free
	if period < minTrendPeriod || consumed <= 0 {
		return math.Inf(1)
	}
	return float64(t.Last.Free) / float64(consumed) * float64(period) / secondsPerDay
}

// sampleFreeSpace records t's free space after a backup, so that [Forecast] can predict when t will be full. It samples at
// most once an hour, unless the number of bytes used has changed significantly. A folder's first backup is not typical
// growth, so it resets the samples.
func sampleFreeSpace(ctx context.Context, t *Target, used int64, first bool) {
	known := t.State().Trend
	recent := time.Since(time.Unix(known.Last.Time, 0)).Abs() < time.Hour
	similar := max(used-known.Used, known.Used-used) < known.Last.Free/10
	if recent && similar && !first {
		return
	}

	free, err := t.backend.Free(ctx)
	if err == nil && free != math.MaxInt64 {
		err = t.Update(func(s *State) {
			if first {
				s.Trend = Trend{}
			}
			s.Trend.add(Sample{Time: time.Now().Unix(), Free: free})
			s.Trend.Used = used
		})
	}
	if err != nil {
		t.Machine.Log.Warn("there may be no warning before the target is full", zap.Error(err))
	}
}

// Forecast warns if t is expected to be full within two months, or if its free space is less than a tenth of the size
// of its backups. It reads only local state.
func Forecast(t *Target) (found problem.List) {
	trend := t.State().Trend
	days := trend.daysLeft()
	free := human.Size(trend.Last.Free)
	switch {
	case t.Space().Full():
		// The failed backup reports this.
	case days <= warningDays:
		left := human.Count(max(int(days), 1), "day")
		if days >= 14 {
			left = human.Count(int(days/7), "week")
		}
		found.Warn(problem.FillingUp, FullHint(t.Name), "%q has %s left and will be full in about %s", t.Name, free, left)
	case trend.Last.Free < trend.Used/10:
		found.Warn(problem.FillingUp, FullHint(t.Name), "%q is almost full, with %s left", t.Name, free)
	}
	return found
}
