package friends

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"coffer/vault/protocol"
)

// addressBook contains addresses. They are only hints, because TLS finds the right server. Each source has its own
// entries, so a hostile server cannot displace true addresses. The keys are owner keys, because a new server often has
// the address of the old one.
type addressBook struct {
	_       struct{}                        `cbor:",toarray"`
	Reached map[protocol.PublicKey]string   // the address that has worked last
	Seen    map[protocol.PublicKey]string   // from which this person's server has called
	Told    map[protocol.PublicKey][]string // what this person's server has said
	Typed   []string                        // by the user, or passed on by the owner of this server; newest first
}

// set stores a value in a map that may be nil.
func set[V any](m *map[protocol.PublicKey]V, key protocol.PublicKey, value V) {
	if *m == nil {
		*m = make(map[protocol.PublicKey]V)
	}
	(*m)[key] = value
}

// validAddresses returns the first n valid addresses, each once.
func validAddresses(n int, addresses ...string) (valid []string) {
	for _, address := range addresses {
		_, err := protocol.HostPort(address)
		if err == nil && len(valid) < n && !slices.Contains(valid, address) {
			valid = append(valid, address)
		}
	}
	return valid
}

// AddAddresses adds addresses that a user has typed, before the older ones. It drops invalid addresses, and keeps at
// most [protocol.MaxAddresses].
func (v *Vault) AddAddresses(addresses ...string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.facts.Book.Typed = validAddresses(protocol.MaxAddresses, slices.Concat(addresses, v.facts.Book.Typed)...)
}

// Addresses returns the addresses that this machine passes on to others, at most [protocol.MaxAddresses]. The list
// begins with first, continues with the addresses of each friend's server, and ends with the typed addresses.
func (v *Vault) Addresses(first ...string) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	book := &v.facts.Book

	all := slices.Clone(first)
	for _, friend := range v.membership().Friends {
		all = append(all, book.Reached[friend.Key], book.Seen[friend.Key])

		// A server names itself first.
		if told := book.Told[friend.Key]; len(told) > 0 {
			all = append(all, told[0])
		}
	}
	all = append(all, book.Typed...)
	return validAddresses(protocol.MaxAddresses, all...)
}

// candidateAddresses returns the addresses at which to look for the servers of the friends, and of the owner keys in
// others. The list best has the address that has worked last for each server. The list all adds the typed addresses and
// the hints from servers.
func (v *Vault) candidateAddresses(others []protocol.PublicKey) (best, all []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	book := &v.facts.Book

	keys := slices.Clone(others)
	for _, friend := range v.membership().Friends {
		keys = append(keys, friend.Key)
	}

	var hints []string
	for _, key := range keys {
		best = append(best, book.Reached[key])
		hints = append(hints, book.Seen[key])
		hints = append(hints, book.Told[key]...)
	}
	all = slices.Concat(best, book.Typed, hints)
	return validAddresses(len(best), best...), validAddresses(len(all), all...)
}

// IsPrivate reports whether an address only works in a home network.
func IsPrivate(address string) bool {
	ip := ipOf(address)
	return ip.IsPrivate() || ip.IsLoopback() || ip.IsLinkLocalUnicast()
}

// IsNumeric reports whether an address is an IP address, and not a name.
func IsNumeric(address string) bool { return ipOf(address).IsValid() }

// ipOf returns the zero address for a name.
func ipOf(address string) netip.Addr {
	host, _ := protocol.HostPort(address)
	a, _ := netip.ParseAddrPort(host)
	return a.Addr()
}

// FormatAddress returns the shortest form of an address.
func FormatAddress(ip netip.Addr, port uint16) string {
	ip = ip.Unmap().WithZone("")
	if strconv.Itoa(int(port)) == protocol.DefaultPort {
		return ip.String()
	}
	return netip.AddrPortFrom(ip, port).String()
}

// DiscoveryRequest is the UDP message that asks for servers in the home network. The answer is its first byte, so
// nobody can use a server to amplify traffic.
const DiscoveryRequest = "coffer vault?"

// discover returns the addresses of the servers in the home network.
//
// It sends one broadcast, and collects the senders of the answers for half a second.
func discover(ctx context.Context) []string {
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		return nil
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	broadcast := netip.MustParseAddrPort("255.255.255.255:" + protocol.DefaultPort)
	conn.WriteToUDPAddrPort([]byte(DiscoveryRequest), broadcast)

	conn.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
	return collectSenders(conn.ReadFromUDPAddrPort)
}

// collectSenders calls read until it fails, and returns at most [protocol.MaxAddresses] senders. It takes one address
// of each host, so that a host with many answers cannot displace the others.
func collectSenders(read func([]byte) (int, netip.AddrPort, error)) (found []string) {
	seen := make(map[netip.Addr]bool)
	for len(found) < protocol.MaxAddresses {
		_, from, err := read(make([]byte, 1))
		if err != nil {
			break
		}
		if !seen[from.Addr()] {
			seen[from.Addr()] = true
			found = append(found, FormatAddress(from.Addr(), from.Port()))
		}
	}
	return found
}
