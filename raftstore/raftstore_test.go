package raftstore

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	mathrand "math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.uber.org/zap"
)

// member is a member of a group in this process. Its journal contains the commands since its start.
type member struct {
	t   *testing.T
	c   Config
	log atomic.Pointer[Log]

	mu      sync.Mutex
	journal []Entry
}

func (m *member) apply(entries []Entry) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.journal = append(m.journal, entries...)
	return nil
}

func (m *member) commands() (all []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.journal {
		all = append(all, string(e.Data))
	}
	return all
}

func (m *member) start() {
	m.t.Helper()
	m.mu.Lock()
	m.journal = nil
	m.mu.Unlock()
	l, err := Start(m.c)
	if err != nil {
		m.t.Fatal(err)
	}
	m.log.Store(l)
}

func (m *member) stop() {
	if l := m.log.Swap(nil); l != nil {
		l.Close()
	}
}

type group []*member

// newGroup prepares a group. Its members listen, but no log is started.
func newGroup(t *testing.T, n int, adjust func(i int, c *Config)) (g group) {
	t.Helper()
	var members [][32]byte
	addresses := make(map[[32]byte]string)
	for range n {
		cert := newCertificate(t)
		key, err := ownKey(cert)
		if err != nil {
			t.Fatal(err)
		}
		m := &member{t: t, c: Config{Certificate: cert, Dir: t.TempDir(), Group: [32]byte{1}, Heartbeat: 500 * time.Millisecond}}
		m.c.Apply = m.apply
		listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
			Certificates: []tls.Certificate{cert}, NextProtos: []string{Protocol}, ClientAuth: tls.RequestClientCert,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			listener.Close()
			m.stop()
		})
		go m.listen(listener)
		members, addresses[key] = append(members, key), listener.Addr().String()
		g = append(g, m)
	}
	for i, m := range g {
		m.c.Members, m.c.Address = members, func(key [32]byte) string { return addresses[key] }
		if adjust != nil {
			adjust(i, &m.c)
		}
	}
	return g
}

func startGroup(t *testing.T, n int, adjust func(i int, c *Config)) group {
	g := newGroup(t, n, adjust)
	for _, m := range g {
		m.start()
	}
	return g
}

func (m *member) listen(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			if l := m.log.Load(); l != nil && conn.(*tls.Conn).Handshake() == nil {
				l.Serve(conn.(*tls.Conn))
			}
		}()
	}
}

func newCertificate(t *testing.T) tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func (m *member) propose(command string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	if err := m.log.Load().Propose(ctx, []byte(command)); err != nil {
		m.t.Fatalf("proposing %q: %v", command, err)
	}
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("after a minute still not: %s", what)
		}
	}
}

// leader splits the group into its leader and the others.
func (g group) leader() (leader *member, others group) {
	g[0].t.Helper()
	eventually(g[0].t, "a leader", func() bool {
		i := slices.IndexFunc(g, func(m *member) bool { return m.log.Load() != nil && m.log.Load().Status().Leading })
		if i >= 0 {
			leader, others = g[i], slices.Delete(slices.Clone(g), i, i+1)
		}
		return i >= 0
	})
	return leader, others
}

// agree waits until all members have applied command, and checks that they have applied the same commands before it.
func (g group) agree(command string) {
	g[0].t.Helper()
	for _, m := range g {
		eventually(m.t, "all have applied "+command, func() bool { return slices.Contains(m.commands(), command) })
	}
	until := func(m *member) []string { return m.commands()[:slices.Index(m.commands(), command)] }
	for _, m := range g[1:] {
		if a, b := until(g[0]), until(m); !slices.Equal(a, b) {
			m.t.Fatalf("members have applied different commands:\n%q\n%q", a, b)
		}
	}
}

func TestOrder(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	var wg sync.WaitGroup
	for i, m := range g { // every member takes commands, not only the leader
		for j := range 20 {
			wg.Go(func() { m.propose(fmt.Sprint(i, " ", j)) })
		}
	}
	wg.Wait()
	g[1].propose("last")
	g.agree("last")

	// A member that was offline gets the commands that it missed.
	leader, others := g.leader()
	leader.stop()
	others[0].propose("while the leader is offline")
	leader.start()
	leader.propose("after the restart")
	g.agree("after the restart")
}

