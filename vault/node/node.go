// Package node runs a server of a vault. It judges requests with package ledger, lets package raftstore order the
// guesses, and keeps its keys in a token of package hsm.
package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"coffer/raftstore"
	"coffer/vault/ledger"
	"coffer/vault/protocol"
)

// Config describes a server.
type Config struct {
	Dir         string // for the ledger, keys, manifests and logs
	Operator    string // name of the person who runs the server
	Address     string // host or host:port at which clients reach the server
	Listener    net.Listener
	Certificate tls.Certificate
	Token       Token
	Hardware    string // name of the token, for people
	Heartbeat   time.Duration
	NoDelays    bool // no waits between guesses; for tests and demonstrations
	Log         *zap.Logger
	Metrics     prometheus.Registerer // nil: none
}

// Node is a server of a vault.
type Node struct {
	c         Config
	self      protocol.Server
	ledger    *ledger.Ledger
	manifests *manifests
	pairing   pairing
	metrics   metrics
	busy      chan struct{} // a slot for each request
	asking    chan struct{} // a slot for each request that asks other servers for a box
	vouched   *rate.Limiter // limits new boxes without an invitation
	orders    chan []byte   // encoded puts, which passOn adds to the log

	log     atomic.Pointer[raftstore.Log] // nil while there is none
	trouble atomic.Pointer[trouble]
	flooder [32]byte // the server that has sent most of a full log; only takePart uses it
	fatal   chan error
}

// New opens a server's ledger and keys.
func New(c Config) (*Node, error) {
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	info := c.Certificate.Leaf.RawSubjectPublicKeyInfo
	n := &Node{
		c: c, self: protocol.Server{Operator: c.Operator, Address: c.Address, Key: protocol.KeyHash(info)},
		fatal: make(chan error, 1), orders: make(chan []byte, 1000), busy: make(chan struct{}, maxRequests),
		asking: make(chan struct{}, maxAsking), vouched: rate.NewLimiter(rate.Every(10*time.Second), maxVouched),
	}
	var err error
	if n.manifests, err = openManifests(filepath.Join(c.Dir, "manifests")); err != nil {
		return nil, err
	}
	keys := &keyFiles{dir: filepath.Join(c.Dir, "keys"), token: c.Token, full: n.diskIsFull}
	if n.ledger, err = ledger.Open(c.Dir, keys); err != nil {
		return nil, err
	}
	n.ledger.NoDelays = c.NoDelays
	n.metrics = newMetrics(c.Metrics, n)
	return n, nil
}

// Run serves until ctx is done, and closes the ledger. It returns an error if the server cannot continue, for example
// because its disk has failed. Then end the process and start it again.
func (n *Node) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var all sync.WaitGroup
	all.Go(func() { cancel(n.server().Run(ctx, n.c.Listener)) })
	all.Go(func() {
		n.ledger.Run(ctx, func(err error) { n.c.Log.Warn("destroying keys; trying again in 10 seconds", zap.Error(err)) })
	})
	all.Go(func() { n.passOn(ctx) })
	all.Go(func() {
		select {
		case err := <-n.fatal:
			cancel(err)
		case <-ctx.Done():
		}
	})
	for ctx.Err() == nil {
		if err := n.takePart(ctx); err != nil {
			cancel(err)
		}
	}
	all.Wait()
	err := n.ledger.Close()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

// fail ends Run.
func (n *Node) fail(err error) {
	select {
	case n.fatal <- err:
	default:
	}
}

const (
	// linger is how long a server keeps an old log after its end, so that the others learn of the end.
	linger = 2 * time.Second
	// stalled is how many seconds a log may be without a leader before a server accepts the next manifest directly from
	// other servers.
	stalled = 10
)

