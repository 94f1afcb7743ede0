package raftstore

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"coffer/test/need"
)

// member is a member of a group in this process. Its journal contains the commands since its start.
type member struct {
	t   *testing.T
	c   Config
	log atomic.Pointer[Log]

	mu      sync.Mutex
	journal []string
}

func (m *member) apply(commands [][]byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range commands {
		m.journal = append(m.journal, string(c))
	}
	return nil
}

func (m *member) commands() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.journal)
}

func (m *member) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if l := m.log.Load(); l != nil {
		l.ServeHTTP(w, r)
	} else {
		w.WriteHeader(http.StatusConflict)
	}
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
		key := sha256.Sum256(cert.Leaf.RawSubjectPublicKeyInfo)
		m := &member{t: t, c: Config{
			Path: filepath.Join(t.TempDir(), "log"), Group: [32]byte{1}, Certificate: cert,
			CheckSpace: func() error { return nil }, Heartbeat: 500 * time.Millisecond, Log: zap.NewNop(),
		}}
		m.c.Apply = m.apply
		server := httptest.NewUnstartedServer(m)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequestClientCert}
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.StartTLS()
		t.Cleanup(func() {
			m.stop()
			server.Close()
		})
		members, addresses[key] = append(members, key), server.Listener.Addr().String()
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
	leaf, _ := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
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
		i := slices.IndexFunc(g, func(m *member) bool { return m.log.Load() != nil && m.log.Load().Status().IsLeader })
		if i >= 0 {
			leader, others = g[i], slices.Delete(slices.Clone(g), i, i+1)
		}
		return i >= 0
	})
	return leader, others
}

// waitAgreed waits until all members have applied command, and checks that they have applied the same commands before it.
func (g group) waitAgreed(command string) {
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
	g.waitAgreed("last")

	// A member that was offline gets the commands that it missed.
	leader, others := g.leader()
	leader.stop()
	others[0].propose("while the leader is offline")
	leader.start()
	leader.propose("after the restart")
	g.waitAgreed("after the restart")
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

// attack sends a message in the name of m, and reports whether the victim has accepted it.
func (m *member) attack(victim *member, q *message) bool {
	var a struct {
		Success, Granted bool
	}
	err := m.log.Load().transport.call(victim.log.Load().transport.self, q, &a, new(uint64))
	return err == nil && (a.Success || a.Granted)
}

func (m *member) header() raft.RPCHeader {
	id := []byte(m.log.Load().transport.self)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: id, Addr: id}
}

// A stranger knows the id of the log, and claims to lead it.
func TestNonMemberIsRejected(t *testing.T) {
	t.Parallel()
	victim, stranger := startGroup(t, 1, nil)[0], newGroup(t, 1, nil)[0]
	stranger.c.Members, stranger.c.Address = append(stranger.c.Members, victim.c.Members...), victim.c.Address
	stranger.start()
	if stranger.attack(victim, &message{Append: &raft.AppendEntriesRequest{RPCHeader: stranger.header(), Term: 1000}}) {
		t.Error("a member follows a stranger")
	}
}

// The first entry names the members. A hostile member cannot replace it before the first election.
func TestHostileFirstEntry(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, func(_ int, c *Config) { c.Heartbeat = 2 * time.Second }) // time for the attack
	first := []*raft.Log{{Index: 1, Term: 1000, Type: raft.LogNoop}}
	for _, victim := range g[1:] {
		if g[0].attack(victim, &message{Append: &raft.AppendEntriesRequest{RPCHeader: g[0].header(), Term: 1000, Entries: first}}) {
			t.Error("a member replaces its first entry")
		}
	}
	g[0].stop()
	g[1].propose("first")
	g[1:].waitAgreed("first")
}

