package friends

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"coffer/vault/protocol"
)

// withBensServer returns a vault in which Ben has a server that runs, and this server at its loopback address.
func withBensServer(t *testing.T) (*testVault, Peer) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{CurvePreferences: []tls.CurveID{protocol.KeyExchange}}
	server.StartTLS()
	t.Cleanup(server.Close)

	c := newTestVault(t)
	c.state.Servers = []protocol.ServerChoice{{
		Confirmation: protocol.Confirmation{PublicKeyInfo: server.Certificate().RawSubjectPublicKeyInfo},
		Signed:       protocol.Signed{By: protocol.Public(c.ben)},
	}}
	return c, Peer{ID: c.state.Servers[0].ID(), Address: server.Listener.Addr().String()}
}

// A server names a private address that works. It replaces a new private address, but no public one.
func TestPreferKeepsPublicAddress(t *testing.T) {
	c, server := withBensServer(t)
	named := server.Address
	for reached, want := range map[string]string{"192.168.1.9": named, "ben.example.org": "ben.example.org"} {
		if got := c.preferredAddress(t.Context(), Peer{ID: server.ID, Address: reached}, []string{named}); got != want {
			t.Errorf("reached at %s: keeps %s, want %s", reached, got, want)
		}
	}
}

// The name of a server has failed once, so the machine has stored a relay. It returns to the name.
func TestRelayLeavesCardWhenNameWorks(t *testing.T) {
	c, server := withBensServer(t)
	name := strings.Replace(server.Address, "127.0.0.1", "localhost", 1)
	relay := Peer{ID: server.ID, Address: "mallory.example.org"}
	c.recordAddress(&relay, nil)

	// On a busy machine, an attempt may take too long.
	for range 100 {
		if c.preferredAddress(t.Context(), relay, []string{name}) == name {
			return
		}
	}
	t.Error("the relay stays")
}
