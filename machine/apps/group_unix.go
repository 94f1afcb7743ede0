//go:build unix

package apps

import (
	"os"
	"os/exec"
	"syscall"
)

// terminal opens only if this process has a controlling terminal. Tests replace it.
var terminal = "/dev/tty"

// newGroup makes cmd start a process group for [stopGroup]. In a terminal it does nothing, because only the foreground
// group can prompt for a password.
func newGroup(cmd *exec.Cmd) {
	if tty, err := os.Open(terminal); err == nil {
		defer tty.Close()
		return
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
}

// stopGroup sends SIGTERM to the processes that cmd has left in its own process group, if it had one. Unlike systemd, it
// cannot reach a daemon that has left the group.
func stopGroup(cmd *exec.Cmd) {
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) // it fails if nothing is left
	}
}
