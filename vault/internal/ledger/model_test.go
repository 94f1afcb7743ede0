package ledger

import (
	"cmp"
	"hash/maphash"
	"math/bits"
	"slices"
	"testing"

	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/vault/protocol"
)

// The model visits every state of a small vault, and counts the passwords that an attacker with the card has tested.
// The attacker decides which server counts which guess, learns of which record or reset, and answers which reading. There
// is no log, because the attacker's choices include everything that a log could do. Judge, Releases and CarriesCount make
// the decisions, as they do in real servers and laptops.
//
// Six simplifications keep the number of states low:
//   - For the first reading, each server is asked as soon as it would confirm the guess, and its answer stays usable.
//   - A server may use any set of servers that is at least as new as the one it had stored when it counted the guess.
//     That covers late gossip as well as restarts.
//   - A guess has one second reading under way at a time, but every server may use the result.
//   - A server hears of a record and its guesses only if it can be in a quorum for them. Anything else only disables it.
//   - The laptop updates a server's set and record in the step in which it reads the server's list, and sends the
//     guesses in the step in which it signs the record. Doing either earlier would only hinder the attacker.
//   - When the password changes, the attacker guesses only the new one. Other guesses would only fill the lists.

const (
	maxServers = 5
	maxSets    = 3
	maxGuesses = 3
)

// scenario describes a vault. Servers are the letters a to e.
type scenario struct {
	name            string
	budget, guesses int
	sets            []string // of servers, oldest first. Record 0 is on the first one
	renews          bool     // the laptop may make record i for set i
	settles         bool     // a set is used only after the servers of all earlier renewals have their records
	resets          bool     // the owner has signed a reset
	byCard          bool     // that reset is a new card
	changes         bool     // record 1 has a new password, and the reset belongs to that change
	malicious       string
	outdated        string // servers that refuse the reset, as 1.0.0-rc.5 does if the owner is no longer admitted
	limit           int    // of passwords for one reset, or for the new password; 0: the budget
	size            size
}

// size says which runs include a scenario.
type size int

const (
	short size = iota
	slow
	release // only with the tag exhaustive
)

var (
	three       = scenario{name: "three servers", budget: 2, guesses: 3, sets: []string{"abc"}}
	reset       = scenario{name: "a reset", budget: 2, guesses: 3, sets: []string{"abc"}, resets: true, size: slow}
	newCard     = scenario{name: "a new card", budget: 2, guesses: 3, sets: []string{"abc"}, resets: true, byCard: true, size: slow}
	unrenewed   = scenario{name: "a replacement alone", budget: 2, guesses: 3, sets: []string{"abc", "abd"}, size: slow}
	growth      = scenario{name: "growth", budget: 1, guesses: 2, sets: []string{"a", "abc"}, renews: true}
	replacement = scenario{name: "a replacement", budget: 1, guesses: 2, sets: []string{"abc", "abd"}, renews: true}
	onlyServer  = scenario{name: "a new only server", budget: 1, guesses: 2, sets: []string{"a", "b"}, renews: true}
	twice       = scenario{
		name: "two replacements", budget: 1, guesses: 2, sets: []string{"abc", "abd", "ade"}, renews: true, size: slow,
	}
	growthAndReplacement = scenario{
		name: "growth and a replacement", budget: 1, guesses: 2, sets: []string{"a", "abc", "abd"}, renews: true,
		settles: true, size: slow,
	}
	newPassword = scenario{
		name: "a new password", budget: 2, guesses: 3, sets: []string{"abc", "abc"}, resets: true, changes: true, size: slow,
	}
	newPasswordWithLiar = scenario{
		name: "a new password and a malicious server", budget: 1, guesses: 3, sets: []string{"abc", "abc"}, resets: true,
		changes: true, malicious: "c", limit: 2,
	}

	scenarios = []scenario{
		three, reset, newCard, unrenewed, growth, replacement, onlyServer, twice, growthAndReplacement,
		newPassword, newPasswordWithLiar,
		{name: "a renewal", budget: 1, guesses: 2, sets: []string{"abc", "abc"}, renews: true},
		{name: "a reset that one server refuses", budget: 1, guesses: 3, sets: []string{"abc"}, resets: true, outdated: "c"},
		{name: "a malicious server", budget: 1, guesses: 3, sets: []string{"abc"}, malicious: "c", limit: 2},
		{name: "growth, budget 2", budget: 2, guesses: 3, sets: []string{"a", "abc"}, renews: true, size: release},
		{name: "a replacement, 3 guesses", budget: 1, guesses: 3, sets: []string{"abc", "abd"}, renews: true, size: release},
		{name: "four servers", budget: 2, guesses: 3, sets: []string{"abcd"}, size: release},
	}
)

