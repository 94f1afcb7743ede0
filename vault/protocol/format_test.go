package protocol

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/hex"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode"

	"coffer/test/need"
	"coffer/vault/ppss"
)

var update = flag.Bool("update", false, "write the examples in testdata")

// exampleConfirmation is signed by a fixed TLS key, with the deterministic ECDSA of RFC 6979.
func exampleConfirmation(vault VaultID, owner PublicKey) Confirmation {
	key := must(ecdsa.ParseRawPrivateKey(elliptic.P256(), bytes.Repeat([]byte{3}, 32)))
	return Confirmation{
		PublicKeyInfo: must(x509.MarshalPKIXPublicKey(key.Public())),
		Sig:           must(key.Sign(nil, ConfirmationHash(vault, owner), crypto.SHA256)),
	}
}

// exampleMessages returns each message by its name. All keys are derived from fixed values, so the examples also fix
// the labels of the signatures and derivations.
func exampleMessages() map[string]any {
	vault := VaultID{1}
	anna := OwnerKey([32]byte{1}, vault)
	ben := Public(OwnerKey([32]byte{2}, vault))
	account := Public(anna).AccountID()
	card := CardKey(CardCode([32]byte{1}, vault, 1))
	code := FriendCode(vault, ben)
	invitationKeys := NewInvitationKeys(code)
	ticket := NewTicket(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), vault, Public(anna))
	curve := elliptic.P256().Params()
	element := Element(elliptic.MarshalCompressed(curve, curve.Gx, curve.Gy))

	membership := Membership{Vault: vault, Number: 1, Friends: []Friend{{Name: "Anna", Key: Public(anna)}}}
	signedMembership := SignedMembership{Membership: membership, Votes: []Signed{membership.Vote(anna)}}
	server := NewServerChoice(anna, vault, 2, exampleConfirmation(vault, Public(anna)))
	items := []Item{
		{Membership: &signedMembership},
		{Invitation: NewInvitation(anna, &membership, "Ben", 3, invitationKeys)},
		{Invitation: NewInvitation(anna, &membership, "Cleo", 4, nil)},
		{Admission: NewAdmission(invitationKeys.Key, vault, ben)},
		{Server: server},
		{Vote: NewVote(anna, vault, Public(invitationKeys.Key), ben)},
	}
	addresses := []string{"anna.example.org"}
	gossip := &GossipRequest{Items: items, Skip: 32, Port: 8470, Addresses: addresses}
	gossip.Sign(anna, server.ID())
	status := Status{Version: 1, Membership: 1, Time: 1_800_000_000, Full: true}

	record := &Record{
		Version: RecordVersion, Membership: membership, Salt: [16]byte{4}, Time: 3, Memory: 65536, Threads: 4,
		Shares:   []RecordShare{{Server: server.ID(), Public: element, Masked: [32]byte{5}}},
		Envelope: make([]byte, ppss.EnvelopeSize),
	}
	parts := []AccountPart{
		NewAccountPart(anna, KindRecord, 5, Encode(record)),
		NewCardPart(anna, card, 1),
		NewAccountPart(anna, KindReset, 2, nil),
		NewAccountPart(anna, KindMetadata, 6, make([]byte, MetadataSize)),
	}
	numbers := Numbers{5, 1, 2, 6}
	guess := NewGuess(card, account, numbers.Scope(), element)
	state := State{Numbers: numbers, Guesses: []Guess{*guess}, HasKey: true}
	puts := &PutBatch{Owner: Public(anna), Parts: parts[:3], Guesses: state.Guesses, Ticket: ticket}
	puts.Sign(anna)
	keyRequest := NewKeyRequest(anna, server.ID(), 5, element)
	keyRequest.Ticket = ticket

	return map[string]any{
		"ReadRequest":    &ReadRequest{Card: Public(card)},
		"ReadResponse":   &ReadResponse{Owner: Public(anna), Parts: parts, State: state},
		"PutBatch":       puts,
		"State":          &state,
		"KeyRequest":     keyRequest,
		"KeyResponse":    &KeyResponse{Public: element, Evaluated: element},
		"Guess":          guess,
		"Evaluation":     &Evaluation{Evaluated: element},
		"GossipRequest":  gossip,
		"GossipResponse": &GossipResponse{Items: items, Sum: [32]byte{6}, Addresses: addresses, Status: status},
		"Refusal":        &Refusal{Reason: 11, Seconds: 3600},
		"PairRequest": &PairRequest{
			Proof:       PairingProof(code, server.ID(), false),
			Memberships: []SignedMembership{signedMembership}, Owner: Public(anna), Addresses: addresses,
		},
		"PairResponse": &PairResponse{
			Proof: PairingProof(code, server.ID(), true),
			Vault: vault, Name: "Anna", Confirmation: server.Confirmation,
		},
	}
}

