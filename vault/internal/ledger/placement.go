package ledger

import (
	"slices"
	"unique"

	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// Placement says where the shares of a record are.
type Placement struct {
	Servers   [ppss.MaxNodes]protocol.ServerID // followed by zeros
	Threshold int
}

// placementHandle is an interned [Placement], because most records have the same one. It is zero without a record.
type placementHandle = unique.Handle[Placement]

// setPlacement records which servers hold an account's key shares, and updates the totals for [Ledger.Placements].
// part.Body is the account's new password record, or empty if the account was deleted.
func (l *Ledger) setPlacement(stored *storedAccount, part *protocol.AccountPart) {
	if old := stored.placement; old != (placementHandle{}) {
		l.placements[old]--
		if l.placements[old] == 0 {
			delete(l.placements, old)
		}
	}
	stored.placement = placementHandle{}

	// The rules have validated the record, so only the empty body of a deletion fails to decode.
	var record protocol.Record
	if protocol.DecodeStored(part.Body, &record) != nil {
		return
	}
	placement := Placement{Threshold: record.Membership.Threshold()}
	for i, share := range record.Shares {
		placement.Servers[i] = share.Server
	}
	stored.placement = unique.Make(placement)
	l.placements[stored.placement]++
}

// Placements groups the password records by which servers hold their shares and how many are needed. It calls visit
// with each group and its size. The callback must not use the ledger.
func (l *Ledger) Placements(visit func(p Placement, records uint64)) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for placement, records := range l.placements {
		visit(placement.Value(), records)
	}
}

// Placement returns the placement of an account's record, or zero if there is none.
func (l *Ledger) Placement(id protocol.AccountID) Placement {
	l.mu.RLock()
	defer l.mu.RUnlock()
	a := l.accounts[id]
	if a == nil || a.placement == (placementHandle{}) {
		return Placement{}
	}
	return a.placement.Value()
}

// PlacedOn returns the accounts whose records have a share on a server.
func (l *Ledger) PlacedOn(server protocol.ServerID) (all []protocol.AccountID) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for id, a := range l.accounts {
		if a.placement != (placementHandle{}) && a.placement.Value().Has(server) {
			all = append(all, id)
		}
	}
	return all
}

// Has reports whether the given server holds a share of the password record that p describes.
func (p Placement) Has(server protocol.ServerID) bool { return slices.Contains(p.Servers[:], server) }
