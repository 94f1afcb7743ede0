package bucket

import (
	"context"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"coffer/test/need"
)

// Without TLS, only a program of the same user gets a request. The test must run as root.
func TestOtherUser(t *testing.T) {
	need.Slow(t)
	need.Root(t)
	g := newFixture(t).settings
	for _, address := range []string{"127.0.0.1:0", ":0"} {
		for _, user := range []int{0, 12345} {
			l := must(net.Listen("tcp", address))
			defer l.Close()
			g.Listen, g.TLSCert = l.Addr().String(), ""
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := dialSameUser(ctx, "tcp", strings.TrimPrefix(g.URL(), "http://")); err == nil {
				t.Errorf("%s: a connection that nobody has accepted was trusted", address)
			}
			var asked atomic.Bool
			go func() {
				runtime.LockOSThread() // the thread ends with the goroutine
				syscall.Setfsuid(user)
				http.Serve(l, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked.Store(true) }))
			}()
			if _, err := connect(t.Context(), g, "photos", true); asked.Load() != (user == 0) || (err == nil) != (user == 0) {
				t.Errorf("user %d at %s: asked: %v; %v", user, address, asked.Load(), err)
			}
		}
	}
}
