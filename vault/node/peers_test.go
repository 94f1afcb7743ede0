package node

import (
	"context"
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
		ask := func(_ context.Context, server protocol.ServerID) (*protocol.Counted, error) {
			if server == slow {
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
