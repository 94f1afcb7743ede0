package testuser

import (
	"errors"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// Process is a program in the background.
type Process struct {
	Cmd *exec.Cmd

	t    testing.TB
	log  *os.File // not a pipe, because children of the program may keep it open
	done chan struct{}
}

// StartProcess starts cmd, and stops it at the end of the test. If the test fails, it shows the end of the output. If the
// test process dies, the program is killed, unless cmd has its own SysProcAttr.
func StartProcess(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	log, err := os.CreateTemp("", "coffer-test-log")
	must(t, err)
	must(t, os.Remove(log.Name()))
	p, started := &Process{cmd, t, log, make(chan struct{})}, make(chan error)
	cmd.Stdout, cmd.Stderr = log, log
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = DiesWithTest(syscall.SIGKILL)
	}
	go func() {
		runtime.LockOSThread() // Pdeathsig fires when the starting thread ends, so no other goroutine may end it
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // Wait returns the status
		close(p.done)
	}()
	must(t, <-started)
	t.Cleanup(func() {
		defer log.Close()
		p.Stop()
		if text := p.Log(); t.Failed() && text != "" {
			t.Logf("%.200s:\n%s", cmd, text[max(0, len(text)-4000):])
		}
	})
	return p
}

// Log returns the output so far.
func (p *Process) Log() string {
	text, _ := io.ReadAll(io.NewSectionReader(p.log, 0, math.MaxInt64))
	return string(text)
}

// Exited reports whether the program has ended.
func (p *Process) Exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Wait waits for the end of the program, and returns its exit status, or -1 after a signal.
func (p *Process) Wait() int {
	<-p.done
	return p.Cmd.ProcessState.ExitCode()
}

// Signal sends a signal, unless the program has ended.
func (p *Process) Signal(s os.Signal) { _ = p.Cmd.Process.Signal(s) }

// Kill simulates a crash by sending SIGKILL, and waits for the program to exit.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	p.Wait()
}

// Stop ends the program as systemd does, and returns its exit status.
func (p *Process) Stop() int {
	p.Signal(syscall.SIGTERM)
	defer time.AfterFunc(30*time.Second, p.Kill).Stop()
	return p.Wait()
}

// WaitUntil is like [Eventually], but fails at once if the program ends.
func (p *Process) WaitUntil(what string, ok func() bool) {
	p.t.Helper()
	Eventually(p.t, what, func() bool {
		p.t.Helper()
		ended, done := p.Exited(), ok()
		if ended && !done {
			p.t.Fatalf("waiting for %s: %s has ended", what, p.Cmd.Path)
		}
		return done
	})
}

// Timeout limits all waits of this package. It is long, because the machine may be busy.
var Timeout = 5 * time.Minute

// Retry calls f until it returns nil, backing off because f may be expensive.
func Retry(t testing.TB, what string, f func() error) {
	t.Helper()
	for start := time.Now(); ; time.Sleep(min(time.Millisecond+time.Since(start)/8, 500*time.Millisecond)) {
		if err := f(); err == nil {
			return
		} else if time.Since(start) > Timeout {
			t.Fatalf("waiting for %s: after %v: %v", what, Timeout, err)
		}
	}
}

// Eventually calls ok until it returns true.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	Retry(t, what, func() error {
		if !ok() {
			return errors.New("it has not happened")
		}
		return nil
	})
}

// FreeAddress returns a loopback address for a program to listen on. No other test gets the port for a minute.
func FreeAddress(t testing.TB) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	// Closing the server side first leaves the port in TIME_WAIT, during which Linux does not assign it
	// automatically.
	client, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	defer client.Close()
	server, err := l.Accept()
	must(t, err)
	must(t, server.Close())
	return l.Addr().String()
}
