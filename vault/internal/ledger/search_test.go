package ledger

import (
	"encoding/json"
	"hash/maphash"
	"math/bits"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/vault/protocol"
)

// The search visits every state of a small vault and asks the real Judge at each step. Three servers have an account,
// and any two of them can open it. Two servers are honest. The third one is hostile, and decides what the log delivers:
// each honest server gets any command that was ever signed, and some forged ones, in any order, repeatedly, or never.
// The owner registers record 0, interrupts a change of the password, and then makes record 1. Their machines clear
// guesses and make a new card without seeing each other's parts. The budget is two guesses. At each state of the
// account, the owner enters the right password and a wrong one.

const (
	records, cards, rounds = 2, 2, 3
	budget                 = 2
	perView                = budget // guesses at each state of the account; the first one is right. Those for both records count together
	forged                 = records * cards * rounds * perView
)

// numbers of the key requests: for record 0, for the interrupted change, and for record 1.
var requestNumbers = [3]uint64{10, 20, 30}

var recordKeys = [records]int{0, 2}

type modelServer struct {
	numbers [3]uint8 // of record, card and reset: the index in model.puts plus 1; 0: none
	counted uint64   // guesses, one bit each
	count   uint8
	keys    uint8 // one bit for each key request
	ended   uint8 // the keys that were destroyed after the last guess
}

type modelState struct {
	servers                  [2]modelServer
	requests                 uint8
	record, card, reset      uint8 // highest that the owner has signed, plus 1
	confirmed, cardConfirmed uint8 // highest that two servers have reported to the owner, plus 1
	violation                string
}

// model contains the signed commands. modelState and modelServer refer to them by index.
type model struct {
	id       protocol.AccountID
	rules    Rules
	rounds   uint8
	puts     [3][rounds]*protocol.Put
	lie      *protocol.Put // deletes the account; the owner has not signed it
	guesses  [forged + perView]*protocol.Guess
	elements map[protocol.Element]uint8
	public   [3]protocol.Element
	cards    [cards]protocol.PublicKey
}

func newModel(rounds int) *model {
	o := newOwner()
	m := &model{id: o.id, elements: make(map[protocol.Element]uint8), rounds: uint8(rounds)}
	for i := range m.public {
		m.public[i] = element()
	}
	for r, request := range recordKeys {
		m.puts[0][r] = o.put(o.record(requestNumbers[request], m.public[request]))
	}
	for c := range cards {
		card := newOwner().card
		m.puts[1][c], m.cards[c] = o.put(protocol.NewCardPart(o.key, card, uint64(c+1))), protocol.Public(card)
	}
	for r := range m.puts[2] {
		m.puts[2][r] = o.put(o.part(protocol.KindReset, uint64(r+1), nil))
	}
	m.lie = o.put(o.part(protocol.KindRecord, 99, nil))
	for i := range m.guesses {
		g := &protocol.Guess{Account: o.id, Element: protocol.Element{byte(i)}}
		v := i % forged / perView
		g.Scope = protocol.GuessScope{requestNumbers[recordKeys[v%records]], uint64(v/records%cards + 1), uint64(v / records / cards)}
		m.guesses[i], m.elements[g.Element] = g, uint8(i)
	}
	m.rules = Rules{Budget: budget, Verify: func(command any, _ protocol.PublicKey) bool {
		if g, ok := command.(*protocol.Guess); ok {
			return m.elements[g.Element] < forged
		}
		return command != m.lie
	}}
	return m
}

// account converts the state of a server for Judge.
func (m *model) account(s *modelServer) Account {
	var b Account
	for kind, n := range s.numbers {
		if n == 0 {
			continue
		}
		p := &m.puts[kind][n-1].Part
		b.Numbers[kind] = p.Number
		if kind == 1 {
			b.Card = m.cards[n-1]
		}
	}
	for c := s.counted; c != 0; c &= c - 1 {
		b.Guesses = append(b.Guesses, *m.guesses[bits.TrailingZeros64(c)])
	}
	for len(b.Guesses) < int(s.count) {
		b.Guesses = append(b.Guesses, b.Guesses[0])
	}
	return b
}

