package raftstore

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// transport is raft's network. Each member has its own [raft.NetworkTransport], so the sender of every message is
// known, and the [gate] can check it. Raft addresses are member ids.
type transport struct {
	self    raft.ServerID
	gate    *gate
	log     *Log
	peers   map[raft.ServerID]*peer
	raft    map[raft.ServerID]*raft.NetworkTransport
	consume chan raft.RPC
	done    chan struct{}
	once    sync.Once
	wg      sync.WaitGroup
}

func newTransport(l *Log, own [32]byte, g *gate, log hclog.Logger) (*transport, error) {
	t := &transport{
		self: memberID(own), gate: g, log: l,
		peers: make(map[raft.ServerID]*peer), raft: make(map[raft.ServerID]*raft.NetworkTransport),
		consume: make(chan raft.RPC), done: make(chan struct{}),
	}
	member := false
	for _, m := range l.c.Members {
		id := memberID(m)
		if id == t.self {
			member = true
			continue
		}
		t.peers[id] = newPeer(l, m)
	}
	if !member {
		return nil, errors.New("this server's key is not in the list of members")
	}
	for id, p := range t.peers {
		t.raft[id] = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: p, Logger: log, MaxPool: 3, MaxRPCsInFlight: 1, Timeout: 3*l.c.Heartbeat + time.Second, MsgpackUseNewTimeFormat: true,
		})
	}
	for id := range t.raft { // not in the loop above, because receive reads the map
		t.wg.Go(func() { t.receive(id) })
	}
	return t, nil
}

// receive gives raft the messages that the gate accepts.
func (t *transport) receive(id raft.ServerID) {
	for {
		select {
		case rpc := <-t.raft[id].Consumer():
			if err := t.gate.check(string(id), rpc.Command); err != nil {
				if rpc.Reader != nil {
					io.Copy(io.Discard, rpc.Reader) // skip the snapshot, because the next message follows it
				}
				rpc.Respond(refusal(rpc.Command), err)
				continue
			}
			switch q := rpc.Command.(type) {
			case *raft.AppendEntriesRequest:
				t.peers[id].heard(q, 2*t.log.c.Heartbeat)
			case *raft.RequestPreVoteRequest:
				t.lacksLeader(t.peers[id])
			}
			select {
			case t.consume <- rpc:
			case <-t.done:
				return
			}
		case <-t.done:
			return
		}
	}
}

// lacksLeader handles a member's request to replace the leader. If this member still hears the leader, but the other
// one asks again, the two are cut off from each other, or the leader is hostile. This member then ignores the leader
// until it has become the leader itself. It does so once an hour, because perhaps nobody reaches the other member.
func (t *transport) lacksLeader(p *peer) {
	_, leader := t.gate.raft.Load().LeaderWithID()
	now, heartbeat := time.Now(), t.log.c.Heartbeat
	if now.Sub(t.heard(leader).last) > heartbeat || now.Before(p.helped.Add(time.Hour)) {
		return
	}
	if now.Sub(p.asked) < 4*heartbeat {
		t.gate.ignore(string(leader), 4*heartbeat)
		p.helped = now
	}
	p.asked = now
}

// heard returns the contact with a leader. It is empty if this member leads or knows no leader.
func (t *transport) heard(leader raft.ServerID) contact {
	if p := t.peers[leader]; p != nil {
		if c := p.contact.Load(); c != nil {
			return *c
		}
	}
	return contact{}
}

// refusal returns an empty answer of the type that the sender decodes.
func refusal(message any) any {
	switch message.(type) {
	case *raft.AppendEntriesRequest:
		return &raft.AppendEntriesResponse{}
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{}
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{}
	case *raft.InstallSnapshotRequest:
		return &raft.InstallSnapshotResponse{}
	}
	return &raft.TimeoutNowResponse{}
}

// Close ends all connections. Raft calls it, too.
func (t *transport) Close() error {
	t.once.Do(func() {
		close(t.done)
		for _, r := range t.raft {
			r.Close()
			r.CloseStreams()
		}
	})
	t.wg.Wait()
	return nil
}

func (t *transport) Consumer() <-chan raft.RPC                                { return t.consume }
func (t *transport) LocalAddr() raft.ServerAddress                            { return raft.ServerAddress(t.self) }
func (t *transport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte { return []byte(id) }
func (t *transport) DecodePeer(b []byte) raft.ServerAddress                   { return raft.ServerAddress(b) }

// SetHeartbeatHandler does nothing, so heartbeats pass through raft's main loop. A handler would change term and role
// outside this loop, and a deposed leader could lose committed entries (hashicorp/raft issue 695). The main loop also
// waits for fsync, so the heartbeat time must exceed the longest fsync.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// errStalled stops the heartbeats of a leader whose disk hangs. Then the other members elect another leader
// (hashicorp/raft issue 503).
var errStalled = errors.New("this leader's disk hangs")

func (t *transport) AppendEntries(id raft.ServerID, a raft.ServerAddress, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	if len(q.Entries) == 0 && t.log.store.writes.longest() > t.log.c.stallAfter() {
		return errStalled
	}
	return answered(t.raft[id].AppendEntries(id, a, q, r), &r.Term)
}

// answered checks the term of an answer, because raft adopts it.
func answered(err error, term *uint64) error {
	if err != nil {
		return err
	}
	return checkTerm(*term)
}

// AppendEntriesPipeline tells raft to send one append after the other. A failed append can block the library's
// pipeline forever (hashicorp/raft issues 611 and 612), and nearby members are as fast without it.
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (t *transport) RequestVote(id raft.ServerID, a raft.ServerAddress, q *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
	return answered(t.raft[id].RequestVote(id, a, q, r), &r.Term)
}

func (t *transport) RequestPreVote(id raft.ServerID, a raft.ServerAddress, q *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
	return answered(t.raft[id].RequestPreVote(id, a, q, r), &r.Term)
}

func (t *transport) InstallSnapshot(raft.ServerID, raft.ServerAddress, *raft.InstallSnapshotRequest, *raft.InstallSnapshotResponse, io.Reader) error {
	return errSnapshot
}

func (t *transport) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse) error {
	return fmt.Errorf("member %s refuses leadership transfers", id)
}