func TestMemberOfAnotherLog(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, func(i int, c *Config) {
		if i == 2 {
			c.Group = [32]byte{2}
		}
	})
	g[0].propose("a")
	if got := g[2].commands(); len(got) != 0 {
		t.Errorf("a member of another log has applied %q", got)
	}
}

// The first entry names the members. A hostile member cannot replace it before the first election.
func TestHostileBeginning(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, func(i int, c *Config) {
		c.Heartbeat = 2 * time.Second // time for the attack
	})
	for _, victim := range g[1:] {
		tr, header := hostile(g[0], victim)
		q := &raft.AppendEntriesRequest{RPCHeader: header, Term: 1000, Entries: []*raft.Log{{Index: 1, Term: 1000, Type: raft.LogNoop}}}
		var r raft.AppendEntriesResponse
		if err := tr.AppendEntries("", "", q, &r); err == nil && r.Success {
			t.Error("a member replaces its first entry")
		}
	}
	g[0].stop()
	g[1].propose("first")
	g[1:].agree("first")
}

// hostile speaks raft to victim as the member m.
func hostile(m, victim *member) (*raft.NetworkTransport, raft.RPCHeader) {
	own, _ := ownKey(m.c.Certificate)
	key, _ := ownKey(victim.c.Certificate)
	p := newPeer(&Log{c: m.c, ctx: m.t.Context()}, key)
	tr := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: p, Timeout: 10 * time.Second, Logger: hclog.NewNullLogger()})
	m.t.Cleanup(func() { tr.Close() })
	id := []byte(memberID(own))
	return tr, raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id}
}

// A hostile member sends messages that would stop unprotected members for good. The others refuse the messages, and
// continue.
func TestHostileMember(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	g[0].propose("first")
	g.agree("first")
	_, others := g.leader()
	bad := others[0]
	honest := slices.DeleteFunc(slices.Clone(g), func(m *member) bool { return m == bad })
	configuration := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "x", Address: "x"}}})
	for _, victim := range honest {
		tr, header := hostile(bad, victim)
		status := victim.log.Load().Status()
		term, next := status.Term+1, status.Last+1
		entry := func(index uint64, kind raft.LogType, data []byte) *raft.AppendEntriesRequest {
			var before raft.Log
			victim.log.Load().store.GetLog(index-1, &before)
			return &raft.AppendEntriesRequest{
				RPCHeader: header, Term: term, PrevLogEntry: index - 1, PrevLogTerm: before.Term,
				Entries: []*raft.Log{{Index: index, Term: term, Type: kind, Data: data}},
			}
		}
		other := header
		other.ID, other.Addr = []byte("x"), []byte("x")
		for what, q := range map[string]*raft.AppendEntriesRequest{
			"the highest term":      {RPCHeader: header, Term: math.MaxUint64}, // a heartbeat
			"another member's name": {RPCHeader: other, Term: term},
			"a configuration":       entry(next, raft.LogConfiguration, configuration),
			"a bad configuration":   entry(next, raft.LogConfiguration, []byte{0xff}),
			"a long command":        entry(next, raft.LogCommand, make([]byte, MaxCommand+1)),
			"replaced entries":      entry(2, raft.LogNoop, nil),
			"a new beginning":       entry(1, raft.LogNoop, nil),
		} {
			var r raft.AppendEntriesResponse
			if err := tr.AppendEntries("", "", q, &r); err == nil && r.Success {
				t.Errorf("a member accepts %s", what)
			}
		}
		vote := &raft.RequestVoteRequest{RPCHeader: header, Term: math.MaxUint64, LastLogIndex: next, LastLogTerm: term}
		if err := tr.RequestVote("", "", vote, new(raft.RequestVoteResponse)); err == nil {
			t.Error("a member votes in the highest term")
		}
		snapshot := &raft.InstallSnapshotRequest{RPCHeader: header, SnapshotVersion: 1, Term: term, LastLogIndex: 1000, Configuration: configuration, Size: 1}
		if err := tr.InstallSnapshot("", "", snapshot, new(raft.InstallSnapshotResponse), strings.NewReader("x")); err == nil {
			t.Error("a member takes a snapshot")
		}
	}
	bad.stop()
	honest[0].propose("last")
	honest.agree("last")
	if got := honest[0].commands(); got[0] != "first" {
		t.Errorf("the first command is lost: %q", got)
	}
}

