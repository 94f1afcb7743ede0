package friends

import (
	"context"
	"crypto/hmac"
	"errors"

	"coffer/vault/protocol"
)

// ErrPairingCode means that the server has refused a pairing request, or has not proved that it knows the code.
var ErrPairingCode = errors.New("the server does not recognize this code; it may have expired")

// Pair sends a pairing request, in which client and server each prove that they know the pairing code. p.ID must be
// set, because the proofs cover the server's ID.
func (p *Peer) Pair(ctx context.Context, code protocol.Code, request *protocol.PairRequest) (*protocol.PairResponse, error) {
	request.Proof = protocol.PairingProof(code, p.ID, protocol.FromClient)
	var paired protocol.PairResponse
	err := p.Call(ctx, protocol.PathPair, request, &paired)
	if _, refused := errors.AsType[*protocol.Refusal](err); refused {
		return nil, ErrPairingCode
	}
	if err != nil {
		return nil, err
	}

	want := protocol.PairingProof(code, p.ID, protocol.FromServer)
	if !hmac.Equal(want[:], paired.Proof[:]) {
		return nil, ErrPairingCode
	}
	return &paired, nil
}

// Identify sets p.ID to the key of whichever server answers at p.Address.
func (p *Peer) Identify(ctx context.Context) error {
	conn, err := p.dial(ctx)
	if err != nil {
		return err
	}
	return conn.Close()
}

// Coverage asks the members' servers how many passwords are at risk from having too few servers left. It returns the
// highest counts and the number of responses. To preview the removal of servers, pass their IDs.
func (v *Vault) Coverage(
	ctx context.Context, peers map[protocol.ServerID]*Peer, without ...protocol.ServerID,
) (highest protocol.Coverage, responses int) {
	for _, member := range v.Members() {
		peer := peers[member.Server]
		if peer == nil {
			continue
		}
		var coverage protocol.Coverage
		if peer.Call(ctx, protocol.PathCoverage, &protocol.CoverageRequest{Without: without}, &coverage) == nil {
			highest = highest.Max(coverage)
			responses++
		}
	}
	return highest, responses
}

// NewlyStranded returns how many working passwords would become unrecoverable if the servers with the given IDs were
// removed. It asks each member server in peers and returns the highest count. The boolean is false if no server
// responded.
func (v *Vault) NewlyStranded(
	ctx context.Context, peers map[protocol.ServerID]*Peer, without ...protocol.ServerID,
) (passwords uint64, counted bool) {
	// Each server is compared with itself, because an old server may know of stranded records that the others lack.
	for id, peer := range peers {
		one := map[protocol.ServerID]*Peer{id: peer}
		before, responsesBefore := v.Coverage(ctx, one)
		after, responsesAfter := v.Coverage(ctx, one, without...)
		if responsesBefore > 0 && responsesAfter > 0 {
			passwords = max(passwords, after.Stranded-min(before.Stranded, after.Stranded))
			counted = true
		}
	}
	return passwords, counted
}
