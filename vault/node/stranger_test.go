package node_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"testing"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testvault"
	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// The tests in this file measure the whole process, so they must not run in parallel.

// newStranger returns a connection to the server of a new vault.
func newStranger(t *testing.T) *friends.Peer {
	return &friends.Peer{Address: testvault.New(t, 1).Servers[0].Address()}
}

// A null of one byte decodes to a whole struct. So nested arrays of nulls grow most.
func TestStrangerCannotFillMemory(t *testing.T) {
	need.Slow(t)
	stranger := newStranger(t)
	for _, width := range []int{protocol.MaxItems, 64, 128} {
		nulls := make([]any, width)
		membership := []any{[]any{protocol.VaultID{}, 1, nulls}, nulls}
		item := []any{membership, nil, nil, nil, nil}
		for path, request := range map[string][]any{
			protocol.PathPair:   {[32]byte{}, slices.Repeat([]any{membership}, width), [32]byte{}, []string{}},
			protocol.PathGossip: {slices.Repeat([]any{item}, width), 0, 0, []string{}, protocol.Signed{}},
		} {
			const requests = 10
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for range requests {
				if err := stranger.Call(t.Context(), path, request, new(any)); !errors.As(err, new(*protocol.Refusal)) {
					t.Fatalf("%s with arrays of %d: %v", path, width, err)
				}
			}
			runtime.ReadMemStats(&after)

			// This includes the client, and all garbage.
			if each := (after.TotalAlloc - before.TotalAlloc) / requests; each > 2<<20 {
				t.Errorf("%s with arrays of %d allocates %d bytes", path, width, each)
			}
		}
	}
}

func TestKeyExchangeMustResistQuantumComputers(t *testing.T) {
	classic := []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}

	conn, err := tls.Dial("tcp", newStranger(t).Address, &tls.Config{InsecureSkipVerify: true, CurvePreferences: classic})
	if err == nil {
		conn.Close()
		t.Error("a server accepts a classic key exchange")
	}

	oldServer := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a client accepts a classic key exchange")
	}))
	oldServer.TLS = &tls.Config{CurvePreferences: classic}
	oldServer.StartTLS()
	defer oldServer.Close()
	peer := &friends.Peer{Address: oldServer.Listener.Addr().String()}
	if peer.Call(t.Context(), protocol.PathGossip, &protocol.GossipRequest{}, new(protocol.GossipResponse)) == nil {
		t.Error("the call has succeeded")
	}
}

// A connection keeps the parsed certificates of its client, so a server accepts only those that servers have.
func TestStrangerCannotShowCostlyCertificate(t *testing.T) {
	address := newStranger(t).Address
	show := func(curve elliptic.Curve, names, chain int) error {
		key, err := ecdsa.GenerateKey(curve, rand.Reader)
		testfiles.Must(t, err)
		template := &x509.Certificate{DNSNames: slices.Repeat([]string{"a"}, names)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		testfiles.Must(t, err)

		config := protocol.ServerTLS(nil)
		config.Certificates = []tls.Certificate{{Certificate: slices.Repeat([][]byte{der}, chain), PrivateKey: key}}
		c := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		return protocol.Call(t.Context(), c, address, protocol.PathGossip, &protocol.GossipRequest{}, new(protocol.GossipResponse))
	}

	testfiles.Must(t, show(elliptic.P256(), 0, 1))
	for what, err := range map[string]error{
		"a slow curve": show(elliptic.P521(), 0, 1),
		"many names":   show(elliptic.P256(), 1000, 1),
		"a chain":      show(elliptic.P256(), 0, 2),
	} {
		if err == nil {
			t.Errorf("the server accepts %s", what)
		}
	}
}