// condition is a condition of the proof in PROTOCOL.md. The model removes one by falsifying what the real code is given.
type condition string

const (
	syncedLists    condition = "lists are durable"
	countedFirst   condition = "a quorum counts the guess"
	readAfterwards condition = "the second reading begins afterwards"
	limitedUnion   condition = "the union is limited"
	storedAnswers  condition = "stored answers are checked"
	sameReset      condition = "a list is for the same reset"
	sameCard       condition = "a list is for the same card"
	sameRecord     condition = "a list is for the same record"
	majority       condition = "a quorum is a majority"
	recordServers  condition = "a quorum has t of the record's servers"
	currentMembers condition = "only current members count"
	storedSet      condition = "participants store the servers first"
	storedRecord   condition = "participants store the old record first"
	carriedGuesses condition = "the laptop carries the guesses over"
	lateLookup     condition = "a server looks the members up after counting"
	fewAbsent      condition = "fewer than t old servers are absent"
	settled        condition = "a renewal arrives before the next change"
	resetFirst     condition = "the reset comes before a new password"
	holdersReset   condition = "all servers of a new password have the reset"
)

// mask is a set of servers or of guesses.
type mask uint8

func (m mask) has(i int) bool { return m>>i&1 != 0 }
func (m mask) len() int       { return bits.OnesCount8(uint8(m)) }

func maskOf(servers string) (m mask) {
	for _, letter := range servers {
		m |= 1 << (letter - 'a')
	}
	return m
}

func serverID(i int) protocol.ServerID { return protocol.ServerID{byte('a' + i)} }

func (m mask) ids() []protocol.ServerID {
	all := make([]protocol.ServerID, 0, maxServers)
	for i := range maxServers {
		if m.has(i) {
			all = append(all, serverID(i))
		}
	}
	return all
}

// version identifies a record and a reset.
type version struct{ record, reset uint8 }

func (c *scenario) scope(v version) protocol.GuessScope {
	if c.byCard {
		return protocol.GuessScope{uint64(v.record) + 1, uint64(v.reset) + 1, 0}
	}
	return protocol.GuessScope{uint64(v.record) + 1, 1, uint64(v.reset)}
}

// attempt is the state of one guess.
type attempt struct {
	version
	signed    bool
	carried   bool              // the laptop has read it
	countedBy mask              // servers
	since     [maxServers]uint8 // the set that each server had stored when it counted the guess
	first     mask              // servers that have confirmed it in the first reading
	set       uint8             // for which the second reading is under way
	second    mask              // servers that have answered it
	union     mask              // guesses in those answers
	released  mask              // servers
}

type vaultState struct {
	servers  [maxServers]version
	stored   [maxServers]uint8 // the set of servers on each disk
	attempts [maxGuesses]attempt
	holders  [maxSets]mask // of each record; 0: not signed

	record   uint8 // the laptop's newest
	renewing uint8 // the set for which it is renewing; 0: none
	enlisted mask
}

// list returns the guesses that a server has counted.
func (s *vaultState) list(server int) (guesses mask) {
	for g := range s.attempts {
		if s.attempts[g].countedBy.has(server) {
			guesses |= 1 << g
		}
	}
	return guesses
}

// sorted renumbers the guesses, which are interchangeable, so that most equivalent states become equal.
func (s *vaultState) sorted() vaultState {
	order := [maxGuesses]int{0, 1, 2}
	rank := func(g int) uint64 {
		a := &s.attempts[g]
		return uint64(a.record)<<40 | uint64(a.reset)<<32 | uint64(a.countedBy)<<24 |
			uint64(a.first)<<16 | uint64(a.second)<<8 | uint64(a.released)
	}
	slices.SortStableFunc(order[:], func(g, h int) int { return cmp.Compare(rank(h), rank(g)) })

	t := *s
	for g, old := range order {
		t.attempts[g] = s.attempts[old]
		t.attempts[g].union = 0
		for h, other := range order {
			if s.attempts[old].union.has(other) {
				t.attempts[g].union |= 1 << h
			}
		}
	}
	return t
}

