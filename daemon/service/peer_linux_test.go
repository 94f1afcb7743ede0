package service

import (
	"bufio"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/internal/serve"
	"coffer/test/need"
)

// Another user is refused even by a socket without permissions, such as an abstract one.
func TestOtherUserIsRefused(t *testing.T) {
	need.Root(t)
	runtime.LockOSThread() // a raw system call changes the user of this thread alone
	defer runtime.UnlockOSThread()
	defer unix.RawSyscall(unix.SYS_SETRESUID, 0, 0, 0)
	if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, 0, 4242, 0); errno != 0 {
		t.Fatal(errno)
	}
	for _, handler := range []http.Handler{http.HandlerFunc(new(service).control), loginLinksHandler(nil)} {
		l, err := net.Listen("unix", "@"+rand.Text())
		must(t, err)
		go serve.Server{Handler: handler}.Run(t.Context(), l)
		c, err := net.Dial("unix", l.Addr().String())
		must(t, err)
		defer c.Close()
		_, err = io.WriteString(c, "POST /status HTTP/1.0\r\n\r\n")
		must(t, err)
		if response, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || response.StatusCode != http.StatusForbidden {
			t.Errorf("got %+v, %v", response, err)
		}
	}
}
