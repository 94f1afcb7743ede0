package node

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"coffer/internal/sleep"
	"coffer/vault/internal/friends"
	"coffer/vault/internal/ledger"
	"coffer/vault/protocol"
)

// Coverage counts the passwords known to this server that are at risk from having too few servers left; see
// [protocol.Coverage]. To preview the removal of servers, pass their IDs.
func (n *Node) Coverage(without ...protocol.ServerID) (c protocol.Coverage) {
	vault := n.vault.Load()
	if vault == nil {
		return c
	}
	var current []protocol.ServerID
	for _, member := range vault.Members() {
		if !slices.Contains(without, member.Server) {
			current = append(current, member.Server)
		}
	}

	n.ledger.Placements(func(p ledger.Placement, records uint64) {
		usable, former := 0, false
		for _, server := range p.Servers {
			if slices.Contains(current, server) {
				usable++
			} else if server != (protocol.ServerID{}) {
				former = true
			}
		}

		if former {
			c.Former += records
		}
		if usable == p.Threshold {
			c.NoSpare += records
		}
		if usable < p.Threshold {
			c.Stranded += records
		}
	})
	return c
}

func (n *Node) handleCoverage(_ *http.Request, request *protocol.CoverageRequest) (*protocol.Coverage, error) {
	coverage := n.Coverage(request.Without...)
	return &coverage, nil
}

// Dependents returns how many passwords have a share on this server.
//
// A server that has been replaced no longer gets updates from clients, so it first fetches newer password records
// from the current servers. This takes up to one request per account and server. Only records signed by the account's
// owner are accepted, so a dishonest, unreachable or outdated server cannot make the count too low.
func (n *Node) Dependents(ctx context.Context) (int, error) {
	vault := n.vault.Load()
	if vault == nil {
		return len(n.ledger.PlacedOn(n.id)), nil
	}

	// The gossip may also be how this server learns that it has been replaced.
	peers := vault.Pull(ctx, n.caller())
	if n.Status().Owner != "" {
		return len(n.ledger.PlacedOn(n.id)), nil
	}

	var all errgroup.Group
	all.SetLimit(4)
	for _, account := range n.ledger.PlacedOn(n.id) {
		all.Go(func() error { return n.fetchNewerRecord(ctx, peers, account) })
	}
	if err := all.Wait(); err != nil {
		return 0, err
	}
	return len(n.ledger.PlacedOn(n.id)), nil
}

// retireEvery is how often a former server looks for passwords that have moved.
const retireEvery = 12 * time.Hour

// runRetirement periodically destroys obsolete keys on a server that has left the vault, until ctx is done. A key is
// obsolete once its password has been renewed or deleted on the current servers.
//
// Operators keep old servers running for inactive users. Without this cleanup, an attacker who took over a majority
// of the old servers could guess every user's old password.
func (n *Node) runRetirement(ctx context.Context) {
	for sleep.For(ctx, cmp.Or(n.config.RetireEvery, retireEvery)) {
		if n.Status().Owner != "" {
			continue
		}
		if _, err := n.Dependents(ctx); err != nil && ctx.Err() == nil {
			n.config.Log.Warn("looking for passwords that have moved", zap.Error(err))
		}
	}
}

// fetchNewerRecord asks the peers in turn for a newer version of an account's password record, and stores the first
// one it gets. The ledger then destroys this server's key for the old record. The rest of the peer's account data is
// ignored, so the guess count is never reset.
func (n *Node) fetchNewerRecord(
	ctx context.Context, peers map[protocol.ServerID]*friends.Peer, account protocol.AccountID,
) error {
	for _, peer := range peers {
		if err := ctx.Err(); err != nil {
			return err
		}
		var contents protocol.ReadResponse
		err := peer.Call(ctx, protocol.PathRead, &protocol.ReadRequest{Account: account}, &contents)
		if err != nil || contents.Owner.AccountID() != account {
			// The account keeps counting as a dependent.
			continue
		}

		records := slices.DeleteFunc(contents.Parts, func(p protocol.AccountPart) bool { return p.Kind != protocol.KindRecord })
		changed, err := n.ledger.Put(&protocol.PutBatch{Owner: contents.Owner, Parts: records})
		if _, refused := errors.AsType[*protocol.Refusal](err); refused {
			continue
		}
		if changed || err != nil {
			return err
		}
	}
	return nil
}
