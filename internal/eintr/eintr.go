// Package eintr repeats system calls that a signal has interrupted. The Go runtime sends signals all the time, and network and
// FUSE file systems fail with EINTR although the handlers ask for a restart.
package eintr

import "syscall"

// Retry calls call until it returns something other than EINTR.
func Retry(call func() error) error {
	for {
		if err := call(); err != syscall.EINTR {
			return err
		}
	}
}

// RetryInt is like [Retry], for a system call that returns a number.
func RetryInt(call func() (int, error)) (n int, err error) {
	err = Retry(func() error {
		n, err = call()
		return err
	})
	return n, err
}
