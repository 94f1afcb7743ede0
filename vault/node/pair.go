package node

import (
	"crypto"
	"crypto/hmac"
	"crypto/rand"
	"net/http"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/vault/internal/friends"
	"coffer/vault/protocol"
)

// pairing holds the code with which a person takes ownership of this server.
type pairing struct {
	mu    sync.Mutex
	code  protocol.Code
	until time.Time
}

const (
	pairingCodeTTL = 24 * time.Hour
	usedCodeTTL    = 10 * time.Minute // how long a used code works, so that a laptop can repeat an interrupted pairing
)

// NewPairingCode returns a new pairing code with the address of this server. It is valid for a day, and replaces the
// last one.
func (n *Node) NewPairingCode() protocol.Credential {
	p := &n.pairing
	p.mu.Lock()
	defer p.mu.Unlock()
	p.code = protocol.NewCode()
	p.until = n.config.Now().Add(pairingCodeTTL)
	n.config.Log.Info("pairing code issued")
	return protocol.Credential{Address: n.address(), Code: p.code}
}

// handlePair handles a pairing request, in which client and server each prove that they know the pairing code. If the
// request describes a vault, the server also joins it and returns a signed acknowledgment of its owner.
func (n *Node) handlePair(_ *http.Request, request *protocol.PairRequest) (*protocol.PairResponse, error) {
	p := &n.pairing
	p.mu.Lock()
	defer p.mu.Unlock()

	// No rate limit is needed, because a code has 75 random bits.
	want := protocol.PairingProof(p.code, n.id, protocol.FromClient)
	if p.code == "" || !hmac.Equal(want[:], request.Proof[:]) {
		return nil, &protocol.Refusal{Reason: protocol.Malformed}
	}
	if n.config.Now().After(p.until) {
		return nil, n.refusePairing("the code has expired")
	}

	response := &protocol.PairResponse{Proof: protocol.PairingProof(p.code, n.id, protocol.FromServer), Name: n.config.Name}

	// Without memberships, the client only asks whether this server belongs to a vault.
	if len(request.Memberships) == 0 {
		if vault := n.vault.Load(); vault != nil {
			response.Vault = vault.Membership().Vault
		}
		return response, nil
	}

	vault, err := n.join(request)
	if err != nil {
		return nil, err
	}

	// Now that the code has been used, let it expire soon.
	if soon := n.config.Now().Add(usedCodeTTL); soon.Before(p.until) {
		p.until = soon
	}

	response.Vault = vault.Membership().Vault
	response.Confirmation, err = n.confirm(response.Vault, request.Owner)
	if err != nil {
		return nil, err
	}
	n.config.Log.Info("server paired", zap.Stringer("owner", request.Owner.AccountID()))
	return response, nil
}

// join makes this server join the vault described in the pairing request, and records the request's addresses. If the
// server already belongs to that vault, it ignores the request's membership lists. If it belongs to a different
// vault, it refuses. The caller must hold n.pairing.mu.
func (n *Node) join(request *protocol.PairRequest) (*friends.Vault, error) {
	offered, err := friends.New(request.Memberships...)
	if err != nil {
		return nil, n.refusePairing("the membership is not valid")
	}
	vault := n.vault.Load()
	if vault == nil {
		vault = offered
	}
	if vault.Membership().Vault != offered.Membership().Vault {
		return nil, n.refusePairing("the server belongs to another vault")
	}

	vault.AddAddresses(request.Addresses...)
	if err := n.saveGossip(vault); err != nil {
		return nil, err
	}
	n.vault.Store(vault)
	n.wakeUp()
	return vault, nil
}

// confirm uses the server's TLS key to sign a statement that this server belongs to the given vault and owner.
func (n *Node) confirm(vault protocol.VaultID, owner protocol.PublicKey) (protocol.Confirmation, error) {
	certificate := &n.config.Certificate
	signer := certificate.PrivateKey.(crypto.Signer)
	signature, err := signer.Sign(rand.Reader, protocol.ConfirmationHash(vault, owner), crypto.SHA256)
	return protocol.Confirmation{PublicKeyInfo: certificate.Leaf.RawSubjectPublicKeyInfo, Sig: signature}, err
}
