package collector

import (
	"runtime"
	"runtime/metrics"
	"testing"
)

// The limit follows the live heap, up and down.
func TestLimit(t *testing.T) {
	t.Setenv("GOGC", "")
	Limit()
	await := func(want uint64) {
		now := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for metrics.Read(now); now[0].Value.Uint64() != want; metrics.Read(now) {
			runtime.GC()
		}
	}

	large := make([]byte, 10*minGarbage)
	await(minPercent)
	runtime.KeepAlive(large)
	await(maxPercent)
}
