package system

import (
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/internal/serve"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Containers reach a local listener, even if their bridge appears later. Neighbours do not, by any address.
func TestLocal(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "ip", "curl")
	if !testuser.Isolate(t, "--net") {
		return
	}
	l, err := net.Listen("tcp", "0.0.0.0:80")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var refused atomic.Int32
	go http.Serve(serve.Local(l, func(net.Addr) { refused.Add(1) }), http.NotFoundHandler())
	m := testuser.New(t)
	m.Sh(`mount -t tmpfs run /run; ip link set lo up
join() { # a machine, the interface that leads to it, their network, and the length of its prefix
	ip netns add $1
	ip link add $2 type veth peer name eth0 netns $1
	ip addr add $3.1/$4 dev $2; ip link set $2 up
	ip -n $1 addr add $3.2/$4 dev eth0; ip -n $1 link set eth0 up; ip -n $1 route add default via $3.1
}
join docker docker0 172.17.0 16; join compose br-0123456789ab 172.18.0 16; join podman podman1 10.89.0 24
join neighbour br-lan 192.168.1 24; join overlap eth1 172.17.5 24
join shadowed docker1 172.19.0 16; join twin eth2 172.19.0 24
for pair in docker:docker0 neighbour:br-lan; do
	ip -6 addr flush dev ${pair#*:}; ip addr add fe80::1/64 dev ${pair#*:} nodad
	ip -n ${pair%:*} -6 addr flush dev eth0; ip -n ${pair%:*} addr add fe80::2/64 dev eth0 nodad
done`)
	for _, tt := range []struct {
		from, to string
		want     bool
	}{
		{"", "127.0.0.1", true}, {"", "192.168.1.1", true},
		{"docker", "172.17.0.1", true}, {"compose", "172.17.0.1", true}, {"podman", "10.89.0.1", true},
		{"neighbour", "192.168.1.1", false}, {"neighbour", "172.17.0.1", false}, {"overlap", "172.17.0.1", false},

		// A bridge and the interface of the neighbour have the same address.
		{"twin", "172.19.0.1", false}, {"neighbour", "[fe80::1%eth0]", false}, {"docker", "[fe80::1%eth0]", true},
	} {
		if m.Wrapper = nil; tt.from != "" {
			m.Wrapper = []string{"ip", "netns", "exec", tt.from}
		}
		before := refused.Load()
		out, errOut, _ := m.Run("curl", "-gsS", tt.to)
		if strings.Contains(out, "404") != tt.want || (refused.Load() == before) != tt.want {
			t.Errorf("from %q to %s: %s%s", tt.from, tt.to, out, errOut)
		}
	}
}
