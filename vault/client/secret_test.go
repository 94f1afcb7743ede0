package client_test

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"coffer/test/testfiles"
	"coffer/test/testvault"
	"coffer/vault/client"
	"coffer/vault/internal/friends"
	"coffer/vault/internal/ledger"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// stolenAccount is what the owner of a vault's only server can copy about an account.
type stolenAccount struct {
	t       *testing.T
	account protocol.AccountID
	parts   []protocol.AccountPart
	key     [32]byte // of the server
}

func copyAccount(t *testing.T, s *testvault.Server) *stolenAccount {
	files, err := filepath.Glob(filepath.Join(s.Dir, "keys", "*", "*"))
	testfiles.Must(t, err)
	file, err := os.ReadFile(files[0])
	testfiles.Must(t, err)
	var keys []ledger.Key
	testfiles.Must(t, protocol.DecodeStored(file, &keys))
	id, err := hex.DecodeString(filepath.Base(files[0]))
	testfiles.Must(t, err)

	var contents protocol.ReadResponse
	peer := &friends.Peer{Address: s.Address()}
	testfiles.Must(t, peer.Call(t.Context(), protocol.PathRead, &protocol.ReadRequest{Account: protocol.AccountID(id)}, &contents))
	return &stolenAccount{t: t, account: protocol.AccountID(id), parts: contents.Parts, key: [32]byte(keys[0].Blob)}
}

// evaluate computes offline what the client passes to package ppss for a password. If secret is nil, it uses the hash
// of the password alone.
func (a *stolenAccount) evaluate(password string, secret []byte) (header, epoch []byte, answer ppss.NodeResponse) {
	part := a.parts[protocol.KindRecord]
	record, err := part.Record()
	testfiles.Must(a.t, err)
	vault := record.Membership.Vault
	epoch = binary.BigEndian.AppendUint64(nil, part.Number)

	hash, err := ppss.Stretch(password, record.Salt[:], vault[:], a.account[:], record.Argon())
	testfiles.Must(a.t, err)
	if secret != nil {
		mixed, err := hkdf.Extract(sha256.New, hash[:], secret)
		testfiles.Must(a.t, err)
		hash = [32]byte(mixed)
	}

	blinded, err := ppss.Blind(ppss.Input(vault[:], a.account[:], epoch, hash))
	testfiles.Must(a.t, err)
	evaluated, err := ppss.Evaluate(a.key, blinded.Element())
	testfiles.Must(a.t, err)
	rho, err := blinded.Finalize(evaluated)
	testfiles.Must(a.t, err)

	share := record.Shares[0]
	bare := *record
	bare.Envelope = nil
	bare.Shares = []protocol.RecordShare{{Server: share.Server, Public: share.Public}}
	header = slices.Concat(a.account[:], epoch, protocol.Encode(&bare))
	return header, epoch, ppss.NodeResponse{ID: share.Server[:], Masked: share.Masked, Rho: rho}
}

// opens tests a password offline.
func (a *stolenAccount) opens(password string, secret []byte) bool {
	record, err := a.parts[protocol.KindRecord].Record()
	testfiles.Must(a.t, err)
	header, epoch, answer := a.evaluate(password, secret)
	_, err = ppss.Recover(header, epoch, record.Envelope, 1, 1, []ppss.NodeResponse{answer})
	return err == nil
}

// Anna has all that the only server knows about Ben's account. Even his right password opens nothing without his card.
func TestServersCannotGuessWithoutCard(t *testing.T) {
	v := testvault.New(t, 1)
	ben := v.NewLaptop()
	v.Join(ben, v.Invitation(v.Laptops[0], "Ben"))
	set, err := ben.Register(t.Context(), "right", false)
	testfiles.Must(t, err)

	anna := copyAccount(t, v.Servers[0])
	card, err := anna.parts[protocol.KindCard].Card()
	testfiles.Must(t, err)
	for _, secret := range [][]byte{nil, make([]byte, 32), card.Masked[:]} {
		if anna.opens("right", secret) {
			t.Errorf("Anna can test passwords with the secret %x", secret)
		}
	}

	// This is a limit in docs/design/threat-model.md. It also shows that the attack above lacks nothing but the card.
	secret := card.Secret(protocol.CardKey(set.Card.Code), anna.account)
	if !anna.opens("right", secret[:]) || anna.opens("wrong", secret[:]) {
		t.Error("Anna cannot test passwords with the card")
	}
}

