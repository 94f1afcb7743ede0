//go:build linux

// Package chaos checks the guarantees in vault/PROTOCOL.md against real coffer-vault processes under fault injection.
// While an attacker guesses passwords, the tests kill and flood servers, cut their network, fill or roll back their
// disks, and make a hostile server the leader.
//
// Each server has its own network namespace, disk and SoftHSM token, so the rest of the machine is unaffected.
package chaos

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

const insideEnv = "COFFER_CHAOS_INSIDE"

// clientAddress is the address of the clients. They are on the bridge that connects the servers.
const clientAddress = "10.77.0.254"

// Isolate re-executes this program in new network and mount namespaces. In the parent, it returns the child's exit
// status with done set. In the child, done is false and the tests can run. Call it first, on the main goroutine.
func Isolate() (status int, done bool, err error) {
	runtime.LockOSThread() // Pdeathsig kills the child when this thread ends
	if os.Getenv(insideEnv) != "" {
		return 0, false, enter()
	}

	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if uid := os.Getuid(); uid != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}

	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode(), true, nil
	}
	return 0, true, err
}

// enter prepares the new namespaces: mounts are not visible outside, and there is a bridge to connect the servers.
func enter() error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("keeping mounts inside: %w", err)
	}
	for _, args := range [][]string{
		{"ip", "link", "set", "lo", "up"},
		{"ip", "link", "add", "br0", "type", "bridge"},
		{"ip", "addr", "add", clientAddress + "/24", "dev", "br0"},
		{"ip", "link", "set", "br0", "up"},
	} {
		if err := run(args...); err != nil {
			return err
		}
	}
	return nil
}

func run(args ...string) error {
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return nil
}