// explorer searches the states of one scenario.
type explorer struct {
	scenario
	without condition
	rules   Rules
	all     mask // servers
	liars   mask
	seed    maphash.Seed
	seen    map[uint64]struct{} // hashes; among ten million states, two collide with a probability below 2^-18
	stack   []vaultState        // seen, but not explored yet

	// Reused between calls of the real code, which keeps none of them.
	own, theirs []protocol.Guess
}

// visit adds a state to the search, unless it is known.
func (e *explorer) visit(s *vaultState) {
	next := *s
	e.readFirst(&next)
	next = next.sorted()
	hash := maphash.Comparable(e.seed, next)
	if _, known := e.seen[hash]; !known {
		e.seen[hash] = struct{}{}
		e.stack = append(e.stack, next)
	}
}

func (e *explorer) threshold(set uint8) int { return len(e.sets[set])/2 + 1 }

func (e *explorer) guess(s *vaultState, g int) protocol.Guess {
	return protocol.Guess{Scope: e.scope(s.attempts[g].version), Element: protocol.Element{byte(g)}}
}

func (e *explorer) appendGuesses(all []protocol.Guess, s *vaultState, guesses mask) []protocol.Guess {
	for g := range s.attempts {
		if guesses.has(g) {
			all = append(all, e.guess(s, g))
		}
	}
	return all
}

func (e *explorer) account(s *vaultState, server int) Account {
	e.own = e.appendGuesses(e.own[:0], s, s.list(server))
	account := Account{Guesses: e.own}
	scope := e.scope(s.servers[server])
	copy(account.Numbers[:], scope[:])
	return account
}

// count offers a guess to a server's ledger, and reports whether it was accepted.
func (e *explorer) count(s *vaultState, server, g int) bool {
	guess := e.guess(s, g)
	_, accepted := e.rules.judgeGuess(guess.Account, e.account(s, server), &guess)
	if accepted {
		s.attempts[g].countedBy |= 1 << server
		if s.holders[s.attempts[g].record].has(server) {
			s.attempts[g].since[server] = s.stored[server]
		}
	}
	return accepted
}

// report returns what a server says when it is asked about a guess.
func (e *explorer) report(s *vaultState, server, g int) (_ Report, list mask) {
	version, list := s.servers[server], s.list(server)
	if e.liars.has(server) {
		version, list = s.attempts[g].version, 1<<g
	}
	switch e.without {
	case sameRecord:
		version.record = s.attempts[g].record
	case sameReset, sameCard:
		version.reset = s.attempts[g].reset
	}
	e.theirs = e.appendGuesses(e.theirs[:0], s, list)
	return Report{Server: serverID(server), Scope: e.scope(version), Guesses: e.theirs}, list
}

// reports rebuilds a reading in which the servers have reported these guesses between them.
func (e *explorer) reports(s *vaultState, g int, servers, guesses mask) (all []Report) {
	list := e.appendGuesses(make([]protocol.Guess, 0, guesses.len()), s, guesses)
	all = make([]Report, 0, servers.len())
	for server := range maxServers {
		if servers.has(server) {
			all = append(all, Report{Server: serverID(server), Scope: e.scope(s.attempts[g].version), Guesses: list})
		}
	}
	return all
}

func (e *explorer) quorum(s *vaultState, set, record uint8) Quorum {
	q := Quorum{Friends: len(e.sets[set]), Members: maskOf(e.sets[set]).ids()}
	q.Record.Threshold = e.threshold(record)
	copy(q.Record.Servers[:], s.holders[record].ids())

	switch e.without {
	case majority:
		q.Friends = 0
	case recordServers:
		q.Record.Threshold = 0
	case currentMembers:
		q.Members = e.all.ids()
	}
	return q
}

// involved returns the servers that can be in a quorum for a record.
func (e *explorer) involved(s *vaultState, record uint8) (servers mask) {
	for _, set := range e.sets[min(int(record), len(e.sets)):] {
		if members := maskOf(set); (members & s.holders[record]).len() >= e.threshold(record) {
			servers |= members
		}
	}
	return servers
}

// isInUse reports whether the scenario lets servers and the laptop use a set.
func (e *explorer) isInUse(s *vaultState, set uint8) bool {
	if !e.settles || e.without == settled {
		return true
	}
	for record := range set {
		for server := range maxServers {
			if s.holders[record].has(server) && s.servers[server].record < record {
				return false
			}
		}
	}
	return s.renewing == 0 || s.renewing >= set
}

