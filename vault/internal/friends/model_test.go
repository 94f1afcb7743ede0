package friends

import (
	"cmp"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"coffer/test/exhaustive"
	"coffer/test/need"
	"coffer/vault/protocol"
)

// The search looks for a schedule in which fewer than half of the friends take over a vault, or in which the honest
// friends cannot repair it. [replaces] and [maySign] decide each step. A rule that is switched off permits more.
//
// Hostile friends sign everything, together with strangers whom nobody has invited. Anybody may learn of a signed
// membership late, or never. Honest friends invite and remove people. They may be wrong about one person at a time.

type rules struct {
	higher  bool // a membership replaces only a membership with a lower number
	current bool // the signers are a majority of the current membership, not of the membership before it
	most    bool // more than half of the friends sign
	agreed  bool // a laptop signs only changes that its owner wants
	all     bool // it signs only a membership with all of these changes, not with some of them
	jump    bool // it signs no number far above its current one
	several bool // it may sign several memberships that compete
}

var allRules = rules{true, true, true, true, true, true, true}

type people uint8 // one bit each

const last = 100 // the largest number; 2^64-1 in the real protocol

type (
	membership struct {
		friends people
		number  int8
	}
	signature struct {
		membership
		by int8
	}
	view  struct{ now, before membership }
	world struct {
		view    [6]view   // of each honest friend, and last of a machine that only reads
		in, out [6]people // whom this friend has invited and removed
		sigs    [10]signature
		count   int8
	}
	vault struct {
		honest  int // the first people; the next ones are hostile
		first   people
		swaps   [][2]people // what honest friends may decide: remove the first, invite the second
		hostile people
		all     people
		leaves  people // an honest friend whom another one may follow
	}
)

func majority(s people) int     { return bits.OnesCount8(uint8(s))/2 + 1 }
func size(s people) int         { return bits.OnesCount8(uint8(s)) }
func (p people) has(i int) bool { return p>>i&1 > 0 }

var friendsOf = func() (all [128][]protocol.Friend) {
	for s := range all {
		for i := range 7 {
			if people(s).has(i) {
				all[s] = append(all[s], protocol.Friend{Key: protocol.PublicKey{byte(i)}})
			}
		}
	}
	return all
}()

// real scales the number, so that the largest one is beyond maxJump.
func (m membership) real() *protocol.Membership {
	return &protocol.Membership{Number: uint64(m.number) * 2 * maxJump / last, Friends: friendsOf[m.friends]}
}

// signers returns who has signed l. The people in helps sign everything.
func (w *world) signers(l membership, helps people) people {
	s := helps
	for _, g := range w.sigs[:w.count] {
		if g.membership == l {
			s |= 1 << g.by
		}
	}
	return s
}

func (w *world) accepts(r rules, at view, l membership, helps people) bool {
	s := w.signers(l, helps)
	if l == at.now || l.friends == 0 {
		return false
	}
	if !r.higher {
		l.number = last + 1
	}
	signed := func(key protocol.PublicKey) bool { return s.has(int(key[0])) || (!r.most && s&at.now.friends != 0) }
	previous := membership{at.before.friends, at.now.number}
	return replaces(l.real(), at.now.real(), signed) || (!r.current && replaces(l.real(), previous.real(), signed))
}

// sign lets the laptop of an honest friend sign l, if the rules permit it.
func (w world) sign(v *vault, r rules, by int, l membership) (world, bool) {
	now := w.view[by].now
	wanted, asked := (now.friends|w.in[by])&^w.out[by], l
	some := l.friends&^now.friends&^w.in[by] == 0 && now.friends&^l.friends&^w.out[by] == 0
	if !r.agreed || (!r.all && some) {
		wanted = l.friends
	}
	if !r.jump {
		asked.number = min(l.number, now.number+1)
	}
	if now.number == 0 || !maySign(asked.real(), now.real(), friendsOf[wanted]) {
		return w, false
	}
	s := signature{l, int8(by)}
	if int(w.count) == len(w.sigs) || slices.ContainsFunc(w.sigs[:w.count], func(o signature) bool {
		return o == s || (!r.several && o.by == s.by && o.number > now.number)
	}) {
		return w, false
	}
	w.sigs[w.count] = s
	w.count++
	slices.SortFunc(w.sigs[:w.count], func(a, b signature) int {
		return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.friends, b.friends), cmp.Compare(a.by, b.by))
	})
	return w, true
}

