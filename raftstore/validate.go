package raftstore

import (
	"errors"
	"fmt"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
)

// message is a request from one member to another, with only one field set. Snapshots and leadership transfers are
// not supported.
type message struct {
	_       struct{} `cbor:",toarray"`
	Append  *raft.AppendEntriesRequest
	Vote    *raft.RequestVoteRequest
	PreVote *raft.RequestPreVoteRequest
}

// reply answers a [message].
type reply struct {
	_    struct{}        `cbor:",toarray"`
	Raft cbor.RawMessage // the response of raft
	// Commands are the follower's proposals for the leader to append. Piggybacking them on replies lets a leader work
	// even if it cannot accept connections.
	Commands [][]byte
}

// validate validates a peer's message and returns the request to pass to Raft.
//
// The Raft library trusts its peers, so validate and [store.DeleteRange] provide the defense against a hostile one. They
// prevent configuration changes, replacement of applied entries, impersonation, term number exhaustion and panics.
func (m *message) validate(sender raft.ServerID) (request raft.WithRPCHeader, err error) {
	switch {
	case m.Append != nil:
		request = m.Append
		err = errors.Join(checkTerm(m.Append.Term), checkEntries(m.Append))
	case m.Vote != nil && !m.Vote.LeadershipTransfer:
		request = m.Vote
		err = checkTerm(m.Vote.Term)
	case m.PreVote != nil:
		request = m.PreVote
		err = checkTerm(m.PreVote.Term)
	default:
		return nil, errors.New("unknown message")
	}

	header := request.GetRPCHeader()
	if raft.ServerID(header.ID) != sender || raft.ServerID(header.Addr) != sender {
		return nil, errors.New("message impersonates another member")
	}
	return request, err
}

// checkTerm rejects an implausibly high Raft term, because a hostile member could otherwise jump to the maximum term
// and prevent all further elections. The limit grows with the wall clock and is independent of this member's own
// term, so a term that one honest member accepts is soon accepted by all.
func checkTerm(term uint64) error {
	// The limit grows by about a million terms each second. Elections need far fewer, and the limit stays far below
	// 2^64.
	if term > uint64(time.Now().Unix())<<20 {
		return fmt.Errorf("term %d is too high", term)
	}
	return nil
}

// checkEntries returns an error unless the entries are consecutive and are all commands or no-ops.
func checkEntries(request *raft.AppendEntriesRequest) error {
	lastTerm := request.PrevLogTerm
	for i, entry := range request.Entries {
		wantIndex := request.PrevLogEntry + 1 + uint64(i)
		if entry == nil || entry.Index != wantIndex || entry.Term < lastTerm || entry.Term > request.Term {
			return fmt.Errorf("entry %d after %d is out of order", i, request.PrevLogEntry)
		}
		lastTerm = entry.Term

		harmlessType := entry.Type == raft.LogCommand || entry.Type == raft.LogNoop
		if !harmlessType || len(entry.Data) > MaxCommand || len(entry.Extensions) > 0 {
			return fmt.Errorf("entry %d has type %v and %d bytes", entry.Index, entry.Type, len(entry.Data))
		}
	}
	return nil
}
