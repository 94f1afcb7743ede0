package daemon

import (
	"errors"
	"net"
	"net/http"
	"os"

	"coffer/internal/serve"
)

// ErrNotOwner means that another user sent the request.
var ErrNotOwner = errors.New("the control socket is for its owner")

// peer returns the user ID of the client, which the kernel reports. The permissions of the socket are not enough,
// because some file systems ignore them.
func peer(c net.Conn) (uid uint32, err error) {
	u, ok := c.(*net.UnixConn)
	if !ok {
		return 0, errors.New("not a unix socket")
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return 0, err
	}
	var inner error
	err = raw.Control(func(fd uintptr) { uid, inner = peerOf(int(fd)) })
	return uid, errors.Join(err, inner)
}

// trusted reports whether uid is this user or root.
func trusted(uid uint32) bool { return uid == 0 || uid == uint32(os.Geteuid()) }

// onlyOwner accepts requests only from the user of the service and from root.
func onlyOwner(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if uid, err := peer(serve.Conn(r)); err != nil || !trusted(uid) {
			refuse(w, ErrNotOwner)
			return
		}
		h.ServeHTTP(w, r)
	})
}