func (w world) accept(who int, l membership) world {
	w.view[who] = view{l, w.view[who].now}
	return w
}

func (w world) next(v *vault, r rules, f func(world, string, ...any)) {
	for p := range v.honest {
		for _, s := range v.swaps {
			now := w.view[p].now.friends
			if (w.out[p]&s[0] == s[0] && (w.in[p]|now)&s[1] == s[1]) || s[0].has(p) {
				continue
			}
			if s[0]&v.leaves != 0 && now&s[1] != s[1] { // first invite the next friend, and then remove the old one
				s[0] = 0
			}
			n := w
			n.out[p], n.in[p] = n.out[p]|s[0], n.in[p]|s[1]
			f(n, "%d removes %05b, invites %05b", p, s[0], s[1])
		}
		now := w.view[p].now
		for l := people(1); l <= v.all; l++ {
			for _, number := range []int8{now.number + 1, now.number + 2, last} {
				if n, ok := w.sign(v, r, p, membership{l, number}); ok {
					f(n, "%d signs %05b %d", p, l, number)
				}
			}
		}
	}
	for who := range v.honest + 1 {
		at := w.view[who]
		for _, g := range append(w.sigs[:w.count:w.count], signature{membership: membership{v.hostile, at.now.number + 1}}) {
			joins := at.now.number == 0 && g.friends.has(who) && slices.ContainsFunc(w.view[:], func(o view) bool { return o.now == g.membership })
			if joins || (at.now.number > 0 && w.accepts(r, at, g.membership, v.hostile)) {
				f(w.accept(who, g.membership), "%d accepts %05b %d", who, g.friends, g.number)
			}
		}
	}
}

func (w *world) taken(v *vault) bool {
	return slices.ContainsFunc(w.view[:], func(o view) bool {
		return o.now.number > 0 && size(o.now.friends&v.hostile) >= majority(o.now.friends)
	})
}

// repair lets the honest friends talk to each other, and agree on a membership of those who have joined, without the
// people in leave. It returns a violation if they fail, or if the others can undo the membership afterwards.
func (w world) repair(v *vault, r rules, leave people) string {
	for range v.honest { // they show each other their memberships
		for i := range v.honest + 1 {
			for j := range v.honest + 1 {
				l, at := w.view[j].now, w.view[i]
				joins := at.now.number == 0 && l.friends.has(i)
				follows := at.now.number > 0 && w.accepts(r, at, l, v.hostile)
				if l.number > at.now.number && (joins || follows) {
					w = w.accept(i, l)
				}
			}
		}
	}

	l := membership{}
	for i := range v.honest {
		if w.view[i].now.number > 0 {
			l.friends |= 1 << i
		}
	}
	if l.friends &^= leave; l.friends == 0 {
		return ""
	}

	for _, o := range w.view {
		l.number = max(l.number, o.now.number)
	}
	for _, g := range w.sigs[:w.count] {
		if g.number < last || !r.jump {
			l.number = max(l.number, g.number)
		}
	}
	l.number = min(l.number+1, last)

	old := w.sigs[:w.count:w.count]
	w.count = min(w.count, int8(len(w.sigs)-v.honest))
	for i := range v.honest {
		w.in[i], w.out[i] = l.friends, v.all&^l.friends
		w, _ = w.sign(v, r, i, l)
	}

	others := v.all &^ l.friends // even if they were honest: their keys may be stolen later
	for _, o := range w.view[:v.honest+1] {
		if o.now.number == 0 {
			continue
		}
		if o.now != l && !w.accepts(r, o, l, 0) {
			return "\n    STUCK"
		}
		for _, g := range append(old, signature{membership: membership{others, l.number + 1}}) {
			if g.number < last && g.friends != l.friends && w.accepts(r, view{l, o.now}, g.membership, others) {
				return fmt.Sprintf("\n    all accept %05b %d\n    %05b %d REPLACES IT", l.friends, l.number, g.friends, g.number)
			}
		}
	}
	return ""
}

