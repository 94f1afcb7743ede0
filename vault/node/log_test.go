package node

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"testing"

	"coffer/vault/protocol"
)

// A hostile server writes to the log directly. This begins no box for a stranger.
func TestLogAdmitsNobody(t *testing.T) {
	n, err := New(Config{Dir: t.TempDir(), Certificate: tls.Certificate{Leaf: new(x509.Certificate)}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.ledger.Close()
	_, key, _ := ed25519.GenerateKey(nil)
	p := &protocol.Puts{Owner: protocol.Public(key), Parts: []protocol.Part{protocol.NewPart(key, protocol.KindRound, 1, nil)}}
	if err := n.apply([][]byte{{0xff}, protocol.Encode(p)}); err != nil || n.ledger.Boxes() != 0 {
		t.Errorf("%d boxes, %v", n.ledger.Boxes(), err)
	}
}
