// Package app implements coffer's user-level operations: setup, recovery, restores, and the management of keys,
// passwords, friends (the members of a vault), heirs and targets. The CLI and the web UI are its two front ends.
//
// Each operation is a method of [App] that asks questions and reports progress through an [ask.Frontend] supplied by
// the front end, so the same code runs in a terminal, a browser or a test. A flow is an operation packaged for
// interactive use (see [Flow]).
//
// Messages go through the methods in tell.go and carry a tone, leaving their presentation to the front end. Next
// steps are suggested as actions, which the CLI prints as commands and the web UI shows as buttons. A gap is a known
// reason why a result is incomplete; an operation reports its gaps and then returns them as an error (see
// [SplitGaps]).
//
// Operations with a machine-readable result return a pointer to it. It is nil if the operation failed before there
// was anything to report, and may otherwise accompany an error.
package app

import (
	"io"

	"coffer/internal/ask"
	"coffer/machine"
)

// App runs operations for one user of one front end. It is not safe for concurrent use.
type App struct {
	ConfigFile string
	Frontend   ask.Frontend

	// Interactive is set if a user is available to answer questions. Otherwise all answers must come from options.
	Interactive bool

	// Stdin is read in place of the file "-".
	Stdin io.Reader

	// NewMeter returns a display for the progress of long work. If it is nil, Frontend shows the progress.
	NewMeter func(name string) Meter

	diskHolds *machine.DiskHolds // the disks that a flow has used; nil in a command
}