// takePart runs the log of the newest manifest until another manifest is in force, or the log has no room.
func (n *Node) takePart(ctx context.Context) (err error) {
	newest, changed := n.manifests.newest()
	log, problem := n.startLog(newest)
	n.report(problem)
	second := time.NewTicker(time.Second)
	defer second.Stop()
	seconds, leaderless := 0, 0
	var ended <-chan struct{}
	if log != nil {
		ended = log.Done()
		n.log.Store(log)
		defer func() {
			n.log.Store(nil)
			err = cmp.Or(err, log.Close()) // files that remain open take up space until the process ends
		}()
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ended:
			if errors.As(log.Err(), new(*noRoom)) {
				if from := log.Status().Sender; from != [32]byte{} { // unknown after a restart
					n.flooder = from
				}
				return nil
			}
			return log.Err()
		case <-changed:
			if log != nil {
				sleep(ctx, linger)
			}
			return nil
		case <-second.C:
			seconds++
			leaderless++
			if log != nil && log.Status().Leader != [32]byte{} {
				leaderless = 0
			}
			if seconds%stalled != 0 {
				continue
			}
			if newest != nil {
				n.follow(ctx, newest, leaderless >= stalled)
			}
			if problem != nil {
				return nil // try again
			}
		}
	}
}

// trouble is the reason why this server has no log.
type trouble struct {
	problem protocol.Problem
	culprit [32]byte
}