// violation describes what is wrong, or returns "".
func (w world) violation(v *vault, r rules) string {
	if w.taken(v) {
		return "\n    TAKEN OVER"
	}
	return cmp.Or(w.repair(v, r, 0), w.repair(v, r, v.leaves))
}

func (v *vault) start() world {
	var w world
	for i := range v.honest + 1 {
		if v.first.has(i) || i == v.honest {
			w.view[i].now = membership{v.first, 1}
		}
	}
	return w
}

// search returns the shortest schedule with a violation, or "".
func search(v *vault, r rules, steps int) (worlds int, violation string) {
	seen := map[world]string{v.start(): ""}
	for layer := []world{v.start()}; steps > 0 && violation == ""; steps-- {
		var after []world
		for _, w := range layer {
			w.next(v, r, func(n world, event string, a ...any) {
				if _, old := seen[n]; old || violation != "" {
					return
				}
				seen[n] = seen[w] + "\n    " + fmt.Sprintf(event, a...)
				after = append(after, n)
				if f := n.violation(v, r); f != "" {
					violation = seen[n] + f
				}
			})
		}
		layer = after
	}
	return len(seen), violation
}

// random tries long random schedules.
func random(v *vault, r rules, runs, steps int) string {
	g := rand.New(rand.NewPCG(1, 2))
	for range runs {
		w, trail := v.start(), ""
		for range steps {
			var all []world
			var names []string
			w.next(v, r, func(n world, event string, a ...any) {
				all, names = append(all, n), append(names, fmt.Sprintf(event, a...))
			})
			if len(all) == 0 {
				break
			}
			i := g.IntN(len(all))
			w, trail = all[i], trail+"\n    "+names[i]
			if f := w.violation(v, r); f != "" {
				return trail + f
			}
		}
	}
	return ""
}

func TestSchedules(t *testing.T) {
	need.Slow(t)
	// People 0 to 2 are honest. 0, 1 and 3 begin. 3 and 4 are hostile: 4 may follow 3, and 2 may follow 1.
	three := &vault{honest: 3, first: 0b01011, hostile: 0b11000, all: 0b11111, leaves: 0b00010, swaps: [][2]people{{0b01000, 0b10000}, {0b00010, 0b00100}, {0b01000, 0}}}
	// Five friends, two of them hostile (4 and 5). 3 may follow 2, and 6 may follow 5.
	five := &vault{honest: 4, first: 0b0110111, hostile: 0b1110000, all: 0b1111111, leaves: 0b0000100, swaps: [][2]people{{0b0100000, 0b1000000}, {0b0000100, 0b0001000}, {0b0010000, 0}}}
	for i, name := range []string{"higher", "current", "most", "agreed", "all", "jump", "several"} {
		r := allRules
		*[]*bool{&r.higher, &r.current, &r.most, &r.agreed, &r.all, &r.jump, &r.several}[i] = false
		if _, violation := search(three, r, 6); violation == "" {
			t.Errorf("without the rule %q, the search finds no violation", name)
		}
	}
	for v, steps := range map[*vault]int{three: exhaustive.Rounds(6, 8), five: exhaustive.Rounds(4, 5)} {
		if worlds, violation := search(v, allRules, steps); violation != "" || worlds < 1000 {
			t.Errorf("%d friends, %d worlds: %s", size(v.first), worlds, violation)
		}
	}
	if violation := random(five, allRules, exhaustive.Rounds(200, 20_000), 25); violation != "" {
		t.Error(violation)
	}
}
