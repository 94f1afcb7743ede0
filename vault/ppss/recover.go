package ppss

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
)

// Node is a server at registration: its id in the record, and the output of the OPRF with its key.
type Node struct {
	ID  []byte
	Rho [32]byte
}

// Dealing is the result of a registration.
type Dealing struct {
	Masked   [][32]byte // one share for each node, in the same order
	Envelope []byte
}

// Deal protects the backup key so that any t of the nodes can help to recover it. t must be a majority. The key is
// encrypted under a random secret, which is split into one share per node. Each share is masked with its node's OPRF
// output.
//
// The header is authenticated as associated data, and must be passed unchanged to [Recover].
func Deal(header, epoch []byte, key [32]byte, t int, nodes []Node) (*Dealing, error) {
	if 2*t <= len(nodes) {
		return nil, fmt.Errorf("ppss: %d of %d nodes are not a majority", t, len(nodes))
	}

	var secret [32]byte
	rand.Read(secret[:])
	shares, err := Split(secret, len(nodes), t)
	if err != nil {
		return nil, err
	}

	var nonce [12]byte
	rand.Read(nonce[:])
	dealt := &Dealing{Envelope: sealEnvelope(secret, key, header, shares, nonce)}
	for i, node := range nodes {
		dealt.Masked = append(dealt.Masked, XOR(shares[i].Y, Mask(node.Rho, node.ID, epoch)))
	}
	return dealt, nil
}

// NodeResponse is the answer of one node to a recovery.
type NodeResponse struct {
	Index  int      // index of the node in the record
	ID     []byte   // id of the node at registration
	Masked [32]byte // its masked share, from the record
	Rho    [32]byte // from its evaluation now
}

// Recover decrypts the backup key in envelope, using the answers of any t out of n nodes. The answers must come from
// distinct nodes, but any number of them may be wrong. It returns [ErrSecret] if no subset works and [ErrEnvelope] if
// the envelope is corrupt.
//
// n and t need not be trusted, because Recover requires t to be a majority. Any two majorities overlap, and the
// envelope commits to all shares, so even a forgery can test only one password.
func Recover(header, epoch, envelope []byte, n, t int, responses []NodeResponse) (key [32]byte, err error) {
	if t < 1 || 2*t <= n || n > MaxNodes {
		return key, fmt.Errorf("ppss: recovering with %d of %d nodes", t, n)
	}

	// Unmask the share of each answer. A wrong password or a lying server gives a random share.
	shares := make([]Share, len(responses))
	for i, a := range responses {
		isRepeated := slices.ContainsFunc(responses[:i], func(earlier NodeResponse) bool { return earlier.Index == a.Index })
		if a.Index < 0 || a.Index >= n || isRepeated {
			return key, fmt.Errorf("ppss: recovering: node %d does not exist, or has two answers", a.Index)
		}
		shares[i] = Share{X: byte(a.Index + 1), Y: XOR(a.Masked, Mask(a.Rho, a.ID, epoch))}
	}

	// Try every subset of t shares, enumerated as bit masks.
	for set := range 1 << len(shares) {
		some := subset(shares, set)
		if len(some) != t {
			continue
		}

		// The envelope commits to the shares of all n nodes, so the missing shares are computed, too.
		secret := interpolate(some, 0)
		key, err := openEnvelope(secret, header, extend(some, n), envelope)
		if !errors.Is(err, ErrSecret) {
			return key, err
		}
	}
	return key, ErrSecret
}

// extend reconstructs the shares of all n nodes by interpolating the given subset.
func extend(some []Share, n int) []Share {
	all := make([]Share, n)
	for i := range all {
		all[i] = Share{X: byte(i + 1), Y: interpolate(some, byte(i+1))}
	}
	return all
}

// subset returns the shares selected by a bit mask, in which bit i selects shares[i].
func subset(shares []Share, set int) []Share {
	var some []Share
	for i, s := range shares {
		if set>>i&1 == 1 {
			some = append(some, s)
		}
	}
	return some
}
