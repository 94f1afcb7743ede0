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

// Path is the URL path prefix for requests between members. It is followed by the group ID.
const Path = "/v1/raft/"

const (
	callTimeout = 5 * time.Second
	maxMessage  = maxEntries * (MaxCommand + 1024)
	maxCalls    = 8 // at once, from one member to another; raft needs about five
)

// decoder limits array lengths, because many empty entries would take up a lot of memory.
var decoder, _ = cbor.DecOptions{MaxArrayElements: maxEntries}.DecMode()

// transport implements raft's transport by sending each [message] as a CBOR-encoded HTTP request over mutual TLS.
// Member IDs serve as raft addresses.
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
	t := &transport{
		log:      l,
		self:     self,
		path:     fmt.Sprintf("%s%x", Path, l.config.Group),
		peers:    make(map[raft.ServerID]peer),
		requests: make(chan raft.RPC),
	}
	for _, key := range l.config.Members {
		if id := memberID(key); id != self {
			t.peers[id] = newPeer(key, l.config.Certificate)
		}
	}
	return t
}

// newPeer returns a peer whose TLS connections present the given client certificate and accept only a server whose
// public key has the given SHA-256 fingerprint.
func newPeer(key [32]byte, own tls.Certificate) peer {
	config := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{own},
		CurvePreferences:   []tls.CurveID{tls.X25519MLKEM768}, // resists quantum computers
		InsecureSkipVerify: true,                              // VerifyConnection compares the key instead
		VerifyConnection: func(s tls.ConnectionState) error {
			if peerID(&s) != memberID(key) {
				return errors.New("another server has this member's address")
			}
			return nil
		},
	}

	connections := &http.Transport{
		TLSClientConfig:     config,
		TLSHandshakeTimeout: callTimeout,
		DisableCompression:  true,
		MaxIdleConnsPerHost: 4,
		MaxConnsPerHost:     maxCalls,
		IdleConnTimeout:     time.Minute,
	}
	return peer{key: key, calls: make(chan struct{}, maxCalls), Transport: connections}
}

// peerID returns the member ID derived from the TLS peer's public key, or "" if the peer sent no certificate.
func peerID(s *tls.ConnectionState) raft.ServerID {
	if len(s.PeerCertificates) == 0 {
		return ""
	}
	return memberID(sha256.Sum256(s.PeerCertificates[0].RawSubjectPublicKeyInfo))
}

// ServeHTTP answers the other members. The TLS server must request a client certificate.
func (l *Log) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rep, err := l.transport.handle(r)

	// After a failed write, the reply could acknowledge data that was not stored.
	if stopped := l.Err(); stopped != nil {
		err = stopped
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = cbor.NewEncoder(w).Encode(rep) // fails only if the peer has disconnected
}

// handle validates a message from another member, passes it to Raft and returns Raft's reply.
func (t *transport) handle(r *http.Request) (*reply, error) {
	sender := peerID(r.TLS)
	member, isMember := t.peers[sender]
	if !isMember || r.URL.Path != t.path {
		return nil, errors.New("the member has a different log")
	}

	// Take one of the sender's slots before the message is read into memory.
	select {
	case member.calls <- struct{}{}:
		defer func() { <-member.calls }()
	default:
		return nil, errors.New("too many messages at once")
	}

	var m message
	if err := decoder.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&m); err != nil {
		return nil, err
	}
	if err := t.log.Err(); err != nil {
		return nil, err
	}
	request, err := m.validate(sender)
	if err != nil {
		return nil, err
	}
	return t.deliver(request)
}

// deliver passes a request to raft and waits for the response. A successful append shows that the sender is the
// leader, so the reply then also carries this member's pending commands.
func (t *transport) deliver(request raft.WithRPCHeader) (*reply, error) {
	responses := make(chan raft.RPCResponse, 1)
	select {
	case t.requests <- raft.RPC{Command: request, RespChan: responses}:
	case <-t.log.Done():
		return nil, t.log.Err()
	}
	result := <-responses

	encoded, err := cbor.Marshal(result.Response)
	rep := &reply{Raft: encoded}
	if appended, ok := result.Response.(*raft.AppendEntriesResponse); ok && appended.Success {
		rep.Commands = t.log.takeDueCommands()
	}
	return rep, cmp.Or(result.Error, err)
}

// call sends a message to another member and decodes the answer into response. The answer may carry proposed commands,
// which a leader appends to its log.
//
// The last argument must point to the response's Term field. An implausibly high term is an error, because Raft would
// adopt it.
func (t *transport) call(to raft.ServerID, m *message, response any, term *uint64) error {
	if err := t.log.Err(); err != nil {
		return err
	}
	request, err := cbor.Marshal(m)
	if err != nil {
		return err
	}
	body, err := t.post(t.peers[to], request)
	if err != nil {
		return err
	}

	var rep reply
	if err := decoder.Unmarshal(body, &rep); err != nil {
		return err
	}
	if err := decoder.Unmarshal(rep.Raft, response); err != nil {
		return err
	}

	<-t.log.started
	t.log.appendIfLeader(rep.Commands)
	return checkTerm(*term)
}

// post sends an encoded message to a member, and returns the encoded reply.
func (t *transport) post(to peer, encoded []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(t.log.ctx, callTimeout)
	defer cancel()

	url := "https://" + t.log.config.Address(to.key) + t.path
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	response, err := to.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(io.LimitReader(response.Body, maxMessage))
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the member refused: %.100q", body)
	}
	return body, err
}

func (t *transport) AppendEntries(
	to raft.ServerID, _ raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	return t.call(to, &message{Append: req}, resp, &resp.Term)
}

func (t *transport) RequestVote(
	to raft.ServerID, _ raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return t.call(to, &message{Vote: req}, resp, &resp.Term)
}

func (t *transport) RequestPreVote(
	to raft.ServerID, _ raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return t.call(to, &message{PreVote: req}, resp, &resp.Term)
}

// AppendEntriesPipeline reports pipelining as unsupported, so that raft sends AppendEntries requests one at a time. A
// failed request can block the library's pipeline forever (hashicorp/raft issues 611 and 612).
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

func (t *transport) TimeoutNow(
	raft.ServerID, raft.ServerAddress, *raft.TimeoutNowRequest, *raft.TimeoutNowResponse,
) error {
	return errors.ErrUnsupported
}