// A hostile member sends messages that would stop unprotected members permanently. The others refuse the messages, and
// continue.
func TestHostileMember(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	g[0].propose("first")
	g.waitAgreed("first")

	bad := g[0]
	honest := g[1:]
	header := g[0].header()
	configuration := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "x", Address: "x"}}})
	for _, victim := range honest {
		l := victim.log.Load()
		term, next := l.raft.CurrentTerm()+1, l.raft.LastIndex()+1
		entry := func(index uint64, kind raft.LogType, data []byte) *message {
			var before raft.Log
			l.store.GetLog(index-1, &before)
			return &message{Append: &raft.AppendEntriesRequest{
				RPCHeader: header, Term: term, PrevLogEntry: index - 1, PrevLogTerm: before.Term,
				Entries: []*raft.Log{{Index: index, Term: term, Type: kind, Data: data}},
			}}
		}

		//nolint:staticcheck // only the length of the message limits this field
		long := &raft.AppendEntriesRequest{RPCHeader: header, Term: term, Leader: make([]byte, maxMessage)}
		for what, q := range map[string]*message{
			"the highest term":      {Append: &raft.AppendEntriesRequest{RPCHeader: header, Term: math.MaxUint64}},
			"a vote in this term":   {Vote: &raft.RequestVoteRequest{RPCHeader: header, Term: math.MaxUint64, LastLogTerm: term}},
			"another member's name": {Append: &raft.AppendEntriesRequest{RPCHeader: victim.header(), Term: term}},
			"a long message":        {Append: long},
			"an empty message":      {},
			"a configuration":       entry(next, raft.LogConfiguration, configuration),
			"a bad configuration":   entry(next, raft.LogConfiguration, []byte{0xff}),
			"a long command":        entry(next, raft.LogCommand, make([]byte, MaxCommand+1)),
			"replaced entries":      entry(2, raft.LogNoop, nil),
			"a new beginning":       entry(1, raft.LogNoop, nil),
		} {
			if bad.attack(victim, q) {
				t.Errorf("a member accepts %s", what)
			}
		}
	}

	bad.stop()
	honest[0].propose("last")
	honest.waitAgreed("last")
	if got := honest[0].commands(); got[0] != "first" {
		t.Errorf("the first command is lost: %q", got)
	}
}

// A hostile member answers with a term after which raft cannot elect a leader. The others keep their own term.
func TestHostileTerm(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, nil)
	bad, honest := g[0], g[1:]
	s, err := openStore(&Log{config: bad.c, ctx: t.Context()})
	if err != nil {
		t.Fatal(err)
	}
	s.SetUint64([]byte("CurrentTerm"), math.MaxUint64-1)
	s.file.Close()
	for _, m := range g {
		m.start()
	}
	honest[0].propose("first")
	honest.waitAgreed("first")
	for _, m := range g {
		if term := m.log.Load().raft.CurrentTerm(); term > 1000 != (m == bad) {
			t.Errorf("a member has the term %d", term)
		}
	}
}

// A hostile member raises the term of one honest member as far as it can, and is gone. The two others agree again.
func TestDivergedTerms(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	g[0].propose("first")
	g.waitAgreed("first")
	leader, others := g.leader()
	bad := others[0]
	victim := others[1]
	term := uint64(time.Now().Unix()) << 20
	eventually(t, "the term rises", func() bool {
		return bad.attack(victim, &message{Append: &raft.AppendEntriesRequest{RPCHeader: bad.header(), Term: term}})
	})
	bad.stop()
	leader.propose("last")
}

// A client sends one command a thousand times at once. The repetitions must not fill the log.
func TestRepeatedCommand(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	_, others := g.leader()
	var all sync.WaitGroup
	for range 1000 {
		all.Go(func() { others[0].propose("guess") })
	}
	all.Wait()
	if n := len(others[0].commands()); n > 100 {
		t.Errorf("the log contains the command %d times", n)
	}
}

