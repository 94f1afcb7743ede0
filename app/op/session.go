package op

import (
	"io"
	"os"
	"os/user"

	"coffer/internal/ask"
	"coffer/machine"
)

// A Session connects operations with one user of one front end. The front end fills in its fields, and no operation
// changes them. It is not safe for concurrent use.
type Session struct {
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

// HasDesktop reports whether this process runs in a session of X11 or Wayland.
func HasDesktop() bool {
	hasDisplay := os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != ""
	return hasDisplay && os.Getenv("XDG_RUNTIME_DIR") != ""
}

// UserName returns the name of the account that runs this process, or "" if it is unknown.
func UserName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return ""
}