// A record that is validly signed and opens with the right password must still contain the owner's key. Otherwise the
// client would encrypt new backups with a key that an attacker may know.
func TestRecordWithForeignKey(t *testing.T) {
	v := testvault.New(t, 1)
	anna := v.Laptops[0]
	set, err := anna.Register(t.Context(), "right", false)
	testfiles.Must(t, err)
	stolen := copyAccount(t, v.Servers[0])
	card, err := stolen.parts[protocol.KindCard].Card()
	testfiles.Must(t, err)
	secret := card.Secret(protocol.CardKey(set.Card.Code), stolen.account)

	header, epoch, answer := stolen.evaluate("right", secret[:])
	foreignKey := [32]byte{1}
	dealt, err := ppss.Deal(header, epoch, foreignKey, 1, []ppss.Node{{ID: answer.ID, Rho: answer.Rho}})
	testfiles.Must(t, err)

	genuine := stolen.parts[protocol.KindRecord]
	record, err := genuine.Record()
	testfiles.Must(t, err)
	record.Shares[0].Masked = dealt.Masked[0]
	record.Envelope = dealt.Envelope
	owner := protocol.OwnerKey(anna.Keys[0], record.Membership.Vault)
	forged := protocol.NewAccountPart(owner, protocol.KindRecord, genuine.Number, protocol.Encode(record))
	testvault.Forge(v.Servers[0], protocol.PathRead, func(c *protocol.ReadResponse) { c.Parts[protocol.KindRecord] = forged })

	recovery, err := client.Find(t.Context(), set.Card)
	testfiles.Must(t, err)
	if _, err := recovery.Try(t.Context(), "right"); !errors.Is(err, client.ErrUnknownCard) {
		t.Errorf("got %v, want %v", err, client.ErrUnknownCard)
	}
}

// A newer coffer has set the password. Only the owner's signature makes a client believe this.
func TestRecordOfNewerVersion(t *testing.T) {
	v := testvault.New(t, 1)
	anna := v.Laptops[0]
	set, err := anna.Register(t.Context(), "right", false)
	testfiles.Must(t, err)
	old := copyAccount(t, v.Servers[0]).parts[protocol.KindRecord]
	record, err := old.Record()
	testfiles.Must(t, err)

	var shown atomic.Pointer[protocol.AccountPart]
	signNewer := func(backupKey [32]byte) {
		owner := protocol.OwnerKey(backupKey, record.Membership.Vault)
		part := protocol.NewAccountPart(owner, protocol.KindRecord, old.Number+1, protocol.Encode([]any{2, "other fields"}))
		shown.Store(&part)
	}
	testvault.Forge(v.Servers[0], protocol.PathRead, func(c *protocol.ReadResponse) {
		c.Parts = append(c.Parts, *shown.Load())
	})

	signNewer([32]byte{})
	recovery, err := client.Find(t.Context(), set.Card)
	if err != nil {
		t.Fatalf("a server has invented the record: %v", err)
	}

	signNewer(anna.Keys[0])
	_, findErr := client.Find(t.Context(), set.Card)
	_, checkErr := anna.Check(t.Context())
	_, registerErr := anna.Register(t.Context(), "new", false)
	for _, err := range []error{findErr, checkErr, registerErr} {
		if !errors.Is(err, protocol.ErrRecordVersion) {
			t.Errorf("got %v", err)
		}
	}

	// The older recovery learns of the record after its first guess, and sends no second one.
	if _, err := recovery.Try(t.Context(), "typo"); !errors.As(err, new(*client.WrongPasswordError)) {
		t.Errorf("the first try: %v", err)
	}
	if _, err := recovery.Try(t.Context(), "another typo"); !errors.Is(err, protocol.ErrRecordVersion) {
		t.Errorf("the second try: %v", err)
	}

	var account protocol.ReadResponse
	server := &friends.Peer{Address: v.Servers[0].Address()}
	read := &protocol.ReadRequest{Card: protocol.Public(protocol.CardKey(set.Card.Code))}
	testfiles.Must(t, server.Call(t.Context(), protocol.PathRead, read, &account))
	if n := len(account.State.Guesses); n != 1 {
		t.Errorf("the server has counted %d guesses", n)
	}
}
