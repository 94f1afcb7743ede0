package node

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"coffer/test/testfiles"
	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// The server knows a set of servers that is not on its disk. A renewal must not rely on it before it is.
func TestGossipReportsOnlyStoredServers(t *testing.T) {
	n, err := New(Config{Dir: t.TempDir(), Address: "vault.example", Certificate: tls.Certificate{Leaf: new(x509.Certificate)}})
	testfiles.Must(t, err)
	defer n.ledger.Close()
	example, err := os.ReadFile("../client/testdata/v1/gossip")
	testfiles.Must(t, err)
	vault := new(friends.Vault)
	testfiles.Must(t, vault.UnmarshalBinary(example))
	n.vault.Store(vault)

	isFull := func() bool {
		response, err := n.handleGossip(httptest.NewRequest(http.MethodPost, "https://vault.example", nil), new(protocol.GossipRequest))
		testfiles.Must(t, err)
		return response.Status.Full
	}

	// A folder in its place keeps the file from being written.
	testfiles.Must(t, os.Mkdir(n.gossipFile(), 0o700))
	if !isFull() {
		t.Error("the server does not report that it has failed to store the servers")
	}

	testfiles.Must(t, os.Remove(n.gossipFile()))
	if isFull() {
		t.Error("the server does not try again")
	}
	if _, err := os.Stat(n.gossipFile()); err != nil {
		t.Errorf("the server has answered without storing the servers: %v", err)
	}

	next := *vault.Membership()
	next.Number++
	vault, err = friends.New(protocol.SignedMembership{Membership: next})
	testfiles.Must(t, err)
	n.vault.Store(vault)
	testfiles.Must(t, os.Remove(n.gossipFile()))
	testfiles.Must(t, os.Mkdir(n.gossipFile(), 0o700))
	if !isFull() {
		t.Error("the server takes the servers that it stored earlier for the current ones")
	}
}