// steps visits each successor of s.
func (e *explorer) steps(s *vaultState) {
	for server := range maxServers {
		if e.all.has(server) && !e.liars.has(server) {
			e.learn(s, server)
		}
	}
	if e.renews {
		e.renew(s)
	}
	if e.changes && s.record == 0 {
		e.changePassword(s)
	}

	for g := range e.guesses {
		if s.attempts[g].signed {
			e.attack(s, g)
			continue
		}

		// The attacker signs the next guess, for any record and reset, in the step that first uses it.
		for record, holders := range s.holders {
			for reset := range uint8(2) {
				if holders != 0 && (reset == 0 || e.resets) && (record > 0 || !e.changes) {
					t := *s
					t.attempts[g] = attempt{version: version{uint8(record), reset}, signed: true, released: e.liars}
					e.attack(&t, g)
				}
			}
		}
		break
	}
}

// learn lets a server receive a newer record or reset.
func (e *explorer) learn(s *vaultState, server int) {
	for record := s.servers[server].record + 1; record < maxSets; record++ {
		if e.involved(s, record).has(server) {
			t := *s
			t.servers[server].record = record
			e.visit(&t)
		}
	}

	forgetful := *s
	for g := range forgetful.attempts {
		forgetful.attempts[g].countedBy &^= 1 << server
	}
	if e.without == syncedLists {
		e.visit(&forgetful)
	}
	if e.resets && s.servers[server].reset == 0 && !maskOf(e.outdated).has(server) {
		forgetful.servers[server].reset = 1
		e.visit(&forgetful)
	}
}

// attack takes each step that is possible for one guess.
func (e *explorer) attack(s *vaultState, g int) {
	candidates := e.involved(s, s.attempts[g].record) &^ e.liars &^ s.attempts[g].countedBy
	for server := range maxServers {
		if !candidates.has(server) {
			continue
		}
		if t := *s; e.count(&t, server, g) {
			e.visit(&t)
		}
	}

	for set := range uint8(len(e.sets)) {
		if a := &s.attempts[g]; (a.second != 0 && a.set == set) || (a.second == 0 && e.maySecondBegin(s, g, set)) {
			for server := range maxServers {
				if e.all.has(server) {
					e.readSecond(*s, g, set, server)
				}
			}
		}
	}

	// The second reading times out.
	if t := *s; t.attempts[g].second != 0 {
		t.attempts[g].endReading()
		e.visit(&t)
	}
}

func (a *attempt) endReading() { a.set, a.second, a.union = 0, 0, 0 }

// readFirst collects the confirmations that the servers would give now.
func (e *explorer) readFirst(s *vaultState) {
	for g := range s.attempts {
		a := &s.attempts[g]
		for server := range maxServers {
			if a.signed && ((a.countedBy | e.liars) &^ a.first).has(server) {
				if report, _ := e.report(s, server, g); report.confirms(new(e.guess(s, g))) {
					a.first |= 1 << server
				}
			}
		}
	}
}

// asking returns the servers that have counted a guess but not released it, and may use the given set.
func (e *explorer) asking(s *vaultState, g int, set uint8) (servers mask) {
	a := &s.attempts[g]
	for server := range maxServers {
		if a.since[server] <= set || e.without == lateLookup {
			servers |= 1 << server
		}
	}
	return servers & maskOf(e.sets[set]) & s.holders[a.record] & a.countedBy &^ a.released
}

// maySecondBegin reports whether a server that uses the given set has completed the first reading of a guess.
func (e *explorer) maySecondBegin(s *vaultState, g int, set uint8) bool {
	a := &s.attempts[g]
	if e.asking(s, g, set) == 0 || !e.isInUse(s, set) {
		return false
	}
	if e.without == countedFirst || e.without == readAfterwards || e.without == storedAnswers {
		return true
	}
	return e.quorum(s, set, a.record).hasCounted(new(e.guess(s, g)), e.reports(s, g, a.first, 1<<g))
}

