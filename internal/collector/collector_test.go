package collector

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"
)

// The limit follows the live heap, up and down.
func TestTune(t *testing.T) {
	t.Setenv("GOGC", "")
	Tune()
	await := func(want uint64) {
		now := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); runtime.GC() {
			metrics.Read(now)
			if now[0].Value.Uint64() == want {
				return
			}
		}
		t.Fatalf("the limit is %d percent, want %d", now[0].Value.Uint64(), want)
	}

	large := make([]byte, 10*minGarbage)
	await(minPercent)
	runtime.KeepAlive(large)
	await(maxPercent)
}