// judge lets the server judge a command. place is the index of a put in m.puts[kind].
func (m *model) judge(s *modelServer, b Account, command any, kind, place int) bool {
	b, accepted := m.rules.Judge(m.id, b, command)
	if !accepted {
		return false
	}
	if _, ok := command.(*protocol.Put); ok {
		s.numbers[kind] = uint8(place + 1)
	}
	s.counted, s.count = 0, uint8(len(b.Guesses))
	for _, g := range b.Guesses {
		s.counted |= 1 << m.elements[g.Element]
	}
	return true
}

// cleanUp destroys keys as [Ledger.CleanUp] does.
func (m *model) cleanUp(s *modelServer) (violation string) {
	b := m.account(s)
	for q := range requestNumbers {
		named := s.numbers[0] != 0 && recordKeys[s.numbers[0]-1] == q
		if s.keys>>q&1 == 0 || m.rules.KeepsKey(b, requestNumbers[q], named) {
			continue
		}
		if named {
			if bits.OnesCount64(s.counted&made(s.numbers)) < m.rules.Budget {
				violation = "a key is destroyed before the owner made enough guesses"
			}
			s.ended |= 1 << q
		}
		s.keys &^= 1 << q
	}
	return violation
}

// made returns the set of guesses that the owner makes while the account has this card and reset, one bit for each
// guess.
func made(numbers [3]uint8) uint64 {
	if numbers[1] == 0 {
		return 0
	}
	view := records * (int(numbers[1]) - 1 + cards*int(numbers[2]))
	return (1<<(records*perView) - 1) << (view * perView)
}

func (m *model) next(s modelState, add func(modelState)) {
	do := func(f func(t *modelState)) {
		t := s
		f(&t)
		if t != s {
			add(t)
		}
	}

	entered := false // the right password was entered once
	for i := range s.servers {
		for v := range forged / perView {
			entered = entered || s.servers[i].counted>>(v*perView)&1 != 0
		}
	}

	for q := range requestNumbers {
		if q == 0 || (s.confirmed > 0 && s.requests>>(q-1)&1 != 0) {
			do(func(t *modelState) { t.requests |= 1 << q })
		}
	}
	if s.record < records && s.servers[0].keys&s.servers[1].keys>>recordKeys[s.record]&1 != 0 {
		do(func(t *modelState) { t.record, t.card = t.record+1, max(t.card, 1) })
	}
	if entered && s.reset < m.rounds {
		do(func(t *modelState) { t.reset++ })
	}
	if s.confirmed > 0 {
		do(func(t *modelState) { t.card = cards })
	}

	for i := range s.servers {
		m.serverSteps(&s, i, do)
	}
}

// serverSteps calls do with each step that involves server i.
func (m *model) serverSteps(s *modelState, i int, do func(step func(t *modelState))) {
	n := &s.servers[i]
	b := m.account(n)
	if n.numbers[0] == s.record {
		do(func(t *modelState) { t.confirmed = s.record })
	}
	if n.numbers[1] == cards {
		do(func(t *modelState) { t.cardConfirmed = cards })
	}

	for q, number := range requestNumbers {
		if s.requests>>q&1 != 0 && number > b.Numbers[0] && (n.keys|n.ended)>>q&1 == 0 {
			do(func(t *modelState) { t.servers[i].keys |= 1 << q })
		}
	}

	for kind, highest := range [3]uint8{s.record, s.card, s.reset} {
		for place := range int(highest) {
			do(func(t *modelState) { m.judge(&t.servers[i], b, m.puts[kind][place], kind, place) })
		}
	}
	do(func(t *modelState) {
		if m.judge(&t.servers[i], b, m.lie, 0, 0) {
			t.violation = "a forged put is accepted"
		}
	})

	for g, guess := range m.guesses {
		v := g / perView
		signed := v%records < int(s.confirmed) && v/records%cards < int(s.card) && v/records/cards <= int(s.reset)
		if signed || g >= forged {
			do(func(t *modelState) { m.judge(&t.servers[i], b, guess, 0, 0) })
		}
	}
	do(func(t *modelState) {
		if violation := m.cleanUp(&t.servers[i]); violation != "" {
			t.violation = violation
		}
	})
}