// readSecond adds a server's answer to the second reading of a guess, which ends once a quorum has answered.
func (e *explorer) readSecond(s vaultState, g int, set uint8, server int) {
	a := &s.attempts[g]
	guess, q := e.guess(&s, g), e.quorum(&s, set, a.record)
	report, list := e.report(&s, server, g)
	isUseful := !a.second.has(server) && slices.Contains(q.Members, report.Server) && report.isAbout(&guess)
	if !isUseful || (e.without == readAfterwards && !report.confirms(&guess)) {
		return
	}

	a.set = set
	a.second |= 1 << server
	if e.without != limitedUnion {
		a.union |= list
	}
	first, second := e.reports(&s, g, a.first, 1<<g), e.reports(&s, g, a.second, a.union)
	if !q.hasListed(&guess, second) {
		e.visit(&s)
		return
	}

	if e.without == countedFirst {
		first = e.reports(&s, g, e.all, 1<<g)
	}
	asking := e.asking(&s, g, set)
	for server := range maxServers {
		if !asking.has(server) {
			continue
		}
		account := e.account(&s, server)
		unchecked := e.without == storedAnswers && e.rules.Spent(account)
		if unchecked || e.rules.Releases(account, &guess, q, first, second) {
			a.released |= 1 << server
			a.since[server] = 0
		}
	}
	a.endReading()
	e.visit(&s)
}

// renew takes each step that is possible for the laptop.
func (e *explorer) renew(s *vaultState) {
	for set := s.record + 1; int(set) < len(e.sets); set++ {
		if set < s.renewing || !e.isInUse(s, set) || !e.carriesCount(s, maskOf(e.sets[set])) {
			continue
		}
		for server := range maxServers {
			if maskOf(e.sets[set]).has(server) {
				e.enlist(*s, set, server)
			}
		}
	}

	// A renewal needs a spare server, if the vault has one.
	if s.renewing != 0 && s.enlisted.len() >= min(e.threshold(s.renewing)+1, len(e.sets[s.renewing])) {
		e.sign(*s)
	}
}

// enlist has a server store a set of servers, and reads its list. It abandons a renewal for an older set.
func (e *explorer) enlist(s vaultState, set uint8, server int) {
	if s.renewing != set {
		s.renewing, s.enlisted = set, 0
	}
	s.enlisted |= 1 << server
	if e.without != storedSet {
		s.stored[server] = set
	}
	if e.without != storedRecord {
		s.servers[server].record = s.record
	}

	known := 0
	for _, a := range s.attempts {
		if a.carried {
			known++
		}
	}
	for g := range s.attempts {
		if a := &s.attempts[g]; a.countedBy.has(server) && !a.carried && known < e.budget {
			a.carried = true
			known++
		}
	}
	e.visit(&s)
}

// carriesCount reports whether the laptop would renew its record with these participants.
func (e *explorer) carriesCount(s *vaultState, participants mask) bool {
	old := protocol.Record{Membership: protocol.Membership{Friends: make([]protocol.Friend, len(e.sets[s.record]))}}
	for _, id := range s.holders[s.record].ids() {
		old.Shares = append(old.Shares, protocol.RecordShare{Server: id})
	}
	return old.CarriesCount(participants.ids()) || e.without == fewAbsent
}

// sign brings the enlisted servers up to date, and signs a record for them.
func (e *explorer) sign(s vaultState) {
	if !e.carriesCount(&s, s.enlisted) {
		return
	}

	for server := range maxServers {
		if !s.enlisted.has(server) {
			continue
		}
		s.servers[server].record = s.record
		for g, a := range s.attempts {
			if a.carried && e.without != carriedGuesses {
				e.count(&s, server, g)
			}
		}
	}
	s.holders[s.renewing] = s.enlisted
	s.record, s.renewing, s.enlisted = s.renewing, 0, 0
	e.visit(&s)
}

// changePassword signs a new password's record for each group of servers that the laptop would accept. A malicious
// server confirms the reset without applying it.
func (e *explorer) changePassword(s *vaultState) {
	confirmed := e.liars
	for server := range maxServers {
		if s.servers[server].reset == 1 {
			confirmed |= 1 << server
		}
	}
	if e.without == resetFirst || (e.without == holdersReset && confirmed.len() >= e.threshold(1)) {
		confirmed = e.all
	}

	for holders := range e.all + 1 {
		if holders&^confirmed == 0 && holders.len() >= e.threshold(1) {
			t := *s
			t.record, t.holders[1] = 1, holders
			e.visit(&t)
		}
	}
}

