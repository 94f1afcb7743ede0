package node

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"net/http"
	"sync"
	"time"

	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// pairing contains the code with which a person makes this server his own.
type pairing struct {
	mu    sync.Mutex
	code  protocol.Code
	until time.Time
}

const (
	pairingTime = 24 * time.Hour
	usedTime    = 10 * time.Minute // how long a used code works, so that a laptop can repeat an interrupted pairing
)

// Pair returns a new invitation for pairing, valid for a day. The invitation before stops working.
func (n *Node) Pair() protocol.Access {
	p := &n.pairing
	p.mu.Lock()
	defer p.mu.Unlock()
	p.code, p.until = protocol.NewCode(), n.config.Now().Add(pairingTime)
	return protocol.Access{Address: n.address(), Code: p.code}
}

// pair answers a client that knows the code, and proves that this server knows it, too. A server never leaves its
// vault, and takes memberships on trust only once.
func (n *Node) pair(_ *http.Request, q *protocol.Pair) (*protocol.Paired, error) {
	refused := &protocol.Refusal{Reason: protocol.Malformed}
	p := &n.pairing
	p.mu.Lock()
	defer p.mu.Unlock()
	want := protocol.PairingProof(p.code, n.id, false)
	if n.config.Now().After(p.until) || !hmac.Equal(want[:], q.Proof[:]) { // tries need no limit, because a code has 75 random bits
		return nil, refused
	}
	answer := &protocol.Paired{Proof: protocol.PairingProof(p.code, n.id, true), Name: n.config.Name}
	v := n.vault.Load()
	if v != nil {
		answer.Vault = v.Membership().Vault
	}
	if len(q.Memberships) == 0 {
		return answer, nil
	}
	offered, err := friends.New(q.Memberships...)
	if err != nil || v != nil && offered.Membership().Vault != answer.Vault {
		return nil, refused
	}
	if v == nil {
		v = offered
	}
	v.AddAddresses(q.Addresses...)
	if err := n.save(v); err != nil {
		return nil, err
	}
	n.vault.Store(v)
	n.wakeUp()
	if soon := n.config.Now().Add(usedTime); soon.Before(p.until) {
		p.until = soon
	}
	answer.Vault, answer.Confirmation.Info = v.Membership().Vault, n.config.Certificate.Leaf.RawSubjectPublicKeyInfo
	answer.Confirmation.Sig, err = n.config.Certificate.PrivateKey.(crypto.Signer).Sign(rand.Reader, protocol.ConfirmationHash(answer.Vault, q.Owner), crypto.SHA256)
	return answer, err
}
