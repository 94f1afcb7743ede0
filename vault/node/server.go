package node

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"

	"coffer/internal/serve"
	"coffer/raftstore"
	"coffer/vault/ledger"
	"coffer/vault/protocol"
)

const (
	maxRequests = 512 // requests at once; the server refuses others with Busy
	maxAsking   = 16  // requests at once that ask other servers for a box
	maxVouched  = 100 // new boxes without an invitation at once; then one every 10 s
	orderTime   = 10 * time.Second
	maxAhead    = 24 * time.Hour // how far the time in a record's number may be ahead of the clock and of the last record
)

// server returns the HTTP server. Clients and other servers use the same port: Raft has its own TLS application
// protocol.
func (n *Node) server() serve.Server {
	mux := http.NewServeMux()
	handle(n, mux, protocol.PathRead, func(_ *http.Request, q *protocol.Read) (*protocol.Contents, error) { return n.ledger.Read(q) })
	handle(n, mux, protocol.PathPut, n.put)
	handle(n, mux, protocol.PathKey, n.makeKey)
	handle(n, mux, protocol.PathGuess, n.guess)
	handle(n, mux, protocol.PathPair, n.pair)
	handle(n, mux, protocol.PathManifests, func(_ *http.Request, q *protocol.ReadManifests) (*protocol.Manifests, error) {
		list, err := n.manifests.from(q.From)
		return &protocol.Manifests{List: list}, err
	})
	handle(n, mux, protocol.PathStatus, func(*http.Request, *protocol.ReadStatus) (*protocol.Status, error) { return n.Status(), nil })
	handle(n, mux, protocol.PathCount, n.count)
	handle(n, mux, protocol.PathChange, n.change)
	return serve.Server{
		Handler: mux, Drain: 5 * time.Second,
		TLS: &tls.Config{
			MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{n.c.Certificate},
			ClientAuth: tls.RequestClientCert, NextProtos: []string{"http/1.1", raftstore.Protocol},
		},
		Other: map[string]func(*tls.Conn){raftstore.Protocol: func(conn *tls.Conn) {
			if l := n.log.Load(); l != nil {
				l.Serve(conn)
			}
		}},
	}
}

// commands are the paths of requests that need space on the disk.
var commands = []string{protocol.PathKey, protocol.PathPut, protocol.PathGuess}

// handle registers the handler of a path. It limits the number of requests at once.
func handle[Q, A any](n *Node, mux *http.ServeMux, path string, f func(*http.Request, *Q) (*A, error)) {
	failed := func(err error) {
		if errors.Is(err, ledger.ErrStopped) {
			n.fail(err)
		}
		if !errors.Is(err, context.Canceled) {
			n.c.Log.Error("answering "+path, zap.Error(err))
		}
	}
	mux.Handle(path, protocol.Handle(func(r *http.Request, q *Q) (*A, error) {
		select {
		case n.busy <- struct{}{}:
			defer func() { <-n.busy }()
		default:
			return nil, &protocol.Refusal{Reason: protocol.Busy, Seconds: 1}
		}
		if slices.Contains(commands, path) && n.diskIsFull() {
			return nil, &protocol.Refusal{Reason: protocol.Full}
		}
		a, err := f(r, q)
		n.metrics.answered(path, err)
		return a, err
	}, failed))
}

// put stores parts of a box in the ledger. It also adds them to the log, so that servers that are offline now get them
// later. Notes are too long for the log, so clients send them to each server themselves.
func (n *Node) put(_ *http.Request, p *protocol.Puts) (*protocol.State, error) {
	if len(p.Parts) > protocol.Kinds { // the ledger is locked while it verifies them
		return nil, &protocol.Refusal{Reason: protocol.Malformed}
	}
	accepted, err := n.ledger.Put(p)
	if err != nil {
		return nil, err
	}
	for _, part := range accepted {
		if part.Kind == protocol.KindNote {
			continue
		}
		select {
		case n.orders <- protocol.Encode(&protocol.Command{Put: &protocol.Put{Owner: p.Owner, Part: part}}):
		default: // the owner's daily check sends the part later
		}
	}
	return n.ledger.State(p.Owner.BoxID())
}

// makeKey makes a key for a record. A box that this server does not know needs an invitation, or another server that
// knows it.
func (n *Node) makeKey(r *http.Request, q *protocol.KeyRequest) (*protocol.KeyAnswer, error) {
	if q.Server != n.self.Key || !q.Verify() {
		return nil, &protocol.Refusal{Reason: protocol.Malformed}
	}
	if id := q.Owner.BoxID(); !n.ledger.Knows(id) {
		newest, _ := n.manifests.newest()
		if newest == nil {
			return nil, &protocol.Refusal{Reason: protocol.Unavailable}
		}
		var err error
		if q.Admission != nil && q.Admission.Verify(id, newest, time.Now()) {
			err = n.ledger.Begin(id, q.Admission)
		} else {
			err = n.beginKnown(r.Context(), newest, id)
		}
		if err != nil {
			return nil, err
		}
	}
	s, err := n.ledger.State(q.Owner.BoxID())
	if err != nil {
		return nil, err
	}
	// After a record from a clock that was ahead, all later numbers are ahead, too.
	if t, last := protocol.NumberTime(q.Number), protocol.NumberTime(s.Numbers[protocol.KindRecord]); time.Until(t) > maxAhead && t.Sub(last) > maxAhead {
		return nil, &protocol.Refusal{Reason: protocol.Early}
	}
	return n.ledger.MakeKey(r.Context(), q)
}

