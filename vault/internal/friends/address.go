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

// addressBook holds server addresses, which are only hints because TLS authenticates the server. Each source has
// separate entries, so that a hostile server cannot evict correct addresses. The maps are keyed by owner, since a
// replacement server often takes over its predecessor's address.
type addressBook struct {
	_          struct{}                        `cbor:",toarray"`
	Working    map[protocol.PublicKey]string   // the last working address
	Observed   map[protocol.PublicKey]string   // the address that the server connected from
	Advertised map[protocol.PublicKey][]string // the addresses that the server advertised
	Manual     []string                        // by the user, or passed on by the owner of this server; newest first
}

// thisServer is the key under which a server keeps its public address in [addressBook.Advertised]. Its owner's key may
// still have the addresses of a predecessor.
var thisServer protocol.PublicKey

// set stores a value in a map that may be nil.
func set[V any](m *map[protocol.PublicKey]V, key protocol.PublicKey, value V) {
	if *m == nil {
		*m = make(map[protocol.PublicKey]V)
	}
	(*m)[key] = value
}

// validAddresses returns the first n distinct valid addresses.
func validAddresses(n int, addresses ...string) (valid []string) {
	for _, address := range addresses {
		_, err := protocol.HostPort(address)
		if err == nil && len(valid) < n && !slices.Contains(valid, address) {
			valid = append(valid, address)
		}
	}
	return valid
}

// AddAddresses prepends user-supplied addresses to the address book. It drops invalid ones and keeps at most
// [protocol.MaxAddresses].
func (v *Vault) AddAddresses(addresses ...string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Book.Manual = validAddresses(protocol.MaxAddresses, slices.Concat(addresses, v.state.Book.Manual)...)
}

// Addresses returns up to [protocol.MaxAddresses] server addresses to advertise to other machines. The arguments come
// first, followed by the addresses of the members' servers and then the addresses that the user entered.
func (v *Vault) Addresses(first ...string) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	book := &v.state.Book

	all := slices.Clone(first)
	for _, friend := range v.membership().Friends {
		all = append(all, book.Working[friend.Key], book.Observed[friend.Key])

		// A server's first advertised address is its own.
		if advertised := book.Advertised[friend.Key]; len(advertised) > 0 {
			all = append(all, advertised[0])
		}
	}
	all = append(all, book.Manual...)
	return validAddresses(protocol.MaxAddresses, all...)
}

// AddressesForOwnServer returns the addresses that a laptop sends to its owner's server. public is that server's public
// address, or "". It is listed twice, which marks it as the recipient's own in a way that older servers ignore.
func (v *Vault) AddressesForOwnServer(public string) []string {
	if public == "" {
		return v.Addresses()
	}
	return append([]string{public}, v.Addresses(public)...)
}

// addFromOwner stores the result of [Vault.AddressesForOwnServer], and reports whether it was new. The public address
// stays until the owner sends another, because a recovered laptop does not know it.
func (b *addressBook) addFromOwner(addresses []string) (changed bool) {
	if manual := validAddresses(protocol.MaxAddresses, addresses...); len(manual) > 0 {
		changed = !slices.Equal(manual, b.Manual)
		b.Manual = manual
	}

	if len(addresses) > 1 && addresses[0] == addresses[1] {
		public := validAddresses(1, addresses[0])
		changed = changed || !slices.Equal(public, b.Advertised[thisServer])
		set(&b.Advertised, thisServer, public)
	}
	return changed
}

// maxOwnAddresses is how many of the addresses that a server advertises can be its own. They come first.
const maxOwnAddresses = 2

// Advertise returns the addresses that a server reports to a caller, starting with its own. These are the configured
// one, and the public one that its owner has given it, which comes first unless the caller is in the home network.
func (v *Vault) Advertise(configured string, caller netip.Addr) []string {
	public := v.publicAddress()
	if caller.Unmap().IsPrivate() && !IsPrivate(public) {
		return v.Addresses(configured, public)
	}
	return v.Addresses(public, configured)
}

// publicAddress returns the address that the owner has given this server, or "".
func (v *Vault) publicAddress() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	if own := v.state.Book.Advertised[thisServer]; len(own) > 0 {
		return own[0]
	}
	return ""
}

