//go:build linux

package main

import "fmt"

// conclude prints, with a tick, the result of a command that has worked completely.
func conclude(format string, args ...any) {
	fmt.Printf("✓ %s\n", fmt.Sprintf(format, args...))
}
