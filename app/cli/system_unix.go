//go:build unix

package cli

import (
	"io"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// disableEcho makes the terminal hide what the user types.
func disableEcho(fd int) error {
	t, err := unix.IoctlGetTermios(fd, termGet)
	if err != nil {
		return err
	}
	t.Lflag &^= unix.ECHO
	return unix.IoctlSetTermios(fd, termSet, t)
}

// enableEscapes reports whether a terminal understands escape codes, for example for colours. On Unix, each terminal
// does. Only Windows has consoles without them.
func enableEscapes(io.Writer) bool { return true }

// closeConsole does nothing. Only Windows opens a console window after a double-click, which coffer must close.
func closeConsole() {}

// detachSession gives cmd its own session, so that Ctrl-C and a closed terminal do not end it.
func detachSession(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }
