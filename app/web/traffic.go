package web

import (
	"fmt"
	"math"

	"coffer/daemon"
	"coffer/internal/calendar"
)

// trafficView draws the traffic of the S3 gateway.
type trafficView struct{ daemon.Traffic }

// CoversDay reports whether the gateway has been running in all the hours of the chart.
func (v trafficView) CoversDay() bool { return len(v.Hours) > 0 && !v.Since.After(v.Hours[0].Start) }

// Total returns the sums of all hours.
func (v trafficView) Total() (sum daemon.TrafficHour) {
	for _, h := range v.Hours {
		sum.Requests += h.Requests
		sum.Failed += h.Failed
		sum.Refused += h.Refused
		sum.Received += h.Received
		sum.Sent += h.Sent
		sum.CacheHits += h.CacheHits
		sum.CacheMisses += h.CacheMisses
	}
	return sum
}

// HitRate returns the share of the downloads that the cache has answered, such as "87%", or "" if none could use it. It rounds
// down, so that 100% means all.
func (v trafficView) HitRate() string {
	total := v.Total()
	downloads := total.CacheHits + total.CacheMisses
	if downloads == 0 {
		return ""
	}
	return fmt.Sprintf("%d%%", 100*total.CacheHits/downloads)
}

// Scale returns the number of requests at the top of the chart, which is the busiest hour rounded up to one digit.
func (v trafficView) Scale() int64 {
	most := int64(10)
	for _, h := range v.Hours {
		most = max(most, h.Requests)
	}
	unit := int64(math.Pow10(int(math.Log10(float64(most)))))
	return (most + unit - 1) / unit * unit
}

// hourBar is one hour in a chart. X and Middle are percentages.
type hourBar struct {
	daemon.TrafficHour
	X, Middle float64
	Y, Height int64
	Time      string
	Labelled  bool
}

// Bars returns the bars of a chart with the given height.
func (v trafficView) Bars(height int64) (all []hourBar) {
	scale, n := v.Scale(), int64(len(v.Hours))
	for i, h := range v.Hours {
		start := h.Start.In(calendar.Zone())
		b := hourBar{TrafficHour: h, Time: start.Format("15:04"), X: percent(int64(i), n), Middle: percent(2*int64(i)+1, 2*n)}
		if h.Requests > 0 {
			const visible = 2
			b.Height = max(visible, height*h.Requests/scale)
		}
		b.Y = height - b.Height

		// A label at either end would be cut off.
		b.Labelled = start.Hour()%6 == 0 && i > 0 && i < len(v.Hours)-1
		all = append(all, b)
	}
	return all
}
