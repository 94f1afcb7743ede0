package friends

import (
	"net/netip"
	"os"
	"slices"
	"testing"

	"coffer/vault/protocol"
)

func TestDiscoveryKeepsOneAddressPerHost(t *testing.T) {
	var senders []netip.AddrPort
	for port := range uint16(protocol.MaxAddresses) {
		senders = append(senders, netip.AddrPortFrom(netip.MustParseAddr("192.168.1.66"), 1000+port))
	}
	senders = append(senders, netip.MustParseAddrPort("192.168.1.2:"+protocol.DefaultPort))

	found := collectSenders(func([]byte) (int, netip.AddrPort, error) {
		if len(senders) == 0 {
			return 0, netip.AddrPort{}, os.ErrDeadlineExceeded
		}
		next := senders[0]
		senders = senders[1:]
		return 1, next, nil
	})
	if want := []string{"192.168.1.66:1000", "192.168.1.2"}; !slices.Equal(found, want) {
		t.Errorf("got %q, want %q", found, want)
	}
}

func TestAdvertise(t *testing.T) {
	const configured = "192.168.1.2"
	atHome, outside := netip.MustParseAddr("192.168.1.7"), netip.MustParseAddr("203.0.113.7")
	server, laptop := newTestVault(t), newTestVault(t)
	laptop.AddAddresses("cleo.example.org")

	for _, step := range []struct {
		public string
		caller netip.Addr
		want   []string
	}{
		{"", outside, []string{configured, "cleo.example.org"}},
		{"ben.example.org", outside, []string{"ben.example.org", configured}},
		{"ben.example.org", atHome, []string{configured, "ben.example.org"}},
		{"", outside, []string{"ben.example.org", configured}}, // from a recovered laptop
		{"10.8.0.2", netip.MustParseAddr("10.8.0.1"), []string{"10.8.0.2", configured}},
	} {
		server.state.Book.addFromOwner(laptop.AddressesForOwnServer(step.public))
		if got := server.Advertise(configured, step.caller)[:2]; !slices.Equal(got, step.want) {
			t.Errorf("%+v: got %q", step, got)
		}
	}
}
