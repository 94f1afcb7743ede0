package raftstore

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"
)

// Protocol is the TLS application protocol (ALPN) of the members' connections.
const Protocol = "coffer-raft/3"

// A connection begins with the group, and one of these bytes that says what it is for.
const (
	forRaft     = 1
	forCommands = 2
)

const (
	dialTimeout = 5 * time.Second
	maxInbound  = 8  // connections from one member; raft needs about five
	maxEntries  = 64 // in one message of raft
	maxMessage  = maxEntries * (MaxCommand + 1024)
)

// ownKey returns the hash of the public key in a certificate, as in [Config.Members].
func ownKey(c tls.Certificate) ([32]byte, error) {
	if len(c.Certificate) == 0 {
		return [32]byte{}, errors.New("no certificate")
	}
	leaf, err := x509.ParseCertificate(c.Certificate[0])
	if err != nil {
		return [32]byte{}, err
	}
	return sha256.Sum256(leaf.RawSubjectPublicKeyInfo), nil
}

// Serve handles a connection that another member has opened with [Protocol]. It returns when the connection is closed.
// The TLS server must request a client certificate.
func (l *Log) Serve(conn *tls.Conn) {
	defer conn.Close()
	certs := conn.ConnectionState().PeerCertificates
	if len(certs) == 0 {
		return
	}
	p := l.transport.peers[memberID(sha256.Sum256(certs[0].RawSubjectPublicKeyInfo))]
	if p == nil {
		return
	}
	select {
	case p.inbound <- struct{}{}:
		defer func() { <-p.inbound }()
	default:
		return
	}
	defer context.AfterFunc(l.ctx, func() { conn.Close() })()
	var hello [33]byte
	conn.SetReadDeadline(time.Now().Add(dialTimeout))
	if _, err := io.ReadFull(conn, hello[:]); err != nil || [32]byte(hello[:32]) != l.c.Group {
		return
	}
	conn.SetReadDeadline(time.Time{})
	switch hello[32] {
	case forCommands:
		l.c.order(l, p, conn)
	case forRaft:
		c := &inboundConn{Conn: &limitedConn{Conn: conn}, closed: make(chan struct{})}
		select {
		case p.accepted <- c:
			<-c.closed
		case <-l.ctx.Done():
		}
	}
}

// limitedConn limits the length of a message, because raft would read a message of any length into memory. It fails
// when the other side sends more than maxMessage bytes without an answer.
type limitedConn struct {
	net.Conn
	read atomic.Int64 // bytes read since the last write
}

var errLongMessage = errors.New("a member sends a message that is too long")

func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.read.Add(int64(n)) > maxMessage {
		return 0, errLongMessage
	}
	return n, err
}

func (c *limitedConn) Write(p []byte) (int, error) {
	c.read.Store(0)
	return c.Conn.Write(p)
}

type inboundConn struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func (c *inboundConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// peer is another member. It is also the [raft.StreamLayer] for this member only, so the sender of each message is
// known.
type peer struct {
	key      [32]byte
	address  func([32]byte) string
	ctx      context.Context // of the log
	group    [32]byte
	dialer   tls.Dialer
	accepted chan net.Conn
	inbound  chan struct{} // has an element for each open connection from the member

	allowance *rate.Limiter // bytes of commands that the member may pass on

	contact atomic.Pointer[contact] // with the member as a leader

	asked, helped time.Time // see [transport.lacksLeader]

	mu       sync.Mutex
	commands net.Conn // connection for passing on commands; nil: not open
}

func newPeer(l *Log, key [32]byte) *peer {
	return &peer{
		key: key, address: l.c.Address, ctx: l.ctx, group: l.c.Group, accepted: make(chan net.Conn), inbound: make(chan struct{}, maxInbound),
		allowance: rate.NewLimiter(rate.Limit(l.c.Share)/(24*60*60), l.c.Share),
		dialer: tls.Dialer{NetDialer: &net.Dialer{Control: limitSilence}, Config: &tls.Config{
			MinVersion:         tls.VersionTLS13,
			Certificates:       []tls.Certificate{l.c.Certificate},
			NextProtos:         []string{Protocol},
			InsecureSkipVerify: true, // VerifyConnection compares the key instead
			VerifyConnection: func(s tls.ConnectionState) error {
				if len(s.PeerCertificates) == 0 || sha256.Sum256(s.PeerCertificates[0].RawSubjectPublicKeyInfo) != key {
					return errors.New("another server has the address of this member")
				}
				return nil
			},
		}},
	}
}

// limitSilence closes a connection if the other side does not confirm data for two seconds. Otherwise, after an
// interruption or a change of address, the system would wait for minutes before it sends again.
func limitSilence(_, _ string, conn syscall.RawConn) (err error) {
	control := conn.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 2000)
	})
	return errors.Join(control, err)
}

