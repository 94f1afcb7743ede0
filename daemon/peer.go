package daemon

import (
	"errors"
	"net/http"
	"os"

	"coffer/internal/serve"
)

// ErrNotOwner means that another user sent the request.
var ErrNotOwner = errors.New("the control socket is for its owner")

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
