package ledger

import (
	"crypto/ed25519"
	"math/rand/v2"
	"slices"
	"testing"

	"coffer/test/need"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// owner signs parts and guesses for one account.
type owner struct {
	id   protocol.AccountID
	key  ed25519.PrivateKey
	card ed25519.PrivateKey
}

func newOwner() *owner {
	_, k, _ := ed25519.GenerateKey(nil)
	_, card, _ := ed25519.GenerateKey(nil)
	return &owner{protocol.Public(k).AccountID(), k, card}
}

func (o *owner) part(kind protocol.Kind, number uint64, body []byte) protocol.AccountPart {
	return protocol.NewAccountPart(o.key, kind, number, body)
}

// record returns a record that names the public keys of servers.
func (o *owner) record(number uint64, public ...protocol.Element) protocol.AccountPart {
	r := &protocol.Record{
		Version: protocol.RecordVersion,
		Membership: protocol.Membership{Friends: []protocol.Friend{
			{Name: "A"}, {Name: "B", Key: protocol.PublicKey{1}}, {Name: "C", Key: protocol.PublicKey{2}},
		}[:len(public)]},
		Time: 1, Memory: 64, Threads: 1, Envelope: make([]byte, ppss.EnvelopeSize),
	}
	for i, p := range public {
		r.Shares = append(r.Shares, protocol.RecordShare{Server: protocol.ServerID{byte(i)}, Public: p})
	}
	return o.part(protocol.KindRecord, number, protocol.Encode(r))
}

func (o *owner) put(p protocol.AccountPart) *protocol.Put {
	return &protocol.Put{Owner: protocol.Public(o.key), Part: p}
}

func (o *owner) guess(at protocol.GuessScope, e protocol.Element) *protocol.Guess {
	return protocol.NewGuess(o.card, o.id, at, e)
}

// element returns a random point.
func element() protocol.Element {
	_, e := ppss.GenerateKey()
	return e
}

func TestJudge(t *testing.T) {
	o := newOwner()
	stolen := o.card
	_, renewed, _ := ed25519.GenerateKey(nil)
	first, firstCard := o.put(o.record(5, element())), o.put(protocol.NewCardPart(o.key, stolen, 1))

	var b Account
	step := func(what string, command any, want bool) {
		t.Helper()
		var got bool
		if b, got = DefaultRules.Judge(o.id, b, command); got != want {
			t.Fatalf("%s: accepted is %v, want %v", what, got, want)
		}
	}

	e := element()
	step("a guess at an empty account", o.guess(protocol.GuessScope{}, e), false)
	step("a card without a record", firstCard, true)
	step("the first record", first, true)

	at := protocol.GuessScope{5, 1, 0}
	step("a guess", o.guess(at, e), true)
	step("the same guess", o.guess(at, e), false)
	step("a guess at another reset", o.guess(protocol.GuessScope{5, 1, 1}, element()), false)
	step("a guess with another card", newOwner().guess(at, element()), false)
	other := o.guess(at, element())
	other.Element = element()
	step("a guess with a changed element", other, false)

	step("metadata", o.put(o.part(protocol.KindMetadata, 7, make([]byte, protocol.MetadataSize))), true)
	if len(b.Guesses) != 1 {
		t.Fatal("metadata clears guesses")
	}

	step("a renewed record", o.put(o.record(6, element())), true)
	step("a guess at a record that has not arrived", o.guess(protocol.GuessScope{7, 1, 0}, element()), true)
	for range 8 {
		step("more guesses", o.guess(at, element()), true)
	}
	step("the eleventh guess", o.guess(at, element()), false)

	step("the first record again", first, false)
	forged := o.put(o.record(7, element()))
	forged.Part.Sig[0] ^= 1
	step("a forged record", forged, false)
	step("the record of another owner", newOwner().put(o.record(7, element())), false)

	step("the next reset", o.put(o.part(protocol.KindReset, 2, nil)), true)
	step("an old guess", o.guess(at, e), false)

	step("a new card", o.put(protocol.NewCardPart(o.key, renewed, 2)), true)
	step("the old card again", firstCard, false)
	step("a machine that does not know the new card clears guesses", o.put(o.part(protocol.KindReset, 3, nil)), true)
	step("the stolen card", o.guess(protocol.GuessScope{5, 1, 3}, element()), false)
	step("the stolen card with new numbers", o.guess(protocol.GuessScope{5, 2, 3}, element()), false)
	o.card = renewed
	step("the new card", o.guess(protocol.GuessScope{5, 2, 3}, element()), true)

	step("deleting the account", o.put(o.part(protocol.KindRecord, 9, nil)), true)
	step("the first record after the deletion", first, false)
}

// TestServersAgree has several machines of one owner sign parts independently. Servers get these parts in any order,
// several times, or not at all. After the servers have exchanged their parts, all must have the same. Each accepted put
// allows a server to count new guesses, but at most as many as the budget.
func TestServersAgree(t *testing.T) {
	need.Slow(t)
	o := newOwner()
	_, second, _ := ed25519.GenerateKey(nil)
	cards := []ed25519.PrivateKey{o.card, second}
	puts := []*protocol.Put{
		o.put(o.record(10, element())), o.put(o.record(20, element())), o.put(o.record(30, element())),
		o.put(protocol.NewCardPart(o.key, cards[0], 1)), o.put(protocol.NewCardPart(o.key, cards[1], 2)),
		o.put(o.part(protocol.KindReset, 1, nil)), o.put(o.part(protocol.KindReset, 2, nil)), o.put(o.part(protocol.KindReset, 3, nil)),
	}

	var elements []protocol.Element
	for range 12 {
		elements = append(elements, element())
	}

	for range 50 {
		servers := [2]Account{}
		var took [2][]*protocol.Put
		for i := range servers {
			counted := 0
			for range 12 {
				p := puts[rand.IntN(len(puts))]
				next, ok := DefaultRules.Judge(o.id, servers[i], p)
				servers[i] = next
				if ok {
					took[i] = append(took[i], p)
				}
				for _, o.card = range cards {
					if next, ok := DefaultRules.Judge(o.id, servers[i], o.guess(servers[i].Numbers.Scope(), elements[rand.IntN(12)])); ok {
						servers[i] = next
						counted++
					}
				}
			}
			if counted > DefaultRules.Budget*len(took[i]) {
				t.Fatalf("%d guesses after %d puts", counted, len(took[i]))
			}
		}

		for i := range servers {
			for _, p := range took[1-i] {
				servers[i], _ = DefaultRules.Judge(o.id, servers[i], p)
			}
		}
		if servers[0].Numbers != servers[1].Numbers || servers[0].Card != servers[1].Card {
			t.Fatalf("%+v\n%+v", servers[0], servers[1])
		}
	}
}

// A new record reaches three honest servers one after the other. An attacker who guesses in between gets ten answers.
func TestGuessesWhileRecordSpreads(t *testing.T) {
	o, servers := newOwner(), [3]Account{}
	judge := func(i int, c any) { servers[i], _ = DefaultRules.Judge(o.id, servers[i], c) }
	for i := range servers {
		judge(i, o.put(o.record(5, element())))
		judge(i, o.put(protocol.NewCardPart(o.key, o.card, 1)))
	}
	next := o.put(o.record(6, element()))
	var guesses []*protocol.Guess
	for first := range servers {
		judge(first, next)
		for range 5 {
			guesses = append(guesses, o.guess(protocol.GuessScope{6, 1, 0}, element()))
		}
		for _, g := range slices.Backward(guesses) {
			for i := range servers {
				judge(i, g)
			}
		}
	}
	a := servers[0].Guesses
	b := servers[1].Guesses
	c := servers[2].Guesses
	if len(a) != 10 || !slices.Equal(a, b) || !slices.Equal(a, c) {
		t.Error("the servers have not counted the same ten guesses")
	}
}

// Whoever has only the card must not be able to clear the guesses.
func TestOnlyOwnerClearsGuesses(t *testing.T) {
	_, owner, _ := ed25519.GenerateKey(nil)
	_, card, _ := ed25519.GenerateKey(nil)
	id := protocol.Public(owner).AccountID()
	spent := Account{Card: protocol.Public(card), Guesses: make([]protocol.Guess, protocol.GuessBudget)}
	clears := func(claimed ed25519.PrivateKey, part protocol.AccountPart) bool {
		after, _ := DefaultRules.Judge(id, spent, &protocol.Put{Owner: protocol.Public(claimed), Part: part})
		return !DefaultRules.Spent(after)
	}

	for what, sign := range map[string]func(by ed25519.PrivateKey) protocol.AccountPart{
		"reset": func(by ed25519.PrivateKey) protocol.AccountPart {
			return protocol.NewAccountPart(by, protocol.KindReset, 1, nil)
		},
		"card": func(by ed25519.PrivateKey) protocol.AccountPart { return protocol.NewCardPart(by, card, 1) },
	} {
		if clears(owner, sign(card)) || clears(card, sign(card)) {
			t.Errorf("a %s that the owner has not signed clears the guesses", what)
		}
		if !clears(owner, sign(owner)) {
			t.Errorf("the owner's %s does not clear the guesses", what)
		}
	}
}

// These rules must not depend on signatures, which a restart does not verify and which anybody can forge for the zero key.
func TestJudgeWithoutSignatures(t *testing.T) {
	o := newOwner()
	rules := Rules{Budget: protocol.GuessBudget, Verify: func(any, protocol.PublicKey) bool { return true }}
	for what, command := range map[string]any{
		"a guess without a card":   o.guess(protocol.GuessScope{5, 0, 0}, element()),
		"a part of a fifth kind":   o.put(o.part(protocol.NumKinds, 1, nil)),
		"a card that is malformed": o.put(o.part(protocol.KindCard, 1, nil)),
		"no command":               nil,
	} {
		if _, accepted := rules.Judge(o.id, Account{Numbers: protocol.Numbers{5}}, command); accepted {
			t.Errorf("%s is accepted", what)
		}
	}
}