// The messages under /v1/ must not change. testdata/v1 has an example of each, in hex.
func TestExamples(t *testing.T) {
	for name, message := range exampleMessages() {
		path := filepath.Join("testdata", "v1", name+".hex")
		if *update {
			if err := os.WriteFile(path, []byte(hex.EncodeToString(Encode(message))+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}

		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		example := must(hex.DecodeString(strings.TrimSpace(string(text))))
		if !bytes.Equal(Encode(message), example) {
			t.Errorf("%s has changed", name)
		}
		if err := Decode(example, reflect.New(reflect.TypeOf(message).Elem()).Interface()); err != nil {
			t.Errorf("decoding %s: %v", name, err)
		}
	}
}

// An unknown item may forbid something, so no machine skips it.
func TestUnknownItemIsRefused(t *testing.T) {
	known := []any{nil, nil, nil, nil, nil}
	if err := Decode(Encode(known), new(Item)); err != nil {
		t.Fatal(err)
	}
	if Decode(Encode(append(known, "an item of a later version")), new(Item)) == nil {
		t.Error("the decoder accepts an item with an unknown field")
	}
}

func TestRecordOfAnotherVersionIsRefused(t *testing.T) {
	anna := newKey(t)
	record := must(exampleMessages()["PutBatch"].(*PutBatch).Parts[0].Record())
	for version := range uint64(3) {
		record.Version = version
		part := NewAccountPart(anna, KindRecord, 1, Encode(record))
		if accepted := part.Verify(Public(anna)); accepted != (version == RecordVersion) {
			t.Errorf("version %d: accepted is %v", version, accepted)
		}
	}
}

func TestTicketFitsOneOwnerAndVault(t *testing.T) {
	app := newKey(t)
	vault := VaultID{1}
	owner := PublicKey{2}
	ticket := NewTicket(app, vault, owner)
	if !VerifyTicket(Public(app), vault, owner, ticket) {
		t.Error("the ticket is refused")
	}

	for name, accepted := range map[string]bool{
		"another app":    VerifyTicket(Public(newKey(t)), vault, owner, ticket),
		"another vault":  VerifyTicket(Public(app), VaultID{3}, owner, ticket),
		"another owner":  VerifyTicket(Public(app), vault, PublicKey{3}, ticket),
		"a short ticket": VerifyTicket(Public(app), vault, owner, ticket[1:]),
	} {
		if accepted {
			t.Errorf("%s is accepted", name)
		}
	}
}

// The examples of PROTOCOL.md were computed independently, with Python.
func TestCodeVectors(t *testing.T) {
	text := string(must(os.ReadFile("../PROTOCOL.md")))
	for _, code := range []Code{CardCode([32]byte{1}, VaultID{1}, 1), CardHalf([32]byte{1})} {
		if !strings.Contains(text, code.String()) {
			t.Errorf("PROTOCOL.md lacks the code %s", code)
		}
	}
}

func TestGroupVersions(t *testing.T) {
	const body = "goNQAQAAAAAAAAAAAAAAAAAAAAGBgmRBbm5hWCACAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAIFhYQ"
	if g, err := ParseGroup("coffer-group-1." + body); err != nil || g.Membership.KeyOf("Anna") != (PublicKey{2}) {
		t.Errorf("version 1: %+v, %v", g, err)
	}
	if _, err := ParseGroup("coffer-group-2." + body); err == nil || !strings.Contains(err.Error(), "newer coffer") {
		t.Errorf("version 2: %v", err)
	}
}

// A name may contain exactly the characters that PROTOCOL.md allows, whatever version of Unicode Go has.
func TestCharactersOfNames(t *testing.T) {
	need.Slow(t)
	text := string(must(os.ReadFile("../PROTOCOL.md")))
	forbidden := make([]bool, unicode.MaxRune+1)
	for _, match := range regexp.MustCompile(`U\+(\w+)(?:-(\w+))?`).FindAllStringSubmatch(text, -1) {
		last := must(strconv.ParseInt(cmp.Or(match[2], match[1]), 16, 32))
		for r := must(strconv.ParseInt(match[1], 16, 32)); r <= last; r++ {
			forbidden[r] = true
		}
	}

	for r, want := range forbidden {
		if err := CheckName(string(rune(r))); (err != nil) != want {
			t.Fatalf("%U: %v", r, err)
		}
	}
}
