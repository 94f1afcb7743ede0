package protocol

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"coffer/vault/ppss"
)

func newKey(t *testing.T) ed25519.PrivateKey {
	t.Helper()
	_, k, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestCodeDetectsTypos(t *testing.T) {
	c := NewCode()
	if got, err := ParseCode(" " + c.String() + " "); err != nil || got != c {
		t.Fatalf("%v, %v", got, err)
	}
	for i := range len(c) {
		for v := range byte(32) {
			wrong := []byte(c)
			if wrong[i] = v; v != c[i] && Code(wrong).checkCharacter() == wrong[15] {
				t.Errorf("another character at %d is not noticed", i)
			}
		}
		for j := range i {
			wrong := []byte(c)
			if wrong[i], wrong[j] = c[j], c[i]; c[i] != c[j] && Code(wrong).checkCharacter() == wrong[15] {
				t.Errorf("exchanged characters %d and %d are not noticed", i, j)
			}
		}
	}
	for _, s := range []string{"", "K7QF-2MWD-91XC-R4TU", "0000-0000-0000-0000", c.String() + "0"} {
		if _, err := ParseCode(s); !errors.Is(err, ErrCode) {
			t.Errorf("%q: %v", s, err)
		}
	}
}

// A crash report contains the arguments of functions, and users may publish it.
func TestCrashReportHidesCode(t *testing.T) {
	c := NewCode()
	if part := fmt.Sprintf("%#x, %#x, %#x", c[0], c[1], c[2]); strings.Contains(crashReport(c), part) {
		t.Errorf("it contains the beginning of the code: %s", part)
	}
}

//go:noinline
func crashReport(Code) string { return string(debug.Stack()) }

func TestParseCredential(t *testing.T) {
	code := NewCode()
	for address, valid := range map[string]bool{
		"vault.example": true, "a.example:99,[::1]": true, "::1": true,
		"a.example,": false, "a.example/path": false, "user@a.example": false, "a:b:c": false,
	} {
		want := Credential{Address: address, Code: code}
		if got, err := ParseCredential(want.String()); (err == nil) != valid || (valid && got != want) {
			t.Errorf("%q: got the address %q and %v", address, got.Address, err)
		}
	}
}

func TestCodeHalvesCombine(t *testing.T) {
	code, half := NewCode(), CardHalf([32]byte{1})
	other := code.XOR(half)
	if _, err := ParseCode(other.String()); err != nil || other == code || other.XOR(half) != code {
		t.Errorf("the halves do not combine to the code: %v", err)
	}
}

// A machine whose clock is behind must still be able to replace a password.
func TestNumbersIncrease(t *testing.T) {
	now := time.UnixMilli(1e12)
	first := NextNumber(now, 0)
	if got := NumberTime(first); !got.Equal(now) {
		t.Errorf("the number has the time %v, want %v", got, now)
	}

	renewed, changed := RenewedNumber(first), NextNumber(now.Add(-time.Hour), first)
	if first >= renewed || renewed >= changed {
		t.Errorf("got %d, renewed %d and changed %d, want them in that order", first, renewed, changed)
	}
}

func TestNamesCanBePrinted(t *testing.T) {
	for name, ok := range map[string]bool{"Zoë": true, "Ben\x1b[2J": false, "Ben\n✓ Anna": false, "Ben\u202e": false} {
		if err := CheckName(name); (err == nil) != ok {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// A false server knows the public key of an invitation, but cannot invite with it into its own vault.
func TestInvitationNeedsCode(t *testing.T) {
	anna := newKey(t)
	mallory := newKey(t)
	keys := NewInvitationKeys(NewCode())
	membership := &Membership{Number: 1, Friends: []Friend{{Name: "Anna", Key: Public(anna)}}}
	i := NewInvitation(anna, membership, "Ben", 1, keys)
	if !keys.Match(i) {
		t.Fatal("the keys do not match their invitation")
	}
	i.Membership.Friends[0].Key = Public(mallory)
	i.Signed = sign(mallory, i.signed())
	if !i.Verify() || keys.Match(i) {
		t.Error("the keys match a false invitation")
	}
}

// With a threshold below the majority of its shares, a false record could test several passwords at once.
func TestRecordHasMajority(t *testing.T) {
	r := &Record{
		Version: RecordVersion, Membership: Membership{Friends: []Friend{{Name: "Anna"}}},
		Time: 1, Memory: 64, Threads: 1, Envelope: make([]byte, ppss.EnvelopeSize),
	}
	for i := range byte(2) {
		_, public := ppss.GenerateKey()
		r.Shares = append(r.Shares, RecordShare{Server: ServerID{i}, Public: public})
		if _, err := (&AccountPart{Body: Encode(r)}).Record(); (err == nil) != (i == 0) {
			t.Errorf("%d shares for one friend: %v", i+1, err)
		}
	}
}

// A server with two shares would count twice towards the threshold.
func TestRecordHasOneSharePerServer(t *testing.T) {
	_, public := ppss.GenerateKey()
	friends := []Friend{{Name: "Anna", Key: PublicKey{1}}, {Name: "Ben", Key: PublicKey{2}}}
	for name, c := range map[string]struct {
		second RecordShare
		want   error
	}{
		"another server":  {RecordShare{Server: ServerID{2}, Public: public}, nil},
		"the same server": {RecordShare{Server: ServerID{1}, Public: public}, ErrMalformed},
		"an invalid key":  {RecordShare{Server: ServerID{2}}, ErrMalformed},
	} {
		r := &Record{
			Version: RecordVersion, Membership: Membership{Friends: friends},
			Time: 1, Memory: 64, Threads: 1, Envelope: make([]byte, ppss.EnvelopeSize),
			Shares: []RecordShare{{Server: ServerID{1}, Public: public}, c.second},
		}
		if _, err := (&AccountPart{Body: Encode(r)}).Record(); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestCardNeedsBothKeys(t *testing.T) {
	owner, card := newKey(t), newKey(t)
	p := NewCardPart(owner, card, 1)
	if !p.Verify(Public(owner)) {
		t.Fatal("a card is refused")
	}
	attacker := newKey(t)
	stolen := NewAccountPart(attacker, KindCard, 1, p.Body)
	if stolen.Verify(Public(attacker)) {
		t.Error("a card opens an account that its key has not signed")
	}
}

func TestSignaturesAreVerified(t *testing.T) {
	defer func(memory uint32) { CardMemory = memory }(CardMemory)
	CardMemory = 64

	messages, vault := exampleMessages(), VaultID{1}
	guess, request := messages["Guess"].(*Guess), messages["KeyRequest"].(*KeyRequest)
	batch, gossip := messages["PutBatch"].(*PutBatch), messages["GossipRequest"].(*GossipRequest)
	card, reset, items := must(batch.Parts[KindCard].Card()), &batch.Parts[KindReset], gossip.Items
	signed, invitation, admission := items[0].Membership, items[1].Invitation, items[3].Admission
	choice, vote := items[4].Server, items[5].Vote

	for name, c := range map[string]struct {
		sig    *Signature
		verify func() bool
	}{
		"part":        {&reset.Sig, func() bool { return reset.Verify(batch.Owner) }},
		"guess":       {&guess.Sig, func() bool { return guess.Verify(card.Key) }},
		"batch":       {&batch.Sig, batch.Verify},
		"key request": {&request.Sig, request.Verify},
		"membership":  {&signed.Votes[0].Sig, func() bool { return signed.Membership.Verify(signed.Votes[0]) }},
		"invitation":  {&invitation.Signed.Sig, invitation.Verify},
		"admission":   {&admission.Signed.Sig, func() bool { return admission.Verify(vault) }},
		"choice":      {&choice.Signed.Sig, func() bool { return choice.Verify(vault) }},
		"vote":        {&vote.Signed.Sig, func() bool { return vote.Verify(vault) }},
		"gossip":      {&gossip.Signed.Sig, func() bool { return gossip.Sender(choice.ID()) == batch.Owner }},
	} {
		c.sig[0]++
		forged := c.verify()
		c.sig[0]--
		if genuine := c.verify(); forged || !genuine {
			t.Errorf("%s: got %v for a forged signature and %v for the genuine one", name, forged, genuine)
		}
	}

	anna := newKey(t)
	if NewServerChoice(anna, vault, 1, choice.Confirmation).Verify(vault) {
		t.Error("a server can be chosen by someone whom it has not confirmed")
	}
	if NewGuess(anna, AccountID{}, GuessScope{}, Element{}).Verify(Public(anna)) ||
		NewKeyRequest(anna, ServerID{}, 1, Element{}).Verify() {
		t.Error("an element that is not on the curve is accepted")
	}
}

// A friend who is listed twice would have two votes, and two halves need not overlap.
func TestMembershipNeedsTrueMajority(t *testing.T) {
	anna := Friend{Name: "Anna", Key: PublicKey{1}}
	for second, valid := range map[Friend]bool{
		{Name: "Ben", Key: PublicKey{2}}:  true,
		{Name: "Ben", Key: PublicKey{1}}:  false,
		{Name: "Anna", Key: PublicKey{2}}: false,
	} {
		if m := (Membership{Friends: []Friend{anna, second}}); m.Valid() != valid || m.Threshold() != 2 {
			t.Errorf("with %v: valid is %v, and the threshold is %d", second, m.Valid(), m.Threshold())
		}
	}
}

// The CBOR library would decode each of these to the same value.
func TestDecodeAcceptsOneEncoding(t *testing.T) {
	for data, want := range map[string]error{
		"\x42\x01\x00":     nil,
		"\x58\x02\x01\x00": ErrMalformed, // the length has a byte of its own
		"\x41\x01":         ErrMalformed, // the last byte is missing
		"\x43\x01\x00\x07": ErrMalformed, // one byte too many
		"\x82\x01\x00":     ErrMalformed, // an array of numbers
	} {
		if err := Decode([]byte(data), new([2]byte)); !errors.Is(err, want) {
			t.Errorf("%x: got %v, want %v", data, err, want)
		}
	}
}

// FuzzDecode checks that each message has one encoding.
func FuzzDecode(f *testing.F) {
	f.Add(Encode(&PutBatch{Guesses: []Guess{{}}}))
	f.Add(Encode(&PutBatch{Parts: []AccountPart{{Body: []byte("x")}}}))
	f.Fuzz(func(t *testing.T, data []byte) {
		var c PutBatch
		if Decode(data, &c) == nil && !bytes.Equal(Encode(&c), data) {
			t.Error("a message has two encodings")
		}
	})
}

func TestDecodeStoredHasNoLimits(t *testing.T) {
	var got []SignedMembership
	if err := DecodeStored(Encode(make([]SignedMembership, 1000)), &got); err != nil || len(got) != 1000 {
		t.Errorf("%d lists, %v", len(got), err)
	}
}

func TestCarriesCount(t *testing.T) {
	a, b, c, d := ServerID{1}, ServerID{2}, ServerID{3}, ServerID{4}
	record := Record{
		Membership: Membership{Friends: make([]Friend, 3)},
		Shares:     []RecordShare{{Server: a}, {Server: b}, {Server: c}},
	}
	if !record.CarriesCount([]ServerID{a, b, d}) {
		t.Error("one absent server of three prevents a renewal")
	}
	if record.CarriesCount([]ServerID{a, d}) {
		t.Error("two absent servers of three, which can answer by themselves, do not prevent a renewal")
	}
}

// A renewal must not give new tries, whereas a new card or a reset must.
func TestSameBudget(t *testing.T) {
	for other, want := range map[GuessScope]bool{{1, 1, 1}: true, {2, 1, 1}: true, {1, 2, 1}: false, {1, 1, 2}: false} {
		if got := other.SameBudget(GuessScope{1, 1, 1}); got != want {
			t.Errorf("%v: got %v", other, got)
		}
	}
}

// A signature does not make a part valid. Servers would store a record that nobody can open in place of a good one.
func TestMalformedPartsAreRefused(t *testing.T) {
	owner := newKey(t)
	_, public := ppss.GenerateKey()
	record := func(change func(*Record)) []byte {
		r := &Record{
			Version: RecordVersion, Membership: Membership{Friends: []Friend{{Name: "Anna"}}},
			Time: 1, Memory: 64, Threads: 1, Envelope: make([]byte, ppss.EnvelopeSize),
			Shares: []RecordShare{{Public: public}},
		}
		change(r)
		return Encode(r)
	}

	for what, c := range map[string]struct {
		kind  Kind
		body  []byte
		valid bool
	}{
		"a record":              {KindRecord, record(func(*Record) {}), true},
		"a deletion":            {KindRecord, nil, true},
		"metadata":              {KindMetadata, make([]byte, MetadataSize), true},
		"version 0":             {KindRecord, record(func(r *Record) { r.Version = 0 }), false},
		"too few shares":        {KindRecord, record(func(r *Record) { r.Shares = nil }), false},
		"a short envelope":      {KindRecord, record(func(r *Record) { r.Envelope = r.Envelope[1:] }), false},
		"a friend without name": {KindRecord, record(func(r *Record) { r.Membership.Friends[0].Name = "" }), false},
		"an impossible cost":    {KindRecord, record(func(r *Record) { r.Memory = 1 << 31 }), false},
		"a reset with a body":   {KindReset, []byte{0}, false},
		"short metadata":        {KindMetadata, make([]byte, MetadataSize-1), false},
		"a fifth kind":          {NumKinds, nil, false},
	} {
		if part := NewAccountPart(owner, c.kind, 1, c.body); part.Verify(Public(owner)) != c.valid {
			t.Errorf("%s: want valid to be %v", what, c.valid)
		}
	}
}

func TestMembershipSize(t *testing.T) {
	var m Membership
	for n := range byte(ppss.MaxNodes + 2) {
		if m.Valid() != (n >= 1 && n <= ppss.MaxNodes) {
			t.Errorf("with %d friends, valid is %v", n, m.Valid())
		}
		m.Friends = append(m.Friends, Friend{Name: fmt.Sprint(n), Key: PublicKey{n}})
	}
}

// The MAC covers neither the key nor the signature of an invitation, so Match must check them itself.
func TestMatchChecksKeyAndSignature(t *testing.T) {
	anna := newKey(t)
	keys := &InvitationKeys{Key: newKey(t), macKey: []byte("secret")}
	genuine := NewInvitation(anna, &Membership{Friends: []Friend{{Name: "Anna", Key: Public(anna)}}}, "Ben", 1, keys)

	otherKey, unsigned := *genuine, *genuine
	otherKey.Key[0]++
	otherKey.Signed = sign(anna, otherKey.signed())
	unsigned.Signed.Sig[0]++
	if !keys.Match(genuine) || keys.Match(&otherKey) || keys.Match(&unsigned) {
		t.Errorf("genuine: %v, another key: %v, unsigned: %v",
			keys.Match(genuine), keys.Match(&otherKey), keys.Match(&unsigned))
	}
}

// Only the pinned server may answer, and only the status 200 means success.
func TestCall(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Path[1:])
		w.WriteHeader(status)
		w.Write(Encode(&Refusal{Reason: Spent}))
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	call := func(pinned ServerID, path string) error {
		c := &http.Client{Transport: &http.Transport{TLSClientConfig: ServerTLS(&pinned), DisableKeepAlives: true}}
		return Call(t.Context(), c, server.Listener.Addr().String(), path, 0, new(Refusal))
	}

	id := KeyHash(server.Certificate().RawSubjectPublicKeyInfo)
	if err := call(id, "/200"); err != nil {
		t.Fatal(err)
	}
	if call(ServerID{1}, "/200") == nil {
		t.Error("another server than the pinned one is accepted")
	}
	if call(id, "/500") == nil {
		t.Error("a failure counts as a success")
	}
	if refusal, ok := errors.AsType[*Refusal](call(id, "/409")); !ok || refusal.Reason != Spent {
		t.Errorf("a refusal arrives as %v", refusal)
	}
}
