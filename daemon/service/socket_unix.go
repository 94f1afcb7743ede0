//go:build unix

package service

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"coffer/internal/env"
)

// listenAt opens the control socket at path.
func listenAt(path string) (net.Listener, error) {
	if e, simulated := env.As[Env](); simulated {
		return e.Listen(path)
	}

	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == os.ModeSocket {
		_ = os.Remove(path) // left by a killed service; if this fails, Listen reports it
	}
	l, err := withShortName(path, func(short string) (net.Listener, error) { return net.Listen("unix", short) })
	if err != nil {
		return nil, err
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false) // the short name is no longer valid
	if err := os.Chmod(path, 0o600); err != nil { // until now, only service.control refuses other users
		l.Close()
		return nil, err
	}
	return l, nil
}

// withShortName passes a short alias for path to the callback, because the kernel limits socket paths to 107 bytes.
// The alias goes through an open descriptor of the directory and is valid only during the call.
func withShortName[T any](path string, use func(short string) (T, error)) (result T, err error) {
	if runtime.GOOS != "linux" { // only Linux has such a name
		return use(path)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return result, err
	}
	defer dir.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)))
}

// dial connects to the socket at path.
func dial(ctx context.Context, path string) (net.Conn, error) {
	if e, simulated := env.As[Env](); simulated {
		return e.Dial(ctx, path)
	}

	return withShortName(path, func(short string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", short)
	})
}

// peerUID returns the user ID of the client, which the kernel reports. The permissions of the socket are not enough,
// because some file systems ignore them.
func peerUID(c net.Conn) (uid uint32, err error) {
	if _, simulated := env.As[Env](); simulated {
		return uint32(os.Geteuid()), nil
	}

	u, ok := c.(*net.UnixConn)
	if !ok {
		return 0, errors.New("not a unix socket")
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return 0, err
	}
	var inner error
	err = raw.Control(func(fd uintptr) { uid, inner = socketPeerUID(int(fd)) })
	return uid, errors.Join(err, inner)
}

// isNotRunning reports whether err means that there is no service.
func isNotRunning(err error) bool {
	return errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ECONNREFUSED)
}
