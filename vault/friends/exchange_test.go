package friends

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"testing"

	"coffer/vault/protocol"
)

// A server names a private address that works. It replaces a new private address, but no public one.
func TestPreferKeepsPublicAddress(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{CurvePreferences: []tls.CurveID{protocol.KeyExchange}}
	server.StartTLS()
	defer server.Close()
	named := server.Listener.Addr().String()

	c := newCircle(t)
	c.s.Servers = []protocol.Server{{
		Confirmation: protocol.Confirmation{Info: server.Certificate().RawSubjectPublicKeyInfo},
		Signed:       protocol.Signed{By: protocol.Public(c.ben)},
	}}
	for reached, want := range map[string]string{"192.168.1.9": named, "ben.example.org": "ben.example.org"} {
		peer := Peer{ID: c.s.Servers[0].ID(), Address: reached}
		if got := c.prefer(t.Context(), peer, []string{named}); got != want {
			t.Errorf("reached at %s: keeps %s, want %s", reached, got, want)
		}
	}
}
