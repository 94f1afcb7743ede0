package collector

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"
)

// A vault server never calls Tune, and must not keep the ballast either. This test has to run before TestTune.
func TestBallastIsReleased(t *testing.T) {
	runtime.GC()
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	if n := live[0].Value.Uint64(); n > 8<<20 {
		t.Errorf("%d bytes are live", n)
	}
}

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
