package raftstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
)

// Path begins the path of each request between members. The id of the group follows it.
const Path = "/v1/raft/"

const (
	callTime   = 5 * time.Second
	maxMessage = maxEntries * (MaxCommand + 1024)
	maxCalls   = 8 // at once, from one member to another; raft needs about five
)

// decoder limits arrays, because many empty entries would need much memory.
var decoder, _ = cbor.DecOptions{MaxArrayElements: maxEntries}.DecMode()

// transport is raft's network: each [message] is an HTTP request in CBOR, and TLS proves the keys of both members.
// Raft's addresses are the ids of the members.
type transport struct {
	log      *Log
	self     raft.ServerID
	path     string
	peers    map[raft.ServerID]peer
	requests chan raft.RPC
}

// peer is another member.
type peer struct {
	key   [32]byte
	calls chan struct{} // a slot for each of its requests, so that it cannot fill the memory
	*http.Transport
}

func newTransport(l *Log, self raft.ServerID) *transport {
	t := &transport{l, self, fmt.Sprintf("%s%x", Path, l.config.Group), make(map[raft.ServerID]peer), make(chan raft.RPC)}
	for _, key := range l.config.Members {
		if memberID(key) == self {
			continue
		}
		config := &tls.Config{
			MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{l.config.Certificate},
			CurvePreferences:   []tls.CurveID{tls.X25519MLKEM768}, // resists quantum computers
			InsecureSkipVerify: true,                              // VerifyConnection compares the key instead
			VerifyConnection: func(s tls.ConnectionState) error {
				if peerID(&s) != memberID(key) {
					return errors.New("another server has the address of this member")
				}
				return nil
			},
		}
		t.peers[memberID(key)] = peer{key, make(chan struct{}, maxCalls), &http.Transport{
			TLSClientConfig: config, TLSHandshakeTimeout: callTime, DisableCompression: true,
			MaxIdleConnsPerHost: 4, MaxConnsPerHost: maxCalls, IdleConnTimeout: time.Minute,
		}}
	}
	return t
}

// peerID returns the id of the other side's key, or "".
func peerID(s *tls.ConnectionState) raft.ServerID {
	if len(s.PeerCertificates) == 0 {
		return ""
	}
	return memberID(sha256.Sum256(s.PeerCertificates[0].RawSubjectPublicKeyInfo))
}

// ServeHTTP answers the other members. The TLS server must request a client certificate.
func (l *Log) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, err := l.transport.answer(r)
	if err = cmp.Or(l.Err(), err); err != nil { // after a failed write, the answer may promise too much
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	cbor.NewEncoder(w).Encode(answer)
}

func (t *transport) answer(r *http.Request) (*reply, error) {
	sender := peerID(r.TLS)
	p, member := t.peers[sender]
	if !member || r.URL.Path != t.path {
		return nil, errors.New("the member has another log")
	}
	select {
	case p.calls <- struct{}{}:
		defer func() { <-p.calls }()
	default:
		return nil, errors.New("too many messages at once")
	}
	var m message
	if err := decoder.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&m); err != nil {
		return nil, err
	}
	q, err := m.admit(sender)
	if err = cmp.Or(t.log.Err(), err); err != nil {
		return nil, err
	}
	answers := make(chan raft.RPCResponse, 1)
	select {
	case t.requests <- raft.RPC{Command: q, RespChan: answers}:
	case <-t.log.Done():
		return nil, t.log.Err()
	}
	a := <-answers
	answer := new(reply)
	answer.Raft, err = cbor.Marshal(a.Response)
	if appended, ok := a.Response.(*raft.AppendEntriesResponse); ok && appended.Success {
		answer.Commands = t.log.due()
	}
	return answer, cmp.Or(a.Error, err)
}

// ask sends a message, and decodes the response of raft. term is the term in the response, which raft would adopt.
func (t *transport) ask(to raft.ServerID, m *message, response any, term *uint64) error {
	ctx, cancel := context.WithTimeout(t.log.ctx, callTime)
	defer cancel()
	body, err := cbor.Marshal(m)
	if err = cmp.Or(t.log.Err(), err); err != nil {
		return err
	}
	p := t.peers[to]
	url := "https://" + t.log.config.Address(p.key) + t.path
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := p.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(resp.Body, maxMessage)); resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the member refuses: %.100q", body)
	}
	var answer reply
	if err = cmp.Or(err, decoder.Unmarshal(body, &answer)); err == nil {
		err = decoder.Unmarshal(answer.Raft, response)
	}
	if err != nil {
		return err
	}
	<-t.log.started
	t.log.order(answer.Commands)
	return checkTerm(*term)
}

func (t *transport) AppendEntries(
	to raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse,
) error {
	return t.ask(to, &message{Append: q}, a, &a.Term)
}

func (t *transport) RequestVote(
	to raft.ServerID, _ raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse,
) error {
	return t.ask(to, &message{Vote: q}, a, &a.Term)
}

func (t *transport) RequestPreVote(
	to raft.ServerID, _ raft.ServerAddress, q *raft.RequestPreVoteRequest, a *raft.RequestPreVoteResponse,
) error {
	return t.ask(to, &message{PreVote: q}, a, &a.Term)
}

// AppendEntriesPipeline tells raft to send one append after the other. A failed append can block the library's
// pipeline forever (hashicorp/raft issues 611 and 612).
func (t *transport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// SetHeartbeatHandler does nothing, so heartbeats pass through raft's main loop. A handler would change term and role
// outside this loop, and a deposed leader could lose committed entries (hashicorp/raft issue 695). The main loop also
// waits for fsync, so the heartbeat time must exceed the longest fsync.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// Close closes the connections. Raft calls it after it has stopped.
func (t *transport) Close() error {
	for _, p := range t.peers {
		p.CloseIdleConnections()
	}
	return nil
}

func (t *transport) Consumer() <-chan raft.RPC                                { return t.requests }
func (t *transport) LocalAddr() raft.ServerAddress                            { return raft.ServerAddress(t.self) }
func (t *transport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte { return []byte(id) }
func (t *transport) DecodePeer(b []byte) raft.ServerAddress                   { return raft.ServerAddress(b) }

func (t *transport) InstallSnapshot(
	raft.ServerID, raft.ServerAddress, *raft.InstallSnapshotRequest, *raft.InstallSnapshotResponse, io.Reader,
) error {
	return errors.ErrUnsupported
}

func (t *transport) TimeoutNow(raft.ServerID, raft.ServerAddress, *raft.TimeoutNowRequest, *raft.TimeoutNowResponse) error {
	return errors.ErrUnsupported
}