// A hostile member answers with a term after which raft cannot elect a leader. The others keep their own term.
func TestHostileTerm(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, nil)
	bad, honest := g[0], g[1:]
	bad.start()
	bad.stop()
	s, err := openStore(vfs.Default, filepath.Join(bad.c.Dir, "log"), func(int64) error { return nil }, zap.NewNop(), func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	s.SetUint64([]byte("CurrentTerm"), math.MaxUint64-1)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	bad.start()
	for _, m := range honest {
		m.start()
	}
	honest[0].propose("first")
	honest.agree("first")
	for _, m := range honest {
		if term := m.log.Load().Status().Term; term > 1000 {
			t.Errorf("a hostile member has raised the term to %d", term)
		}
	}
}

// A hostile member sends a message that would fill the memory.
func TestLongMessage(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 2, nil)
	conn, err := newPeer(&Log{c: g[0].c, ctx: t.Context()}, g[0].c.Members[1]).dial(forRaft, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetWriteDeadline(time.Now().Add(time.Minute))
	const long = 64 * maxMessage                                                                   // more than the buffers of the sockets
	header := binary.BigEndian.AppendUint32([]byte{0, 0x81, 0xa4, 'A', 'd', 'd', 'r', 0xc6}, long) // an append with a long field
	if _, err := conn.Write(header); err != nil {
		t.Fatal(err)
	}
	for range long / maxMessage {
		if _, err = conn.Write(make([]byte, maxMessage)); err != nil {
			return
		}
	}
	t.Error("a member reads the whole message")
}

// A hostile leader sends heartbeats, but ignores the commands that other members send to it. They replace this leader.
func TestSilentLeader(t *testing.T) {
	t.Parallel()
	for name, refuses := range map[string]bool{"takes commands": false, "refuses commands": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var silent atomic.Pointer[Log]
			g := startGroup(t, 3, func(_ int, c *Config) {
				c.patience = 2 * time.Second
				c.order = func(l *Log, p *peer, conn net.Conn) {
					switch {
					case l != silent.Load():
						l.order(p, conn)
					case !refuses:
						io.Copy(io.Discard, conn)
					}
				}
			})
			leader, others := g.leader()
			silent.Store(leader.log.Load())
			if refuses {
				t.Cleanup(func() { silent.Load().Close() })
				leader.log.Store(nil) // the leader accepts no new connections, but keeps those that it has opened
			}
			for _, m := range others {
				p := m.log.Load().transport.peers[silent.Load().transport.self]
				p.mu.Lock()
				if p.commands != nil {
					p.commands.Close() // was opened while the leader was honest
				}
				p.mu.Unlock()
			}
			var wg sync.WaitGroup
			for _, m := range others { // clients send their guesses to all servers
				wg.Go(func() { m.propose("second") })
			}
			wg.Wait()
			others.agree("second")
		})
	}
}

// The leader and one member cannot reach each other. The third member, which reaches both, becomes the leader.
func TestMemberWithoutLeader(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, func(i int, c *Config) {
		if i != 1 {
			address := c.Address
			c.Address = func(key [32]byte) string {
				if key == c.Members[2-i] {
					return "127.0.0.1:1"
				}
				return address(key)
			}
		}
	})
	g[0].start()
	g[1].start()
	for leader, _ := g[:2].leader(); leader != g[0]; leader, _ = g[:2].leader() {
		g[1].stop()
		g[1].start()
	}
	g[2].start()
	g[2].propose("first")
	g.agree("first")
}

