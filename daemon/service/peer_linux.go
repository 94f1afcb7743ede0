package service

import "golang.org/x/sys/unix"

// socketPeerUID returns the user at the other end of a Unix socket.
func socketPeerUID(fd int) (uid uint32, err error) {
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	return cred.Uid, nil
}
