package node

import (
	"net"

	"coffer/vault/internal/friends"
)

// ServeDiscovery replies to discovery broadcasts on the local network until conn is closed. conn must use the same
// port number as the server.
func ServeDiscovery(conn net.PacketConn) {
	// The extra byte keeps a longer message from looking like the request.
	b := make([]byte, len(friends.DiscoveryRequest)+1)
	for {
		n, from, err := conn.ReadFrom(b)
		if err != nil {
			return
		}
		if string(b[:n]) == friends.DiscoveryRequest {
			_, _ = conn.WriteTo(b[:1], from) // like a lost packet
		}
	}
}