// A leader that cannot write stops and says why. The others continue, and so does this member after a restart.
func TestFailingDisk(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	for want, spoil := range map[string]func(*Log){
		"the log is full":        func(l *Log) { l.store.size = MaxSize },
		"no room":                func(l *Log) { l.config.CheckSpace = func() error { return errors.New("no room") } },
		"already closed":         func(l *Log) { l.store.file.Close() },
		"did not finish a write": func(l *Log) { <-l.Done() },
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			g := newGroup(t, 3, nil)
			var bad atomic.Pointer[Log]
			for _, m := range g {
				m.c.CheckSpace = func() error { // runs in the goroutine that writes
					if l := m.log.Load(); l != nil && bad.CompareAndSwap(l, nil) {
						spoil(l)
					}
					return nil
				}
				m.start()
			}
			leader, others := g.leader()
			l := leader.log.Load()
			bad.Store(l)
			for i := 0; l.Err() == nil; i++ {
				others[0].propose(fmt.Sprint(i))
			}
			if !strings.Contains(l.Err().Error(), want) {
				t.Errorf("the log ended with %v", l.Err())
			}
			others[0].propose("without the member")
			leader.stop()
			leader.start()
			g.waitAgreed("without the member")
		})
	}
}

// A power cut leaves a part of the last write, or other bytes. No applied command is lost.
func TestPowerCut(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 1, nil)
	m := g[0]
	m.propose("first")
	for i, rest := range []string{"\x00", "\x00\x00\x01\x00abcdef", "\xff\xff\xff\xffabcdef", strings.Repeat("\x00", 100)} {
		s := m.log.Load().store
		m.stop()
		whole, err := os.ReadFile(m.c.Path)
		if err := errors.Join(err, os.WriteFile(m.c.Path, append(whole[:s.size], rest...), 0o600)); err != nil {
			t.Fatal(err)
		}
		m.start()
		m.propose(fmt.Sprint(i))
	}
	if got := slices.Compact(m.commands()); !slices.Equal(got, []string{"first", "0", "1", "2", "3"}) {
		t.Errorf("the log contains %q", got)
	}
}

// The leader replaces entries that are not committed. They stay replaced after a restart.
func TestReplacedEntries(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, func(_ int, c *Config) { c.Heartbeat = time.Hour })
	leader, m := g[0], g[1]
	leader.start()
	m.start()
	for term := uint64(2); term <= 3; term++ {
		q := &raft.AppendEntriesRequest{RPCHeader: leader.header(), Term: term, PrevLogEntry: 1, PrevLogTerm: 1}
		q.Entries = []*raft.Log{{Index: 2, Term: term}, {Index: 3, Term: term}}[:4-term]
		if !leader.attack(m, &message{Append: q}) {
			t.Fatal("the member refuses entries of term", term)
		}
	}
	m.stop()
	m.start()
	l := m.log.Load()
	var last raft.Log
	if err := l.store.GetLog(2, &last); err != nil {
		t.Fatal(err)
	}
	if len(l.store.entries) != 2 || last.Term != 3 || l.raft.CurrentTerm() != 3 {
		t.Errorf("after a restart: term %d, %d entries", l.raft.CurrentTerm(), len(l.store.entries))
	}
}

// The leader has a new router, so nobody can connect to it. It still orders the commands of the others.
func TestLeaderWithoutPort(t *testing.T) {
	t.Parallel()
	leader, others := startGroup(t, 3, nil).leader()
	defer leader.log.Swap(nil).Close()
	others[0].propose("first")
	others.waitAgreed("first")
}

// A hostile member begins many long messages, and ends none. They must not fill the memory, or stop other members.
func TestManyMessages(t *testing.T) {
	t.Parallel()
	g := startGroup(t, 3, nil)
	victim := g[0].log.Load()
	body, sender := io.Pipe()
	defer sender.Close()
	refused := make(chan bool, 100)
	for range cap(refused) {
		r := httptest.NewRequest(http.MethodPost, "https://a"+victim.transport.path, body)
		r.TLS.PeerCertificates = []*x509.Certificate{g[1].c.Certificate.Leaf}
		go func() {
			victim.ServeHTTP(httptest.NewRecorder(), r)
			refused <- true
		}()
	}
	g[1].stop()
	eventually(t, "most messages are refused", func() bool { return len(refused) > 80 })
	g[0].propose("first")
}

