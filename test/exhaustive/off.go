//go:build !exhaustive

// Package exhaustive shortens long tests: "make test" runs only some of their rounds. "make test-all" builds with the
// tag exhaustive, and runs all rounds.
package exhaustive

// On is true in "make test-all".
const On = false
