package node

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"testing"

	"coffer/vault/protocol"
)

// A hostile server writes to the log directly. This begins no account for a stranger.
func TestLogAdmitsNobody(t *testing.T) {
	apps := []protocol.PublicKey{{1}}
	n, err := New(Config{Dir: t.TempDir(), Apps: apps, Certificate: tls.Certificate{Leaf: new(x509.Certificate)}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.ledger.Close()
	_, key, _ := ed25519.GenerateKey(nil)
	p := &protocol.PutBatch{Owner: protocol.Public(key), Parts: []protocol.AccountPart{protocol.NewAccountPart(key, protocol.KindReset, 1, nil)}}
	if err := n.apply([][]byte{{0xff}, protocol.Encode(p)}); err != nil || n.ledger.Accounts() != 0 {
		t.Errorf("%d accounts, %v", n.ledger.Accounts(), err)
	}
}

// A friend can end the admission of their accounts, and admit others. Their server must not go on changing the old ones.
func TestLogChangesOnlyAdmittedAccounts(t *testing.T) {
	n, err := New(Config{Dir: t.TempDir(), Certificate: tls.Certificate{Leaf: new(x509.Certificate)}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.ledger.Close()
	_, key, _ := ed25519.GenerateKey(nil)
	round := func(number uint64) *protocol.PutBatch {
		part := protocol.NewAccountPart(key, protocol.KindReset, number, nil)
		return &protocol.PutBatch{Owner: protocol.Public(key), Parts: []protocol.AccountPart{part}}
	}
	if _, err := n.ledger.Put(round(1)); err != nil {
		t.Fatal(err)
	}

	if err := n.apply([][]byte{protocol.Encode(round(2))}); err != nil {
		t.Fatal(err)
	}
	state, err := n.ledger.State(t.Context(), protocol.Public(key).AccountID())
	if err != nil || state.Numbers[protocol.KindReset] != 1 {
		t.Errorf("%+v, %v", state, err)
	}
}