// findViolation returns what is wrong in a state, or "". It first gives the honest servers the parts that they lack, as
// every client does. Then the newest password and card must work.
func (m *model) findViolation(s modelState) string {
	if s.violation != "" || s.confirmed == 0 {
		return s.violation
	}

	var newest [3]uint8
	for _, n := range s.servers {
		if int(n.count) > m.rules.Budget {
			return "more guesses than the budget"
		}
		for kind := range newest {
			newest[kind] = max(newest[kind], n.numbers[kind])
		}
	}
	if newest[0] < s.confirmed {
		return "a confirmed password is gone"
	}
	if newest[1] < s.cardConfirmed {
		return "a stolen card is back"
	}

	for _, n := range s.servers {
		for kind, number := range newest {
			if number > 0 {
				m.judge(&n, m.account(&n), m.puts[kind][number-1], kind, int(number-1))
			}
		}
		if n.numbers != newest {
			return "the honest servers do not agree"
		}
		m.cleanUp(&n)
		if key := recordKeys[newest[0]-1]; (n.keys|n.ended)>>key&1 == 0 {
			return "a key is lost without guesses"
		}
	}
	return ""
}

// search returns the first violation, or "" if there is none in any state.
func (m *model) search() (violation string, states int) {
	seed := maphash.MakeSeed()
	seen := make(map[uint64]struct{}) // hashes; the probability that two states have the same one is 2^-24
	queue := []modelState{{}}
	for len(queue) > 0 && violation == "" {
		s := queue[0]
		queue = queue[1:]
		violation = m.findViolation(s)
		m.next(s, func(t modelState) {
			h := maphash.Comparable(seed, t)
			if _, ok := seen[h]; !ok {
				seen[h] = struct{}{}
				queue = append(queue, t)
			}
		})
	}
	return violation, len(seen)
}

func TestSearch(t *testing.T) {
	need.Slow(t)
	violation, states := newModel(exhaustive.Rounds(0, rounds-1)).search()
	t.Logf("%d states", states)
	if violation != "" {
		t.Error(violation)
	}
	if states < 10_000 {
		t.Error("the search has stopped early")
	}
}

// TestSearchNeedsEachGuard removes one guard of judge.go at a time, and expects that the search fails.
func TestSearchNeedsEachGuard(t *testing.T) {
	need.Slow(t)
	guards := []struct{ name, code, without string }{
		{"a put needs a higher number", "part.Number <= account", "part.Number == account"},
		{"a guess counts once", "account.isCounted(guess)", "false"},
		{"a put needs a signature", "!r.Verify(put, put.Owner)", "false"},
		{"a guess needs a signature", "!r.Verify(guess, account.Card)", "false"},
		{"a guess names card and reset", "!guess.Scope.SameBudget(account.Numbers.Scope())", "false"},
		{"the budget", "if r.Spent(account) {", "if false {"},
		{"keys for later records stay", "number > current", "false"},
	}

	source, err := os.ReadFile("judge.go")
	if err != nil {
		t.Fatal(err)
	}
	path, err := filepath.Abs("judge.go")
	if err != nil {
		t.Fatal(err)
	}

	for _, g := range guards[:exhaustive.Rounds(1, len(guards))] {
		if strings.Count(string(source), g.code) != 1 {
			t.Errorf("%s: judge.go does not contain %q once", g.name, g.code)
			continue
		}
		changed, overlay := filepath.Join(t.TempDir(), "judge.go"), filepath.Join(t.TempDir(), "overlay.json")
		files, _ := json.Marshal(map[string]any{"Replace": map[string]string{path: changed}})
		if err := os.WriteFile(changed, []byte(strings.Replace(string(source), g.code, g.without, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(overlay, files, 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", overlay, "-run", "^TestSearch$", ".").CombinedOutput()
		if err == nil || !strings.Contains(string(out), "--- FAIL: TestSearch") {
			t.Errorf("without the guard %q, the search finds no violation: %v\n%s", g.name, err, out)
		}
		t.Logf("%s\n%s", g.name, out)
	}
}
