//go:build linux

package main

import "fmt"

// conclude prints the result of a fully successful command, preceded by a check mark.
func conclude(format string, args ...any) error {
	_, err := fmt.Printf("✓ %s\n", fmt.Sprintf(format, args...))
	return err
}