// contact is what a member knows about a leader.
type contact struct {
	last      time.Time // of the last message
	able      time.Time // since when the leader could send entries
	committed uint64    // last entry that the leader says it has committed
}

// resumeAfter is how long raft may send only heartbeats to a member that was offline.
const resumeAfter = 11 * time.Second

// heard records a message that this peer sends as the leader. If its last message is older than silence, heard treats
// the peer like a new leader.
func (p *peer) heard(q *raft.AppendEntriesRequest, silence time.Duration) {
	now := time.Now()
	c := contact{last: now, able: now.Add(resumeAfter)}
	if old := p.contact.Load(); old != nil && now.Sub(old.last) < silence {
		c.able, c.committed = old.able, old.committed
	}
	if q.LeaderCommitIndex > 0 || len(q.Entries) > 0 { // not a heartbeat
		c.committed = q.LeaderCommitIndex
		if now.Before(c.able) {
			c.able = now
		}
	}
	p.contact.Store(&c)
}

func (p *peer) dial(kind byte, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.ctx, min(timeout, dialTimeout))
	defer cancel()
	conn, err := p.dialer.DialContext(ctx, "tcp", p.address(p.key))
	if err != nil {
		return nil, err
	}
	c := &outboundConn{Conn: &limitedConn{Conn: conn}, stop: context.AfterFunc(p.ctx, func() { conn.Close() })}
	conn.SetWriteDeadline(time.Now().Add(dialTimeout))
	if _, err := conn.Write(append(p.group[:], kind)); err != nil {
		c.Close()
		return nil, err
	}
	return c, conn.SetWriteDeadline(time.Time{})
}

type outboundConn struct {
	net.Conn
	stop func() bool
}

func (c *outboundConn) Close() error {
	c.stop()
	return c.Conn.Close()
}

// pass sends a command to the member, which should be the leader.
func (p *peer) pass(command []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.commands == nil {
		conn, err := p.dial(forCommands, dialTimeout)
		if err != nil {
			return err
		}
		p.commands = conn
		go func() { // returns when the member closes the connection, because it does not lead
			io.Copy(io.Discard, conn)
			p.mu.Lock()
			defer p.mu.Unlock()
			if conn.Close(); p.commands == conn {
				p.commands = nil
			}
		}()
	}
	p.commands.SetWriteDeadline(time.Now().Add(dialTimeout))
	_, err := p.commands.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(command))), command...))
	if err != nil {
		p.commands.Close()
		p.commands = nil
	}
	return err
}

// Accept implements [raft.StreamLayer].
func (p *peer) Accept() (net.Conn, error) {
	select {
	case c := <-p.accepted:
		return c, nil
	case <-p.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Dial implements [raft.StreamLayer]. It ignores the address, because raft passes the id of the member.
func (p *peer) Dial(_ raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return p.dial(forRaft, timeout)
}

// Addr implements [raft.StreamLayer].
func (p *peer) Addr() net.Addr { return memberAddr(memberID(p.key)) }

// Close implements [raft.StreamLayer]. The end of the log closes all connections.
func (p *peer) Close() error { return nil }

type memberAddr string

func (memberAddr) Network() string  { return "member" }
func (a memberAddr) String() string { return string(a) }
