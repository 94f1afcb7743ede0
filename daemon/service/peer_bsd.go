//go:build darwin || freebsd

package service

import "golang.org/x/sys/unix"

// socketPeerUID returns the user at the other end of a Unix socket.
func socketPeerUID(fd int) (uid uint32, err error) {
	cred, err := unix.GetsockoptXucred(fd, 0, unix.LOCAL_PEERCRED) // 0 is SOL_LOCAL
	if err != nil {
		return 0, err
	}
	return cred.Uid, nil
}
