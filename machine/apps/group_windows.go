package apps

import "os/exec"

// On Windows, coffer does not track the processes that a command leaves behind.

func newGroup(*exec.Cmd)  {}
func stopGroup(*exec.Cmd) {}