// Fallbacks returns the addresses at which a server tries another one if the stored address fails: those that it
// advertises as its own, which no third party can displace, and the one from which it last called.
func (v *Vault) Fallbacks(id protocol.ServerID) []string { return v.fallbacks(id, false) }

// fallbacks implements [Vault.Fallbacks]. A client also tries the addresses that the user has entered, such as those on
// the card, and all that any server advertises. A server does not, because strangers can make it send requests.
func (v *Vault) fallbacks(id protocol.ServerID, isClient bool) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	book := &v.state.Book

	var all []string
	for _, owner := range v.owners(id) {
		advertised := book.Advertised[owner]
		all = append(all, advertised[:min(len(advertised), maxOwnAddresses)]...)
		all = append(all, book.Observed[owner])
	}
	if isClient {
		all = append(all, book.Manual...)
		for _, choice := range v.state.Servers {
			all = append(all, book.Advertised[choice.Signed.By]...)
		}
	}

	// Skip the address that has failed, and those at which other servers answer.
	for _, choice := range v.state.Servers {
		all = slices.DeleteFunc(all, func(address string) bool { return address == book.Working[choice.Signed.By] })
	}
	return validAddresses(len(all), all...)
}

// SetWorking stores the address at which a server has just answered.
func (v *Vault) SetWorking(id protocol.ServerID, address string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, owner := range v.owners(id) {
		set(&v.state.Book.Working, owner, address)
	}
}

// candidateAddresses returns the addresses at which to look for the vault's servers. The first list has each server's
// last working address. The second adds user-supplied addresses and hints from servers. To include the servers of
// nonmembers, pass their owners' keys.
func (v *Vault) candidateAddresses(others []protocol.PublicKey) (best, all []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	book := &v.state.Book

	keys := slices.Clone(others)
	for _, friend := range v.membership().Friends {
		keys = append(keys, friend.Key)
	}

	var hints []string
	for _, key := range keys {
		best = append(best, book.Working[key])
		hints = append(hints, book.Observed[key])
		hints = append(hints, book.Advertised[key]...)
	}
	all = slices.Concat(best, book.Manual, hints)
	return validAddresses(len(best), best...), validAddresses(len(all), all...)
}

// IsPrivate reports whether an address only works in a home network.
func IsPrivate(address string) bool {
	ip := ipOf(address)
	return ip.IsPrivate() || ip.IsLoopback() || ip.IsLinkLocalUnicast()
}

// IsNumeric reports whether an address is an IP address, and not a name.
func IsNumeric(address string) bool { return ipOf(address).IsValid() }

// ipOf returns the IP in address, or the zero Addr if address has a host name.
func ipOf(address string) netip.Addr {
	host, _ := protocol.HostPort(address)
	a, _ := netip.ParseAddrPort(host)
	return a.Addr()
}

// FormatAddress formats an IP address and port, omitting the port if it is the default.
func FormatAddress(ip netip.Addr, port uint16) string {
	ip = ip.Unmap().WithZone("")
	if strconv.Itoa(int(port)) == protocol.DefaultPort {
		return ip.String()
	}
	return netip.AddrPortFrom(ip, port).String()
}

// DiscoveryRequest is the UDP broadcast that discovers servers on the local network. The reply is just its first
// byte, which rules out amplification attacks.
const DiscoveryRequest = "coffer vault?"

// InHomeNetwork reports whether address is one that a home router assigns, so that [Discover] may find its server after
// the address has changed.
func InHomeNetwork(address string) bool { return ipOf(address).IsPrivate() }

// Discover finds servers on the local network by sending one broadcast and collecting replies for half a second. Anyone
// on that network can reply.
func Discover(ctx context.Context) []string {
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		return nil
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	broadcast := netip.MustParseAddrPort("255.255.255.255:" + protocol.DefaultPort)
	if _, err := conn.WriteToUDPAddrPort([]byte(DiscoveryRequest), broadcast); err != nil {
		return nil
	}

	if err := conn.SetReadDeadline(time.Now().Add(500 * time.Millisecond)); err != nil {
		return nil
	}
	return collectSenders(conn.ReadFromUDPAddrPort)
}

// collectSenders reads UDP packets until a read fails, and returns the addresses of up to [protocol.MaxAddresses]
// senders. It keeps one address per IP, so that a host that replies many times cannot crowd out the others.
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
