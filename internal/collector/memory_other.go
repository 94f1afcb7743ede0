//go:build !linux

package collector

// machineMemory returns 0, which means unknown. Very small machines run Linux.
func machineMemory() int64 { return 0 }
