package testuser

import (
	"errors"
	"net"
	"net/http"
	"syscall"
)

// TransportOf returns a transport whose connections belong to the user with an ID. It needs root.
func TransportOf(uid int) *http.Transport {
	dialer := &net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		var chownErr error
		err := c.Control(func(fd uintptr) { chownErr = syscall.Fchown(int(fd), uid, -1) })
		return errors.Join(err, chownErr)
	}}
	return &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}
}

// DiesWithTest returns the attributes of a process that gets a signal when the thread that has started it ends.
// Start the process with [StartProcess]: other tests end threads at any time.
func DiesWithTest(signal syscall.Signal) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: signal}
}
