// Package testvault runs an in-process vault for tests, using real servers with ledgers, Raft and TLS. Tests can stop
// and move the servers, and make them lie or drop responses.
package testvault

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/vault/client"
	"coffer/vault/node"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// InMemory replaces the HSM. Its records contain the keys, without encryption.
type InMemory struct{}

// NewKey implements [node.Token].
func (InMemory) NewKey(context.Context, []byte) (record []byte, public [33]byte, err error) {
	key, public := ppss.GenerateKey()
	return key[:], public, nil
}

// Evaluate implements [node.Token].
func (InMemory) Evaluate(_ context.Context, _, record []byte, blinded [33]byte) ([33]byte, error) {
	return ppss.Evaluate([32]byte(record), blinded)
}

// Destroy implements [node.Token].
func (InMemory) Destroy(context.Context, []byte, []byte) error { return nil }

// UseCheapHashes makes Argon2 cheap for all passwords and cards of this process. Call it before the first test. Cards
// and invitations then work only in processes that have called it, too.
func UseCheapHashes() {
	client.Argon2Cost = ppss.Argon2Params{Time: 1, Memory: 64, Threads: 1}
	protocol.CardMemory = 64
}

// Names are the names of the friends, in the order of the membership.
var Names = []string{"Anna", "Ben", "Cleo", "Dora", "Emil"}

// Vault is a running vault. Its friends have no passwords yet.
type Vault struct {
	Servers []*Server
	Laptops []*client.Client
	Token   node.Token // keeps the keys of all servers

	t     testing.TB
	ahead atomic.Int64              // of all clocks
	fixed atomic.Pointer[time.Time] // nil: the clocks run
}

// New starts a vault of n friends, whose servers keep their keys in memory. n must not be 2.
func New(t testing.TB, n int) *Vault {
	t.Helper()
	return NewWithToken(t, n, InMemory{})
}

// NewWithToken is like [New], but the servers keep their keys in the given token.
func NewWithToken(t testing.TB, n int, token node.Token) *Vault {
	t.Helper()
	v := &Vault{Token: token, t: t}
	for i, name := range Names[:n] {
		laptop, server := v.NewLaptop(), v.NewServer()
		for _, friend := range v.Laptops {
			if i == 2 && friend != v.Laptops[0] { // Ben is not in the membership yet
				break
			}
			v.Join(laptop, v.Invitation(friend, name))
			v.Confirm(friend, name, laptop)
		}
		v.Join(laptop, server.Pairing())
		v.Laptops, v.Servers = append(v.Laptops, laptop), append(v.Servers, server)
		if i >= 2 {
			v.WaitConnected()
		}
	}
	return v
}

// Now returns the time on all machines of the vault.
func (v *Vault) Now() time.Time {
	if fixed := v.fixed.Load(); fixed != nil {
		return *fixed
	}
	return time.Now().Add(time.Duration(v.ahead.Load()))
}

// SetTime stops all clocks at a time, until the next call.
func (v *Vault) SetTime(t time.Time) { v.fixed.Store(&t) }

// Advance moves all clocks ahead.
func (v *Vault) Advance(d time.Duration) { v.ahead.Add(int64(d)) }

// NewLaptop returns a machine with a new backup key, and without a vault.
func (v *Vault) NewLaptop() *client.Client {
	c := &client.Client{Path: filepath.Join(v.t.TempDir(), "vault"), Keys: make([][32]byte, 1), Now: v.Now}
	rand.Read(c.Keys[0][:])
	return c
}

func (v *Vault) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

// Join types an invitation or a pairing code on a laptop.
func (v *Vault) Join(c *client.Client, access client.Card) *client.JoinResult {
	v.t.Helper()
	j, err := c.Join(v.t.Context(), access, Names[0], false)
	v.must(err)
	return j
}

// Invitation returns a friend's invitation for a person.
func (v *Vault) Invitation(friend *client.Client, name string) client.Card {
	v.t.Helper()
	i, err := friend.Invite(v.t.Context(), name, func() (string, error) { return "", nil })
	v.must(err)
	return i.Credential
}

// Confirm has friend vote for person by entering their code.
func (v *Vault) Confirm(friend *client.Client, name string, person *client.Client) {
	v.t.Helper()
	code, err := person.FriendCode()
	v.must(err)
	_, err = friend.Confirm(v.t.Context(), name, code)
	v.must(err)
}

// Invite returns Anna's invitation for a guest.
func (v *Vault) Invite() string { return v.Invitation(v.Laptops[0], "Guest").String() }

// CheckAll runs the hourly check on the laptops of all friends.
func (v *Vault) CheckAll() {
	v.t.Helper()
	for _, c := range v.Laptops {
		_, err := c.Check(v.t.Context())
		v.must(err)
	}
}

// WaitConnected runs checks on every laptop until it has reached all running servers, since a new server takes a moment to
// contact the others.
func (v *Vault) WaitConnected() {
	v.t.Helper()
	v.CheckAll() // the votes
	end := time.Now().Add(2 * time.Minute)
	for _, c := range v.Laptops {
		for lacks := true; lacks; {
			r, err := c.Check(v.t.Context())
			v.must(err)
			lacks = slices.ContainsFunc(r.Friends, func(f client.Friend) bool {
				return !f.OfflineSince.IsZero() && !v.Servers[slices.Index(Names, f.Name)].stopped.Load()
			})
			if time.Now().After(end) {
				v.t.Fatalf("a laptop does not find the servers: %+v", r.Friends)
			}
		}
	}
}

