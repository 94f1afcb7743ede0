package node

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// Readings that a fast server completes must neither wait for a slow server nor leave a queue of requests for it.
func TestFloodLeavesNoQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &Node{clients: peerClients{all: make(map[protocol.ServerID]*peerClient)}}
		flood := &peers{node: n, request: httptest.NewRequest(http.MethodPost, "/", nil)}
		fast, slow := protocol.ServerID{1}, protocol.ServerID{2}

		var requests atomic.Int32
		answer := make(chan struct{})
		ask := func(_ context.Context, to route) (*protocol.Counted, error) {
			if to.server == slow {
				requests.Add(1)
				<-answer
			}
			return new(protocol.Counted), nil
		}
		enough := func(reports []ledger.Report) bool { return len(reports) > 0 }
		for range 10 * maxNetworkRequests {
			flood.collect(t.Context(), []protocol.ServerID{fast, slow}, ask, enough)
		}

		synctest.Wait()
		close(answer)
		synctest.Wait()
		if got := requests.Load(); got != maxNetworkRequests {
			t.Errorf("the slow server got %d requests, want %d", got, maxNetworkRequests)
		}
	})
}

// Whoever has a member's address must not be able to report a list in its name, and so complete a quorum.
func TestOtherServerAtMembersAddress(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{CurvePreferences: []tls.CurveID{protocol.KeyExchange}}
	server.StartTLS()
	defer server.Close()
	actual := protocol.KeyHash(server.Certificate().RawSubjectPublicKeyInfo)

	clients := peerClients{all: make(map[protocol.ServerID]*peerClient)}
	for _, id := range []protocol.ServerID{actual, {1}} {
		response, err := clients.get(id, nil).Get(server.URL)
		if err == nil {
			response.Body.Close()
		}
		if (err == nil) != (id == actual) {
			t.Errorf("a call to member %x returns %v", id, err)
		}
	}
}
