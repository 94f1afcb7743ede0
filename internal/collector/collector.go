// Package collector tunes the garbage collector to reduce memory use.
//
// By default, Go lets the heap grow to twice its live size. When coffer's heap is large, it consists mostly of
// pointer-free buffers and tables that the collector does not scan, so collecting more often costs little and saves a
// lot of memory.
package collector

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"coffer/internal/collector/early"
)

// The heap may grow by a fifth of its live size or by minGarbage bytes, whichever is more, but never beyond Go's
// default. A low memory limit would make the collector thrash as the live heap approached it.
const (
	minPercent = 20
	maxPercent = 100
	minGarbage = 24 << 20
)

// The ballast has done its work once a collection has counted it. It is released here because not every program calls [Tune].
func init() { early.Ballast = nil }

// Tune arranges for the GC percentage to be adjusted after every collection, unless GOGC is set. Unless GOMEMLIMIT is
// set, it also makes the collector work harder before the machine runs out of memory. Call it once, from main.
func Tune() {
	if total := machineMemory(); total > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(total / 3 * 2) // the rest is for the program's code and the system
	}
	if os.Getenv("GOGC") == "" {
		adjustAfterCollection()
	}
}

// LowMemory reports whether the process must stay below 512 MiB, because of GOMEMLIMIT or the limit that [Tune] has set.
// Callers then trade speed for memory, since the collector cannot free buffers that are in use.
func LowMemory() bool { return debug.SetMemoryLimit(-1) < 512<<20 }

// adjust sets the GC percentage for the current live heap and schedules itself to run after the next collection. The
// parameter is required by [runtime.AddCleanup].
func adjust(struct{}) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(percent(live[0].Value.Uint64()))
	adjustAfterCollection()
}

func adjustAfterCollection() {
	// The next collection frees this object. It contains a pointer so that the allocator does not batch it with
	// others.
	runtime.AddCleanup(new(*byte), adjust, struct{}{})
}

// percent returns the GOGC value for a live heap of the given size in bytes. It aims for a fixed amount of garbage
// between collections, within lower and upper bounds on the percentage.
func percent(live uint64) int {
	return int(min(max(100*minGarbage/max(live, 1), minPercent), maxPercent))
}