// Replace permanently stops a friend's server and pairs a new one.
func (v *Vault) Replace(friend int) *Server {
	v.t.Helper()
	v.Servers[friend].Stop()
	v.Servers[friend] = v.NewServer()
	v.Join(v.Laptops[friend], v.Servers[friend].Pairing())
	return v.Servers[friend]
}

// Server is one server. It keeps its port while it is stopped.
type Server struct {
	*node.Node
	Dir string
	ID  protocol.ServerID

	// These take effect at the next start.
	Apps        []protocol.PublicKey
	MaxAccounts int
	OrderTime   time.Duration // how long a guess waits for the log; 0: ten seconds, enough for a busy machine
	RetireEvery time.Duration // how often it looks for moved passwords once it is replaced; 0: as in a real server
	Log         *zap.Logger   // nil: none

	Lies  atomic.Bool                                                            // it evaluates with a wrong key
	Hangs atomic.Bool                                                            // while it is stopped, connections get no answer
	Fault atomic.Pointer[func(http.ResponseWriter, *http.Request, http.Handler)] // handles requests; it may call the server

	v           *Vault
	certificate tls.Certificate
	port        net.Listener
	listener    atomic.Pointer[runListener]
	stop        func()
	stopped     atomic.Bool
}

// NewServer starts a server that belongs to no vault yet. It has the clock of v.
func (v *Vault) NewServer() *Server {
	s := &Server{Dir: v.t.TempDir(), v: v, certificate: NewCertificate()}
	s.ID = protocol.KeyHash(s.certificate.Leaf.RawSubjectPublicKeyInfo)
	s.Move()
	v.t.Cleanup(func() {
		s.Stop()
		s.port.Close()
	})
	return s
}

// Move restarts the server at a new address.
func (s *Server) Move() {
	port, err := net.Listen("tcp", "127.0.0.1:0")
	s.v.must(err)
	if s.port != nil {
		s.Stop()
		s.port.Close()
	}
	s.port = port
	go func() {
		for {
			conn, err := port.Accept()
			if err != nil {
				return
			}
			if d := s.listener.Load(); d != nil && d.pass(conn) {
				continue
			}
			if s.Hangs.Load() {
				context.AfterFunc(s.v.t.Context(), func() { conn.Close() })
			} else {
				conn.Close()
			}
		}
	}()
	s.Start()
}

// Address returns the server's current address.
func (s *Server) Address() string { return s.port.Addr().String() }

// Pairing returns a new pairing code.
func (s *Server) Pairing() client.Card { return s.NewPairingCode() }

// Start starts a server that is stopped.
func (s *Server) Start() {
	d := &runListener{Listener: s.port, conns: make(chan net.Conn), closed: make(chan struct{})}
	n, err := node.New(node.Config{
		Dir: s.Dir, Listener: d, Certificate: s.certificate, Token: token{s.v.Token, s}, Heartbeat: 300 * time.Millisecond, Now: s.v.Now,
		Log:  s.Log,
		Apps: s.Apps, MaxAccounts: s.MaxAccounts, OrderTimeout: cmp.Or(s.OrderTime, 10*time.Second), RetireEvery: s.RetireEvery,
		Middleware: func(h http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if f := s.Fault.Load(); f != nil {
					(*f)(w, r, h)
				} else {
					h.ServeHTTP(w, r)
				}
			})
		},
	})
	s.v.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- n.Run(ctx) }()
	s.listener.Store(d)
	s.stopped.Store(false)
	s.Node, s.stop = n, sync.OnceFunc(func() {
		s.stopped.Store(true)
		cancel()
		if err := <-done; err != nil {
			s.v.t.Errorf("a server has ended: %v", err)
		}
	})
}

// Stop stops the server, if it runs.
func (s *Server) Stop() { s.stop() }

// DropResponses makes the server process the next n requests to path but drop the responses.
func (s *Server) DropResponses(path string, n int32) {
	var count atomic.Int32
	f := func(w http.ResponseWriter, r *http.Request, h http.Handler) {
		if r.URL.Path != path || count.Add(1) > n {
			h.ServeHTTP(w, r)
			return
		}
		h.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	}
	s.Fault.Store(&f)
}

// LoseKeys deletes the keys of all accounts.
func (s *Server) LoseKeys() { s.v.must(os.RemoveAll(filepath.Join(s.Dir, "keys"))) }

type token struct {
	node.Token
	s *Server
}

func (t token) Evaluate(ctx context.Context, owner, record []byte, blinded [33]byte) ([33]byte, error) {
	if t.s.Lies.Load() {
		_, wrong := ppss.GenerateKey()
		return wrong, nil
	}
	return t.Token.Evaluate(ctx, owner, record, blinded)
}

// runListener is the listener of one run of a server. Closing it leaves the port open.
type runListener struct {
	net.Listener
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *runListener) pass(conn net.Conn) bool {
	select {
	case l.conns <- conn:
		return true
	case <-l.closed:
		return false
	}
}

func (l *runListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *runListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// NewCertificate returns a self-signed certificate with a new key.
func NewCertificate() tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	var der []byte
	if err == nil {
		der, err = x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	}
	leaf, perr := x509.ParseCertificate(der)
	if err := errors.Join(err, perr); err != nil {
		panic(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}
