package node

import (
	"slices"

	"coffer/vault/protocol"
)

// hasTicket reports whether ticket was issued to owner by one of this server's apps.
func (n *Node) hasTicket(owner protocol.PublicKey, ticket []byte) bool {
	vault := n.vault.Load()
	if vault == nil {
		return false
	}
	id := vault.Membership().Vault
	return slices.ContainsFunc(n.config.Apps, func(app protocol.PublicKey) bool {
		return protocol.VerifyTicket(app, id, owner, ticket)
	})
}

// putWithTicket stores an app user's account updates and password guesses. The caller must have verified the ticket, an
// authorization signed by the app. Only account deletions are replicated through Raft, because an app's many users
// would otherwise fill the log.
func (n *Node) putWithTicket(p *protocol.PutBatch) error {
	// Without the lock, concurrent requests could exceed the limit.
	n.admitMu.Lock()
	defer n.admitMu.Unlock()
	if !n.ledger.HasAccount(p.Owner.AccountID()) && n.ledger.Accounts() >= n.config.MaxAccounts {
		return &protocol.Refusal{Reason: protocol.Full}
	}
	changed, err := n.ledger.Put(p)

	// A phone never calls again after it has deleted its password, so only the log can tell a server that is down.
	isDeletion := func(part protocol.AccountPart) bool { return part.Kind == protocol.KindRecord && len(part.Body) == 0 }
	if i := slices.IndexFunc(p.Parts, isDeletion); changed && i >= 0 {
		n.forwardParts(&protocol.PutBatch{Owner: p.Owner, Parts: p.Parts[i : i+1]})
	}
	return err
}
