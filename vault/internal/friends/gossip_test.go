package friends

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/vault/protocol"
)

// withBensServer returns a vault in which Ben has a server that runs, and this server at its loopback address.
func withBensServer(t *testing.T) (*testVault, Peer) {
	return withBensAnswer(t, func() any { return nil })
}

// withBensAnswer is like [withBensServer], and the server responds to each request with the result of answer.
func withBensAnswer(t *testing.T, answer func() any) (*testVault, Peer) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Write(protocol.Encode(answer()))
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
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

// A relay has won the race while the server restarted. The server names no public address, but the stored one works again.
func TestStoredAddressOutlastsRestart(t *testing.T) {
	c, server := withBensServer(t)
	c.recordAddress(&server, nil)
	relay := Peer{ID: server.ID, Address: "mallory.example.org"}

	// On a busy machine, an attempt may take too long.
	for range 100 {
		if c.preferredAddress(t.Context(), relay, []string{"192.168.1.9"}) == server.Address {
			return
		}
	}
	t.Error("the relay replaces the address")
}

// A server takes part in a renewal only if it has shown that the current membership and servers are on its disk.
func TestPullShowsStoredServers(t *testing.T) {
	var page atomic.Pointer[protocol.GossipResponse]
	c, ben := withBensAnswer(t, func() any { return page.Load() })
	c.choose(c.anna, c.confirm(c.anna))

	// After the membership, items has the choices of Ben and Anna, and pushed those of Anna and Ben.
	items, pushed := c.Items(), c.ServerItems()
	current, full := protocol.Status{Membership: 1}, protocol.Status{Membership: 1, Full: true}
	for what, test := range map[string]struct {
		page   protocol.GossipResponse
		pushed []string
		want   bool
	}{
		"everything":            {protocol.GossipResponse{Items: items, Status: current}, pushed, true},
		"the same sum":          {protocol.GossipResponse{Sum: c.Sum(), Status: current}, pushed, true},
		"another sum":           {protocol.GossipResponse{Sum: [32]byte{1}, Status: current}, pushed, false},
		"no new choice of Anna": {protocol.GossipResponse{Items: items[:2], Status: current}, pushed[2:], true},
		"a new choice of Ben":   {protocol.GossipResponse{Items: items, Status: current}, pushed[:2], false},
		"a full disk":           {protocol.GossipResponse{Items: items, Status: full}, pushed, false},
	} {
		page.Store(&test.page)
		peer := ben
		peer.knownItems = make(map[string]bool)
		if _, err := c.pullFrom(t.Context(), &peer); err != nil {
			t.Fatal(err)
		}
		if got := peer.HasStoredServers(c.Vault, test.pushed); got != test.want {
			t.Errorf("a server with %s: got %v", what, got)
		}
	}
}

// An impostor at a server's address does not count as a server that has received a change.
func TestOtherServerAtAddress(t *testing.T) {
	c, ben := withBensAnswer(t, func() any { return new(protocol.GossipResponse) })
	for id, want := range map[protocol.ServerID]int{ben.ID: 1, {1}: 0} {
		peers := map[protocol.ServerID]*Peer{ben.ID: {ID: id, Address: ben.Address}}
		if got := c.Push(t.Context(), peers, nil, nil); got != want {
			t.Errorf("%d servers are up to date, want %d", got, want)
		}
	}
}

// A server that returns the client's own proof does not know the pairing code.
func TestPairNeedsServersProof(t *testing.T) {
	var response atomic.Pointer[protocol.PairResponse]
	_, server := withBensAnswer(t, func() any { return response.Load() })
	code := protocol.NewCode()
	for side, want := range map[bool]error{protocol.FromServer: nil, protocol.FromClient: ErrPairingCode} {
		response.Store(&protocol.PairResponse{Proof: protocol.PairingProof(code, server.ID, side)})
		if _, err := server.Pair(t.Context(), code, new(protocol.PairRequest)); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

// The count is the difference between a server's two answers, and is unknown if either is missing.
func TestNewlyStranded(t *testing.T) {
	answers := make(chan any, 2)
	c, ben := withBensAnswer(t, func() any { return <-answers })
	for _, test := range []struct {
		before, after any
		want          uint64
		counted       bool
	}{
		{protocol.Coverage{Stranded: 2}, protocol.Coverage{Stranded: 5}, 3, true},
		{protocol.Coverage{Stranded: 2}, "malformed", 0, false},
		{"malformed", protocol.Coverage{Stranded: 5}, 0, false},
	} {
		answers <- test.before
		answers <- test.after
		got, counted := c.NewlyStranded(t.Context(), map[protocol.ServerID]*Peer{ben.ID: &ben}, ben.ID)
		if got != test.want || counted != test.counted {
			t.Errorf("%+v: got %d, %v", test, got, counted)
		}
	}
}
