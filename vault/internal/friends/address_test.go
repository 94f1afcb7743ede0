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