// passwords returns the most passwords that the released evaluations test for one reset, and how many of all tested
// passwords belong to a renewed record or the later reset. For a new password, both are the sum over all resets.
func (e *explorer) passwords(s *vaultState) (most, later int) {
	if e.changes {
		var released [maxGuesses]mask
		for g, a := range s.attempts {
			released[g] = a.released
		}
		n := combine(released, e.threshold(1))
		return n, n
	}

	for reset := range uint8(2) {
		sum := 0
		for record := range uint8(len(e.sets)) {
			var released [maxGuesses]mask
			for g, a := range s.attempts {
				if a.version == (version{record, reset}) {
					released[g] = a.released
				}
			}

			// For one record on honest servers, the proof limits even the guesses that only a single server answers.
			needed := 1
			if e.renews || e.liars != 0 {
				needed = e.threshold(record)
			}
			n := combine(released, needed)
			sum += n
			if record > 0 || reset > 0 {
				later += n
			}
		}
		most = max(most, sum)
	}
	return most, later
}

// combine returns how many passwords three guesses test, given the servers that have answered each. An attacker can
// blind one password differently for each server, and so add up the answers to several guesses.
func combine(released [maxGuesses]mask, threshold int) int {
	tests := func(servers mask) int { return min(servers.len()/threshold, 1) }
	x, y, z := released[0], released[1], released[2]
	return max(tests(x)+tests(y)+tests(z), tests(x|y)+tests(z), tests(x|z)+tests(y), tests(y|z)+tests(x), tests(x|y|z))
}

// outcome is the result of a search.
type outcome struct {
	states      int
	most, later int // the highest results of [explorer.passwords]
}

// explore searches until it has seen all states, or one that exceeds the limit.
func explore(c scenario, without condition) (o outcome) {
	e := &explorer{scenario: c, without: without, liars: maskOf(c.malicious)}
	e.rules = Rules{Budget: c.budget, Verify: func(any, protocol.PublicKey) bool { return true }}
	for _, set := range c.sets {
		e.all |= maskOf(set)
	}

	e.seed, e.seen = maphash.MakeSeed(), make(map[uint64]struct{})
	e.visit(&vaultState{holders: [maxSets]mask{maskOf(c.sets[0])}})

	for len(e.stack) > 0 && o.most <= cmp.Or(c.limit, c.budget) {
		s := e.stack[len(e.stack)-1]
		e.stack = e.stack[:len(e.stack)-1]
		most, later := e.passwords(&s)
		o = outcome{o.states + 1, max(o.most, most), max(o.later, later)}
		e.steps(&s)
	}
	return o
}

func (c *scenario) skipIfTooLarge(t *testing.T) {
	if c.size == release {
		need.Flag(t, exhaustive.On, "-tags exhaustive")
	}
	if c.size != short {
		need.Slow(t)
	}
}

func TestModel(t *testing.T) {
	for _, c := range scenarios {
		t.Run(c.name, func(t *testing.T) {
			c.skipIfTooLarge(t)
			o := explore(c, "")
			t.Logf("%d states", o.states)
			if limit := cmp.Or(c.limit, c.budget); o.most != limit {
				t.Errorf("the attacker tests %d passwords, want %d", o.most, limit)
			}

			// The laptop must refuse to renew without the only server.
			if wantLater := (c.renews || c.resets) && c.name != onlyServer.name; (o.later > 0) != wantLater {
				t.Errorf("%d passwords are tested after a renewal or a reset", o.later)
			}
		})
	}
}

func TestModelNeedsEachCondition(t *testing.T) {
	for without, c := range map[condition]scenario{
		syncedLists:    three,
		countedFirst:   three,
		readAfterwards: three,
		limitedUnion:   three,
		storedAnswers:  three,
		sameReset:      reset,
		sameCard:       newCard,
		sameRecord:     twice,
		majority:       growth,
		recordServers:  unrenewed,
		currentMembers: replacement,
		storedSet:      replacement,
		storedRecord:   twice,
		carriedGuesses: replacement,
		lateLookup:     replacement,
		fewAbsent:      onlyServer,
		settled:        growthAndReplacement,
		resetFirst:     newPassword,
		holdersReset:   newPasswordWithLiar,
	} {
		t.Run(string(without), func(t *testing.T) {
			c.skipIfTooLarge(t)
			o := explore(c, without)
			t.Logf("%d states", o.states)
			if o.most <= cmp.Or(c.limit, c.budget) {
				t.Errorf("the attacker tests only %d passwords without this condition", o.most)
			}
		})
	}
}