// A server tries every few seconds to start its log. A full one must not be read into memory each time.
func TestFullLogIsNotRead(t *testing.T) {
	t.Parallel()
	c := newGroup(t, 1, nil)[0].c
	if err := errors.Join(os.WriteFile(c.Path, nil, 0o600), os.Truncate(c.Path, MaxSize)); err != nil {
		t.Fatal(err)
	}
	if _, err := Start(c); !errors.Is(err, ErrFull) {
		t.Errorf("got %v, want %v", err, ErrFull)
	}
}

// Whoever has a member's address must not be able to vote or to acknowledge entries in its name.
func TestOtherServerAtMembersAddress(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	actual := sha256.Sum256(server.Certificate().RawSubjectPublicKeyInfo)

	for _, key := range [][32]byte{actual, {1}} {
		client := http.Client{Transport: newPeer(key, newCertificate(t)).Transport}
		response, err := client.Get(server.URL)
		if err == nil {
			response.Body.Close()
		}
		if (err == nil) != (key == actual) {
			t.Errorf("a call to member %x returns %v", key, err)
		}
	}
}

// Raft trusts its peers, so each of these messages must be refused before it gets there.
func TestValidate(t *testing.T) {
	header := raft.RPCHeader{ID: []byte("a"), Addr: []byte("a")}
	appending := func(entries ...*raft.Log) message {
		return message{Append: &raft.AppendEntriesRequest{
			RPCHeader: header, Term: 5, PrevLogEntry: 1, PrevLogTerm: 3, Entries: entries,
		}}
	}
	voting := func(id, address string) message {
		return message{Vote: &raft.RequestVoteRequest{ID: []byte(id), Addr: []byte(address)}}
	}
	for _, m := range []message{voting("a", "a"), appending(&raft.Log{Index: 2, Term: 3}, &raft.Log{Index: 3, Term: 5})} {
		if _, err := m.validate("a"); err != nil {
			t.Fatal(err)
		}
	}

	for what, m := range map[string]message{
		"a missing entry":      appending(nil),
		"a gap":                appending(&raft.Log{Index: 3, Term: 5}),
		"an earlier term":      appending(&raft.Log{Index: 2, Term: 2}),
		"a falling term":       appending(&raft.Log{Index: 2, Term: 5}, &raft.Log{Index: 3, Term: 4}),
		"a future term":        appending(&raft.Log{Index: 2, Term: 6}),
		"extensions":           appending(&raft.Log{Index: 2, Term: 5, Extensions: []byte{1}}),
		"another id":           voting("b", "a"),
		"another address":      voting("a", "b"),
		"a transfer":           {Vote: &raft.RequestVoteRequest{RPCHeader: header, LeadershipTransfer: true}},
		"the highest pre-vote": {PreVote: &raft.RequestPreVoteRequest{RPCHeader: header, Term: math.MaxUint64}},
	} {
		if _, err := m.validate("a"); err == nil {
			t.Errorf("a message with %s is accepted", what)
		}
	}
}

// Propose succeeds only for a command that this member has applied.
func TestProposeReportsFailure(t *testing.T) {
	t.Parallel()
	failed := errors.New("the ledger cannot be written")
	broken := startGroup(t, 1, func(_ int, c *Config) { c.Apply = func([][]byte) error { return failed } })[0]
	if err := broken.log.Load().Propose(t.Context(), []byte("a")); !errors.Is(err, failed) {
		t.Errorf("a command that cannot be applied: %v", err)
	}

	alone := newGroup(t, 3, nil)[0]
	alone.start()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := alone.log.Load().Propose(ended, []byte("a")); !errors.Is(err, context.Canceled) {
		t.Errorf("a command without a majority: %v", err)
	}
}
