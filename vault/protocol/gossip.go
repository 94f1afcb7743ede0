package protocol

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
)

// Item is one signed, public fact about a vault. Exactly one field is set.
type Item struct {
	_          struct{} `cbor:",toarray"`
	Membership *SignedMembership
	Invitation *Invitation
	Admission  *Admission
	Server     *ServerChoice
	Vote       *Vote
}

const (
	// MaxItems is how many items fit into a message.
	MaxItems = 32
	// MaxAddresses is how many addresses a message may contain.
	MaxAddresses = 24
)

// GossipRequest sends a server items, and asks for the server's items.
type GossipRequest struct {
	_         struct{} `cbor:",toarray"`
	Items     []Item
	Skip      uint32   // how many of the server's items the sender does not want
	Port      uint16   // at which the sender listens, if it is a server
	Addresses []string // at which the sender expects servers; the first is repeated if it is the recipient's public address
	Signed    Signed   // by an owner key, or zero
}

// Sign signs the request with the owner's key. The signature covers the recipient's ID, so it is valid only at that
// server.
func (r *GossipRequest) Sign(owner ed25519.PrivateKey, to ServerID) {
	r.Signed = sign(owner, bytesToSign("gossip", to, r.Items, r.Addresses))
}

// Sender returns the key that signed the request for the given recipient, or the zero key if the signature is missing
// or invalid.
func (r *GossipRequest) Sender(to ServerID) PublicKey {
	if r.Signed.By == (PublicKey{}) || !r.Signed.covers(bytesToSign("gossip", to, r.Items, r.Addresses)) {
		return PublicKey{}
	}
	return r.Signed.By
}

// GossipResponse answers [GossipRequest]. If it has [MaxItems] items, the server may have more.
type GossipResponse struct {
	_         struct{} `cbor:",toarray"`
	Items     []Item
	Sum       [32]byte // of all items, on the first page. A machine with the same sum needs no other page
	Addresses []string // hints, at which the server expects itself and the others
	Status    Status
}

// Status is what a server says about itself. It never says anything about other servers, because that could be a lie
// that harms an honest friend. The JSON keys are those of the control socket.
type Status struct {
	_          struct{} `cbor:",toarray"`
	Version    uint64   // highest supported protocol version; see [Version]
	Membership uint64   // number of its current membership
	Time       int64    // of its clock, in seconds since 1970
	Leaderless bool     `json:"Stuck"` // its log has had no leader for minutes
	Full       bool     // its disk is full, or it has failed to store the current set of servers
	NoInbound  bool     `json:"Unreached"` // it reaches other servers, but none of them reaches it
}

// PairRequest is a pairing request, which asks a server whether it belongs to a vault. If Memberships is set, it also
// asks the server to join that vault and confirm its owner.
type PairRequest struct {
	_           struct{}           `cbor:",toarray"`
	Proof       [32]byte           // [PairingProof] of the client
	Memberships []SignedMembership // the newest memberships; the last one is the current membership
	Owner       PublicKey
	Addresses   []string // of the other servers
}

// PairResponse answers [PairRequest].
type PairResponse struct {
	_            struct{} `cbor:",toarray"`
	Proof        [32]byte // [PairingProof] of the server
	Vault        VaultID  // zero: the server has none
	Name         string   // of its owner, for the first membership of a new vault; may be empty
	Confirmation Confirmation
}

// The two sides of a [PairingProof].
const (
	FromClient = false
	FromServer = true
)

// PairingProof returns a proof that the client or the server knows the pairing code. It is bound to the server's TLS
// key, so a man in the middle cannot relay it.
func PairingProof(c Code, id ServerID, fromServer bool) [32]byte {
	h := hmac.New(sha256.New, []byte(c))
	h.Write(bytesToSign("pairing", id, fromServer))
	return [32]byte(h.Sum(nil))
}
