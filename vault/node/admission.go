package node

import (
	"slices"

	"coffer/vault/internal/friends"
	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// This file decides what a server accepts from an owner whose admission has ended. Their record keeps working, and each use of
// the password is counted as a guess, so they must be able to clear the count. They get no new card, record or metadata.

// putWithoutAdmission stores the reset and the guesses in p, and ignores its other new parts. It refuses a request that has
// such parts and no reset.
func (n *Node) putWithoutAdmission(p *protocol.PutBatch) error {
	parts := n.partsWithoutAdmission(p)
	hasReset := slices.ContainsFunc(parts, func(part protocol.AccountPart) bool { return part.Kind == protocol.KindReset })
	if !n.acceptsReset(p.Owner.AccountID()) || (len(parts) < len(p.Parts) && !hasReset) {
		return &protocol.Refusal{Reason: protocol.NotAdmitted}
	}

	p.Parts = parts
	return n.put(p)
}

// partsWithoutAdmission returns those parts of p that need no admission. Besides resets, these are the parts that the ledger
// already has. They change nothing, but clients resend one to ask whether the daily quota is used up.
//
// It does not ask [Node.acceptsReset], because this server may not know yet that the one which forwards a reset was upgraded.
// That server has stored the reset, so dropping it here would leave the next guess without a quorum.
func (n *Node) partsWithoutAdmission(p *protocol.PutBatch) []protocol.AccountPart {
	id := p.Owner.AccountID()
	if hasRecord := n.ledger.Placement(id).Threshold > 0; !hasRecord {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.Parts), func(part protocol.AccountPart) bool {
		return part.Kind != protocol.KindReset && !n.ledger.HasPart(id, part.Kind, part.Number)
	})
}

// acceptsReset reports whether this server accepts a client's reset without an admission; see [ledger.Quorum.AcceptsReset].
func (n *Node) acceptsReset(id protocol.AccountID) bool {
	quorum := ledger.Quorum{Record: n.ledger.Placement(id)}
	quorum.Friends, quorum.Members = n.members()
	return quorum.AcceptsReset(func(server protocol.ServerID) uint64 {
		if server == n.id {
			return protocol.Version
		}
		stored, _ := n.peerVersions.Load(server)
		version, _ := stored.(uint64) // 0 if the server has not answered yet
		return version
	})
}

// recordVersions remembers the protocol versions that other servers have reported.
func (n *Node) recordVersions(peers map[protocol.ServerID]*friends.Peer) {
	for id, peer := range peers {
		n.peerVersions.Store(id, peer.Status.Version)
	}
}