// Two of five members are hostile. A member that ignores the second one must not listen to the first one again, because
// the two would take turns as the leader, and order nothing. It never ignores a majority.
func TestIgnoredMembers(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 5, nil)[0].log.Load().transport.gate
	for i, want := range []string{"a", "ab", "bc"} {
		g.ignore(string(rune('a'+i)), time.Minute)
		got := ""
		for _, id := range []string{"a", "b", "c"} {
			if g.ignores(id) {
				got += id
			}
		}
		if got != want {
			t.Errorf("after %d hostile leaders, the member ignores %q, want %q", i+1, got, want)
		}
	}
}

// Members do not ignore a leader that died, even if Raft notices its death only after Config.patience. So the leader
// can come back.
func TestDeadLeader(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, func(_ int, c *Config) { c.Heartbeat, c.patience = 3*time.Second, 1500*time.Millisecond })
	g[0].propose("first")
	leader, others := g.leader()
	dead := string(leader.log.Load().transport.self)
	leader.stop()
	var wg sync.WaitGroup
	for _, m := range others {
		wg.Go(func() { m.propose("second") })
	}
	wg.Wait()
	for _, m := range others {
		if m.log.Load().transport.gate.ignores(dead) {
			t.Error("a member ignores the dead leader")
		}
	}
}

// A member was offline for long. It sends a command to the leader, and learns only much later that the leader has added
// the command to the log. It must not blame the leader.
func TestCatchingUp(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, func(i int, c *Config) {
		if c.fs = vfs.NewMem(); i == 2 {
			apply := c.Apply
			c.patience = 2 * time.Second
			c.Apply = func(entries []Entry) error {
				time.Sleep(300 * time.Millisecond) // its disk is slow
				return apply(entries)
			}
		}
	})
	early, late := g[:2], g[2]
	for _, m := range early {
		m.start()
	}
	leader, _ := early.leader()
	for i := range 1000 {
		leader.log.Load().raft.Apply([]byte(fmt.Sprint(i)), 0)
	}
	leader.propose("backlog")
	time.Sleep(6 * time.Second) // raft sends heartbeats for four seconds before it tries to send entries again
	late.start()
	late.propose("last")
	if late.log.Load().transport.gate.ignores(string(leader.log.Load().transport.self)) {
		t.Error("the member ignores an honest leader")
	}
}

// A hostile member passes on more than an honest one would. The leader takes only a part of it, and serves the others.
func TestFlood(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, func(_ int, c *Config) { c.Share = 1 << 20 })
	g[0].propose("first")
	leader, others := g.leader()
	bad := others[0].log.Load()
	to := bad.transport.peers[leader.log.Load().transport.self]
	junk := make([]byte, MaxCommand)
	sent := 0
	for ; sent < 64<<20; sent += len(junk) {
		rand.Read(junk)
		if to.pass(junk) != nil {
			break
		}
	}
	if sent >= 64<<20 {
		t.Error("the leader takes all junk")
	}
	others[1].propose("last")
}

// A client sends one command a thousand times at once. The repetitions must not use up the member's allowance at the
// leader.
func TestRepeatedCommand(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, func(_ int, c *Config) { c.Share = 100 << 10 })
	g[0].propose("first")
	leader, others := g.leader()
	allowance := leader.log.Load().transport.peers[others[0].log.Load().transport.self].allowance
	before := allowance.Tokens()
	var all sync.WaitGroup
	for range 1000 {
		all.Go(func() { others[0].propose(strings.Repeat("guess", 40)) })
	}
	all.Wait()
	if used := before - allowance.Tokens(); used > 10*200 {
		t.Errorf("a command of 200 bytes uses %.0f", used)
	}
}

// A log without room ends and says why. It continues when there is room again.
func TestRoom(t *testing.T) {
	t.Parallel()
	full := errors.New("no room")
	var limit atomic.Int64
	g := startGroup(t, 1, func(_ int, c *Config) {
		limit.Store(math.MaxInt64)
		c.Room = func(size int64) error {
			if size > limit.Load() {
				return full
			}
			return nil
		}
	})
	m := g[0]
	m.propose("first")
	limit.Store(1)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := 0; ctx.Err() == nil && m.log.Load().Err() == nil; i++ { // the size is measured now and then
		m.log.Load().Propose(ctx, binary.BigEndian.AppendUint64(make([]byte, MaxCommand-8), uint64(i)))
	}
	if err := m.log.Load().Err(); !errors.Is(err, full) {
		t.Fatalf("the log ended with %v", err)
	}
	m.stop()
	if _, err := Start(m.c); !errors.Is(err, full) {
		t.Errorf("the log starts without room: %v", err)
	}
	limit.Store(math.MaxInt64)
	m.start()
	m.propose("last")
}

