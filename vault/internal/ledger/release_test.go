package ledger

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"coffer/vault/protocol"
)

func TestQuorum(t *testing.T) {
	for _, c := range []struct {
		answered, members, holders string
		friends, threshold         int
		want                       bool
	}{
		{"a", "a", "a", 1, 1, true},
		{"a", "abc", "abc", 3, 2, false},
		{"aa", "abc", "abc", 3, 2, false},
		{"ab", "abc", "abc", 3, 2, true},
		{"ac", "abc", "ab", 3, 2, false},
		{"ab", "abcd", "abc", 4, 2, false}, // half is no majority
		{"ab", "abc", "abc", 5, 2, false},  // the servers of two friends are unknown
		{"a", "abc", "a", 3, 1, false},     // the vault has grown
		{"bc", "abc", "a", 3, 1, false},
		{"ac", "abc", "a", 3, 1, true},
		{"ad", "abd", "abc", 3, 2, false}, // d has replaced c
		{"acd", "abd", "abc", 3, 2, false},
		{"ab", "abd", "abc", 3, 2, true},
	} {
		q := Quorum{Friends: c.friends, Members: maskOf(c.members).ids(), Record: Placement{Threshold: c.threshold}}
		copy(q.Record.Servers[:], maskOf(c.holders).ids())
		var reports []Report
		for _, letter := range []byte(c.answered) {
			reports = append(reports, Report{Server: protocol.ServerID{letter}})
		}
		if got := q.Agrees(reports, func(Report) bool { return true }); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// scriptedPeers is a vault of three in which one other server answers. It sends the given reports in turn, and repeats
// the last one.
type scriptedPeers struct {
	ledger  *Ledger
	reports []Report
	during  func() // is called in each reading
}

func (p *scriptedPeers) Members() (int, []protocol.ServerID) {
	return 3, []protocol.ServerID{{0}, {1}, {2}}
}

func (p *scriptedPeers) Forward(_ context.Context, _ []protocol.ServerID, g *protocol.Guess, _ func([]Report) bool) []Report {
	own, other := must(p.ledger.List(g.Account)), p.reports[0]
	other.Server = protocol.ServerID{1}
	if len(p.reports) > 1 {
		p.reports = p.reports[1:]
	}
	if p.during != nil {
		p.during()
	}
	return []Report{{Scope: own.Scope, Guesses: own.Guesses}, other}
}

// agreeing returns peers that have counted g and nothing else.
func (s *server) agreeing(g *protocol.Guess) *scriptedPeers {
	return &scriptedPeers{ledger: s.Ledger, reports: []Report{{Scope: g.Scope, Guesses: []protocol.Guess{*g}}}}
}

// reason returns why the ledger refuses a guess, or 0.
func (s *server) reason(g *protocol.Guess, peers Peers) protocol.Reason {
	s.t.Helper()
	_, err := s.Answer(s.t.Context(), g, peers)
	if refusal, ok := errors.AsType[*protocol.Refusal](err); ok {
		return refusal.Reason
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return 0
}

func (o *owner) guesses(at protocol.GuessScope, n int) (all []protocol.Guess) {
	for range n {
		all = append(all, *o.guess(at, element()))
	}
	return all
}

// The cases run with an answer from the HSM, from the cache, and from the ledger after the key's destruction.
func TestAnswerNeedsTwoReadings(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	s.put(o, o.part(protocol.KindReset, 1, nil))
	at := protocol.GuessScope{5, 1, 1}
	ten := o.guesses(at, protocol.GuessBudget)
	g := &ten[0]
	s.order(o, g)

	forged := o.guesses(at, protocol.GuessBudget)
	for i := range forged {
		forged[i].Sig[0]++
	}
	stranger := &owner{id: newOwner().id, card: o.card}
	list := func(guesses ...[]protocol.Guess) Report { return Report{Scope: at, Guesses: slices.Concat(guesses...)} }
	counted := list(ten[:1])
	of := func(scope protocol.GuessScope) Report { return Report{Scope: scope, Guesses: ten[:1]} }

	cases := []struct {
		name          string
		first, second Report
		want          protocol.Reason
	}{
		{"counted too late", list(), counted, protocol.Unavailable},
		{"an eleventh guess after the first reading", counted, list(ten[1:], o.guesses(at, 1)), protocol.Spent},
		{"a guess for another record", counted, list(ten[1:], o.guesses(protocol.GuessScope{4, 1, 1}, 1)), protocol.Spent},
		{"counted with another record", of(protocol.GuessScope{6, 1, 1}), counted, protocol.Unavailable},
		{"a list for another record", counted, of(protocol.GuessScope{6, 1, 1}), protocol.Unavailable},
		{"a list for another card", counted, of(protocol.GuessScope{5, 2, 1}), protocol.Unavailable},
		{"a list for another reset", counted, of(protocol.GuessScope{5, 1, 2}), protocol.Unavailable},
		{"ten guesses, each twice", counted, list(ten, ten), 0},
		{"forged guesses", counted, list(forged), 0},
		{"guesses from before the reset", counted, list(o.guesses(protocol.GuessScope{5, 1, 0}, 10)), 0},
		{"guesses for another account", counted, list(stranger.guesses(at, 10)), 0},
	}
	run := func(source string) {
		for _, c := range cases {
			if got := s.reason(g, &scriptedPeers{ledger: s.Ledger, reports: []Report{c.first, c.second}}); got != c.want {
				t.Errorf("%s, with the answer from %s: reason %d, want %d", c.name, source, got, c.want)
			}
		}
	}

	run("the HSM")
	run("the cache")
	if err := s.Merge(o.id, ten); err != nil {
		t.Fatal(err)
	}
	s.cleanUp()
	s.restart()
	if len(s.keys.scalars) > 0 {
		t.Fatal("the key survives ten guesses from another server's list")
	}
	run("the ledger")
}

// Two of three members have counted the guess, but only one of them is in the record, which needs two.
func TestAnswerNeedsRecordsServers(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	key := must(s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, 6, element())))
	part := o.record(6, key.Public, element(), element())
	record := must(part.Record())
	record.Shares = slices.Delete(record.Shares, 1, 2)
	s.put(o, o.part(protocol.KindRecord, 6, protocol.Encode(record)))

	if got := s.guess(o, element()); got != protocol.Unavailable {
		t.Errorf("reason %d", got)
	}
}

func TestResetDuringReadings(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	g := o.guess(protocol.GuessScope{5, 1, 0}, element())
	s.order(o, g)
	if got := s.answer(g); got != 0 {
		t.Fatal(got)
	}

	peers, readings := s.agreeing(g), 0
	peers.during = func() {
		if readings++; readings == 2 {
			s.put(o, o.part(protocol.KindReset, 1, nil))
		}
	}
	if got := s.reason(g, peers); got != protocol.Stale {
		t.Errorf("reason %d", got)
	}
}

// A server that took its view of the members before counting could answer with a set that a renewal has ended.
func TestUncountedGuessAsksNobody(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	if got := s.reason(o.guess(protocol.GuessScope{5, 1, 0}, element()), nil); got != protocol.Unavailable {
		t.Errorf("reason %d", got)
	}
}

// A guess for the old record must not be evaluated with the key of a record that arrives while it waits for the HSM.
func TestRecordChangesWhileGuessWaits(t *testing.T) {
	s, o := newServer(t), newOwner()
	s.register(o, 5)
	next := must(s.MakeKey(t.Context(), protocol.NewKeyRequest(o.key, [32]byte{}, 6, element())))
	g := o.guess(protocol.GuessScope{5, 1, 0}, element())
	s.order(o, g)

	unlock := must(s.keyLocks.lock(o.id, 0))
	answered := make(chan error, 1)
	go func() {
		_, err := s.Answer(t.Context(), g, s.agreeing(g))
		answered <- err
	}()
	isWaiting := func() bool {
		s.keyLocks.mu.Lock()
		defer s.keyLocks.mu.Unlock()
		return s.keyLocks.accounts[o.id].users > 1
	}
	for !isWaiting() && len(answered) == 0 {
		time.Sleep(time.Millisecond)
	}
	s.put(o, o.record(6, next.Public))
	unlock()

	err := <-answered
	if refusal, ok := errors.AsType[*protocol.Refusal](err); !ok || refusal.Reason != protocol.Stale {
		t.Errorf("got %v, want a refusal of the outdated guess", err)
	}
}