func (n *Node) report(err error) {
	if err == nil {
		n.trouble.Store(nil)
		return
	}
	t := trouble{problem: protocol.LogFailed}
	full := new(noRoom)
	switch {
	case errors.As(err, &full):
		t.problem = full.problem
		if full.log > 8*int64(n.share()) { // more than an honest leader takes from hostile members
			t.culprit = n.flooder
		}
	case errors.Is(err, raftstore.ErrRestored):
		t.problem = protocol.LogRestored
	}
	if old := n.trouble.Swap(&t); old == nil || *old != t {
		n.c.Log.Error("this server orders no guesses", zap.Error(err))
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// startLog starts the log of manifest m. It returns nil if this server has no vault yet, or is not in the manifest.
func (n *Node) startLog(m *protocol.Manifest) (*raftstore.Log, error) {
	if m == nil || m.Find(n.self.Key) < 0 {
		return nil, nil
	}
	if err := n.removeOldLogs(m); err != nil {
		n.c.Log.Warn("removing the logs of older manifests", zap.Error(err))
	}
	if err := n.manifests.keepReserve(); err != nil {
		n.c.Log.Warn("reserving space for the next manifest", zap.Error(err))
	}
	var members []raftstore.Member
	for _, s := range m.Servers {
		address, err := protocol.HostPort(s.Address)
		if err != nil {
			return nil, err
		}
		members = append(members, raftstore.Member{Addr: address, Key: s.Key})
	}
	var applied uint64
	if p := n.ledger.Position(); p.Manifest == m.Number {
		applied = p.Index
	}
	return raftstore.Start(raftstore.Config{
		Dir: filepath.Join(n.logs(), strconv.FormatUint(m.Number, 10)), Group: m.Hash(), Members: members,
		Certificate: n.c.Certificate, Applied: applied, Apply: n.apply(m), Room: n.room, Share: n.share(), Heartbeat: n.c.Heartbeat, Log: n.c.Log,
	})
}

func (n *Node) logs() string { return filepath.Join(n.c.Dir, "log") }

// removeOldLogs deletes the logs of older manifests. Nobody reads them any more, and a hostile member may have filled
// them.
func (n *Node) removeOldLogs(m *protocol.Manifest) error {
	logs, err := os.ReadDir(n.logs())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, log := range logs {
		if number, e := strconv.ParseUint(log.Name(), 10, 64); e == nil && number < m.Number {
			err = errors.Join(err, os.RemoveAll(filepath.Join(n.logs(), log.Name())))
		}
	}
	return err
}

// manifestEntry is the prefix of the last entry in a log. After the prefix, this entry contains the next signed
// manifest.
const manifestEntry = "manifest\n"

// apply returns the function that applies the entries of a manifest's log.
func (n *Node) apply(m *protocol.Manifest) func([]raftstore.Entry) error {
	ended := false
	return func(entries []raftstore.Entry) error {
		var commands []ledger.Ordered
		var next *protocol.SignedManifest
		for _, e := range entries {
			if s := nextManifest(e.Data); s != nil && !ended {
				if _, err := s.After(m); err == nil {
					ended, next = true, s
				}
			}
			if !ended {
				commands = append(commands, ledger.Ordered{Index: e.Index, Data: e.Data})
			}
		}
		err := n.ledger.Apply(m.Number, commands)
		if err == nil && next != nil { // otherwise, a restart would begin the next log without these commands
			n.adopt(next)
		}
		return err
	}
}

func nextManifest(entry []byte) *protocol.SignedManifest {
	if len(entry) < len(manifestEntry) || string(entry[:len(manifestEntry)]) != manifestEntry {
		return nil
	}
	var s protocol.SignedManifest
	if protocol.Decode(entry[len(manifestEntry):], &s) != nil {
		return nil
	}
	return &s
}

// adopt puts the successor of the newest manifest in force. It does nothing if another one is in force already.
func (n *Node) adopt(s *protocol.SignedManifest) error {
	err := n.manifests.add(s)
	if err != nil && !errors.Is(err, protocol.ErrManifest) {
		n.fail(fmt.Errorf("storing a manifest: %w", err))
	}
	return err
}

// follow asks the other servers for the successors of a manifest. It puts them in force if the log has stalled, or if
// one of them was signed with --now. Some servers may be hostile, so it asks all of them.
func (n *Node) follow(ctx context.Context, m *protocol.Manifest, stalled bool) {
	for _, s := range m.Servers {
		if s.Key == n.self.Key {
			continue
		}
		var answer protocol.Manifests
		if n.ask(ctx, s, protocol.PathManifests, &protocol.ReadManifests{From: m.Hash()}, &answer) != nil || len(answer.List) == 0 {
			continue
		}
		last, next, accepted := m, answer.List[1:], 0
		for i := range next {
			var err error
			if last, err = next[i].After(last); err != nil {
				break
			}
			if stalled || next[i].Now {
				accepted = i + 1
			}
		}
		for i := range next[:accepted] {
			if n.adopt(&next[i]) != nil {
				break
			}
		}
	}
}

func (n *Node) ask(ctx context.Context, s protocol.Server, path string, request, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	t := &http.Transport{TLSClientConfig: protocol.ServerTLS(&s.Key), DisableKeepAlives: true}
	return protocol.Call(ctx, &http.Client{Transport: t}, s.Address, path, request, answer)
}

// passOn puts new parts of boxes into the log, for servers that are offline now.
func (n *Node) passOn(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case command := <-n.orders:
			if l := n.log.Load(); l != nil {
				limited, cancel := context.WithTimeout(ctx, time.Minute)
				l.Propose(limited, command) // after an error, the owner's daily check sends the put
				cancel()
			}
		}
	}
}

// Status returns the state of this server.
func (n *Node) Status() *protocol.Status {
	s := &protocol.Status{Boxes: uint64(n.ledger.Boxes()), Hardware: n.c.Hardware}
	if m, _ := n.manifests.newest(); m != nil {
		s.Manifest, s.Number = m.Hash(), m.Number
	}
	if t := n.trouble.Load(); t != nil {
		s.Problem, s.Culprit = t.problem, t.culprit
	} else if n.diskIsFull() { // the log stops at its next entry
		s.Problem = protocol.DiskFull
	}
	if l := n.log.Load(); l != nil {
		log := l.Status()
		s.Leader, s.Applied, s.Restored = log.Leader, log.Applied, log.Restored
		if log.Forked {
			s.Problem = protocol.LogForked
		}
	}
	return s
}

// Vault returns the newest manifest, nil if this server has no vault yet, and whether it lists this server.
func (n *Node) Vault() (m *protocol.Manifest, listed bool) {
	m, _ = n.manifests.newest()
	return m, m != nil && m.Find(n.self.Key) >= 0
}
