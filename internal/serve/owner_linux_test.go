package serve

import (
	"net"
	"os"
	"strconv"
	"testing"
)

// The kernel lists a closed socket as root's, so anyone could pose as root by closing theirs after sending a request.
func TestClosedPeerHasNoUser(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	local, remote := server.LocalAddr().String(), server.RemoteAddr().String()
	if got := PeerUID(local, remote); got != strconv.Itoa(os.Geteuid()) {
		t.Errorf("the open socket belongs to %q", got)
	}
	client.Close()
	if got := PeerUID(local, remote); got != "" {
		t.Errorf("the closed socket belongs to %q", got)
	}
}
