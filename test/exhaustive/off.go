//go:build !exhaustive

// Package exhaustive shortens long tests: "make test" runs only some of their rounds. "make test-searches" builds with
// the tag exhaustive, and runs all rounds.
package exhaustive

// On is true with the tag exhaustive.
const On = false