// A member whose disk fails stops and says why. The others continue.
func TestFailingDisk(t *testing.T) {
	t.Parallel()
	for what, kinds := range map[string][]errorfs.OpKind{
		"write": {errorfs.OpFileWrite, errorfs.OpCreate},
		"sync":  {errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			var bad atomic.Pointer[string]
			g := startGroup(t, 3, func(_ int, c *Config) {
				c.fs = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(o errorfs.Op) error {
					if dir := bad.Load(); dir != nil && strings.HasPrefix(o.Path, *dir) && slices.Contains(kinds, o.Kind) {
						return syscall.ENOSPC
					}
					return nil
				}))
			})
			g[0].propose("first")
			leader, others := g.leader()
			bad.Store(&leader.c.Dir)
			others[0].propose("second")
			others.agree("second")
			l := leader.log.Load()
			select {
			case <-l.Done():
			case <-time.After(time.Minute):
				t.Fatal("the member continues without its disk")
			}
			if !errors.Is(l.Err(), syscall.ENOSPC) {
				t.Errorf("the log ended with %v", l.Err())
			}
		})
	}
}

// A leader whose disk hangs is replaced, and stops in the end.
func TestHungDisk(t *testing.T) {
	t.Parallel()
	var bad atomic.Pointer[string]
	t.Cleanup(func() { bad.Store(nil) })
	g := startGroup(t, 3, func(_ int, c *Config) {
		c.hang = 3 * time.Second
		c.fs = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(o errorfs.Op) error {
			for dir := bad.Load(); dir != nil && strings.HasPrefix(o.Path, *dir); dir = bad.Load() {
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		}))
	})
	g[0].propose("first")
	leader, others := g.leader()
	bad.Store(&leader.c.Dir)
	others[0].propose("second")
	others.agree("second")
	select {
	case <-leader.log.Load().Done():
	case <-time.After(time.Minute):
		t.Error("the member waits forever for its disk")
	}
}

// A hostile member raises the term of one honest member as far as it can, and is gone. The two others agree again.
func TestTermsApart(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	g[0].propose("first")
	g.agree("first")
	leader, others := g.leader()
	bad, victim := others[0], others[1]
	tr, header := hostile(bad, victim)
	term := uint64(time.Now().Unix()) << 20
	eventually(t, "the term rises", func() bool {
		tr.AppendEntries("", "", &raft.AppendEntriesRequest{RPCHeader: header, Term: term}, new(raft.AppendEntriesResponse))
		return victim.log.Load().Status().Term >= term
	})
	bad.stop()
	leader.propose("last")
}

// Power cuts lose unsynced data. No applied command is lost with it.
func TestPowerCut(t *testing.T) {
	t.Parallel()
	random := mathrand.New(mathrand.NewPCG(1, 2))
	disks := []*vfs.MemFS{vfs.NewCrashableMem(), vfs.NewCrashableMem(), vfs.NewCrashableMem()}
	g := newGroup(t, 3, func(_ int, c *Config) { c.Dir = "/log" })
	last := ""
	for round, percent := range []int{0, 50, 80} {
		for i, m := range g {
			m.c.fs = disks[i]
			m.start()
		}
		for i := range 10 {
			last = fmt.Sprint(round, " ", i)
			g[i%3].propose(last)
		}
		for i := range disks {
			disks[i] = disks[i].CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: random})
		}
		for _, m := range g {
			m.stop()
		}
	}
	for i, m := range g {
		m.c.fs = disks[i]
		m.start()
	}
	g[0].propose("end")
	g.agree("end")
	if !slices.Contains(g[2].commands(), last) {
		t.Errorf("command %q is lost", last)
	}
}
