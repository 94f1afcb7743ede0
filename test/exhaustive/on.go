//go:build exhaustive

package exhaustive

// On is true in "make test-all".
const On = true