// beginKnown admits a box that another server knows. It limits the number of questions to other servers, because anyone
// can cause them. It also limits the new boxes, because a hostile server can claim to know every box.
func (n *Node) beginKnown(ctx context.Context, m *protocol.Manifest, id protocol.BoxID) error {
	busy := &protocol.Refusal{Reason: protocol.Busy, Seconds: 10}
	select {
	case n.asking <- struct{}{}:
		defer func() { <-n.asking }()
	default:
		return busy
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan *protocol.Contents, len(m.Servers))
	for _, s := range m.Servers {
		go func() {
			c := new(protocol.Contents)
			if s.Key == n.self.Key || n.ask(ctx, s, protocol.PathRead, &protocol.Read{Box: id}, c) != nil {
				c = nil
			}
			answers <- c
		}()
	}
	var err error = &protocol.Refusal{Reason: protocol.Invite}
	for range m.Servers {
		c := <-answers
		if c == nil || !c.Admission.For(id) {
			continue
		}
		if !n.vouched.Allow() {
			return busy
		}
		if err = n.ledger.Begin(id, &c.Admission); err == nil {
			return nil
		}
	}
	return err
}

// guess adds a guess to the log if it may be counted, and then answers it. Repeating a guess costs no try.
func (n *Node) guess(r *http.Request, g *protocol.Guess) (*protocol.Evaluation, error) {
	if n.ledger.Accepts(g) {
		l := n.log.Load()
		if l == nil {
			return nil, &protocol.Refusal{Reason: protocol.Unavailable}
		}
		ctx, cancel := context.WithTimeout(r.Context(), orderTime)
		defer cancel()
		err := l.Propose(ctx, protocol.Encode(&protocol.Command{Guess: g}))
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			n.c.Log.Info("a guess was not ordered", zap.Error(err))
		}
	}
	return n.ledger.Answer(r.Context(), g)
}

// count says what a change of the servers would do to the boxes.
func (n *Node) count(_ *http.Request, s *protocol.SignedManifest) (*protocol.Count, error) {
	newest, _ := n.manifests.newest()
	if newest == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unavailable}
	}
	next, err := s.After(newest)
	if err != nil { // only an organiser may make the server read all boxes
		return nil, &protocol.Refusal{Reason: protocol.Malformed}
	}
	known := make(map[[32]byte]*protocol.Manifest)
	for _, m := range n.manifests.list() {
		known[m.Hash()] = m
	}
	c := &protocol.Count{}
	err = n.ledger.Records(func(r *protocol.Record, lost bool) {
		m := known[r.Manifest]
		if m == nil {
			return
		}
		left := 0
		for _, share := range r.Shares {
			if int(share.Server) >= len(m.Servers) {
				continue
			}
			if key := m.Servers[share.Server].Key; next.Find(key) >= 0 && !(lost && key == n.self.Key) {
				left++
			}
		}
		switch {
		case left < m.Threshold():
			c.Lost++
		case left == m.Threshold() && len(m.Servers) > 1:
			c.NoSpare++
		}
	})
	return c, err
}

// change adds the next manifest to the log. A manifest that was signed with --now is in force here at once, because it
// may have to repair the log.
func (n *Node) change(r *http.Request, s *protocol.SignedManifest) (*protocol.Status, error) {
	newest, _ := n.manifests.newest()
	if newest == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unavailable}
	}
	if s.Hash() == newest.Hash() {
		return n.Status(), nil
	}
	if _, err := s.After(newest); err != nil {
		return nil, &protocol.Refusal{Reason: protocol.Stale}
	}
	if s.Now {
		if err := n.adopt(s); err != nil && !errors.Is(err, protocol.ErrManifest) {
			return nil, err
		}
		return n.Status(), nil
	}
	l := n.log.Load()
	if l == nil {
		return nil, &protocol.Refusal{Reason: protocol.Unavailable}
	}
	ctx, cancel := context.WithTimeout(r.Context(), orderTime)
	defer cancel()
	if err := l.Propose(ctx, slices.Concat([]byte(manifestEntry), protocol.Encode(s))); err != nil {
		return nil, &protocol.Refusal{Reason: protocol.Unavailable}
	}
	return n.Status(), nil
}
