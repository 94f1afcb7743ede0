package protocol

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"coffer/vault/ppss"
)

type (
	// AccountID identifies an account. It is the SHA-256 hash of the owner's public key.
	AccountID [32]byte
	// PublicKey is an Ed25519 key: an owner's, a card's or an invitation's.
	PublicKey [32]byte
	// Signature is an Ed25519 signature.
	Signature [64]byte
	// Element is a compressed point of P-256: a blinded password, its evaluation, or a server's public key for an account.
	Element [33]byte
)

func (id AccountID) String() string      { return hex.EncodeToString(id[:]) }
func (k PublicKey) String() string       { return hex.EncodeToString(k[:]) }
func (k PublicKey) AccountID() AccountID { return sha256.Sum256(k[:]) }
func (e Element) Valid() bool            { return ppss.CheckPoint(e) == nil }

// Public returns the public half of k.
func Public(k ed25519.PrivateKey) PublicKey { return PublicKey(k.Public().(ed25519.PublicKey)) }

func (k PublicKey) verify(message []byte, sig Signature) bool {
	return ed25519.Verify(k[:], message, sig[:])
}

// Kind says which part of an account a [AccountPart] is.
type Kind uint8

// The parts of an account. For each, a server keeps the version with the highest number.
const (
	KindRecord   Kind = iota // an encoded [Record]; empty if the account is deleted
	KindCard                 // an encoded [Card]
	KindReset                // empty; a new reset clears the guesses
	KindMetadata             // MetadataSize bytes, sealed by the owner

	NumKinds = 4
)

// MetadataSize is the size of the sealed metadata. It is fixed, so that the length says nothing about its content.
const MetadataSize = 2048

// AccountPart is one part of an account, signed by its owner.
type AccountPart struct {
	_      struct{} `cbor:",toarray"`
	Kind   Kind
	Number uint64
	Body   []byte
	Sig    Signature
}

// NewAccountPart returns an account part with the given kind, version number and body, signed with the owner's key.
func NewAccountPart(owner ed25519.PrivateKey, kind Kind, number uint64, body []byte) AccountPart {
	p := AccountPart{Kind: kind, Number: number, Body: body}
	p.Sig = sign(owner, bytesToSign("part", Public(owner).AccountID(), kind, number, body)).Sig
	return p
}

// SignedBy reports whether the owner has signed p. It does not look into the body.
func (p *AccountPart) SignedBy(owner PublicKey) bool {
	return owner.verify(bytesToSign("part", owner.AccountID(), p.Kind, p.Number, p.Body), p.Sig)
}

// Verify reports whether p is well-formed and signed by the account's owner. A part that holds a recovery card must
// also contain a signature by the card's key.
func (p *AccountPart) Verify(owner PublicKey) bool {
	if !p.SignedBy(owner) {
		return false
	}

	switch p.Kind {
	case KindRecord:
		_, err := p.Record()
		deletesAccount := len(p.Body) == 0
		return err == nil || deletesAccount
	case KindCard:
		card, err := p.Card()
		return err == nil && card.Key.verify(bytesToSign("card", owner.AccountID()), card.Sig)
	case KindReset:
		return len(p.Body) == 0
	case KindMetadata:
		return len(p.Body) == MetadataSize
	default:
		return false
	}
}

// Card is the body of a [KindCard]. Its key verifies guesses. The card key signs the account id, so that nobody else
// can use the key for another account.
type Card struct {
	_      struct{} `cbor:",toarray"`
	Key    PublicKey
	Sig    Signature
	Masked [32]byte // the [Secret] of the account; only the card's private key reveals it
}

// Secret derives an account's secret from the owner's key. Clients mix the secret into every password hash, and
// obtain it from the card during a recovery. Without the card, even all servers together cannot test a password.
func Secret(owner ed25519.PrivateKey) [32]byte {
	return derive([32]byte(owner.Seed()), "coffer vault secret\n", nil)
}

// Secret decrypts the account's [Secret] with the recovery card's private key.
func (c *Card) Secret(card ed25519.PrivateKey, account AccountID) [32]byte {
	return mask(card, account, c.Masked)
}

// mask encrypts or decrypts an account's secret by XORing it with a pad derived from the recovery card's key. An
// account has only one secret, so the pad is never reused for a different value.
func mask(card ed25519.PrivateKey, account AccountID, value [32]byte) [32]byte {
	pad := derive([32]byte(card.Seed()), "coffer vault mask\n", account[:])
	subtle.XORBytes(value[:], value[:], pad[:])
	return value
}

// NewCardPart returns the account update that installs a new recovery card. It is signed with both the owner's key
// and the card's key.
func NewCardPart(owner, card ed25519.PrivateKey, number uint64) AccountPart {
	account := Public(owner).AccountID()
	signed := sign(card, bytesToSign("card", account))
	body := &Card{Key: signed.By, Sig: signed.Sig, Masked: mask(card, account, Secret(owner))}
	return NewAccountPart(owner, KindCard, number, Encode(body))
}

// Card returns the content of a card part.
func (p *AccountPart) Card() (*Card, error) {
	var c Card
	return &c, Decode(p.Body, &c)
}

// RecordVersion is the only version of a [Record] that this program reads and writes.
const RecordVersion = 1

// ErrRecordVersion means that a record has a higher version than [RecordVersion].
var ErrRecordVersion = errors.New("a newer coffer set this password. Update coffer. No try was counted")

// Record contains the sealed backup key. To open it, a client needs the card, the right password and a majority of the
// servers.
type Record struct {
	_          struct{}   `cbor:",toarray"`
	Version    uint64     // [RecordVersion]; all versions begin with this field
	Membership Membership // the current membership when the record was made; the threshold follows from it
	Salt       [16]byte   // of Argon2id
	Time       uint32     // passes of Argon2id
	Memory     uint32     // of Argon2id, in KiB
	Threads    uint8      // of Argon2id
	Shares     []RecordShare
	Envelope   []byte // see vault/ppss/PPSS.md
}

// RecordShare is one server's share in a record.
type RecordShare struct {
	_      struct{} `cbor:",toarray"`
	Server ServerID
	Public Element  // the server's public key for this record
	Masked [32]byte // the server's masked share
}

// Record decodes the body of a record part and validates its membership, shares and Argon2id cost. It fails for the
// empty body of a deleted account. It returns [ErrRecordVersion] for a newer format, but since anyone can forge a
// version field, trust that error only after verifying the owner's signature.
func (p *AccountPart) Record() (*Record, error) {
	if LeadingVersion(p.Body) > RecordVersion {
		return nil, ErrRecordVersion
	}

	var r Record
	if err := Decode(p.Body, &r); err != nil {
		return nil, err
	}
	if r.Version != RecordVersion {
		return nil, fmt.Errorf("%w: record of version %d", ErrMalformed, r.Version)
	}

	sharesFitMembership := len(r.Shares) >= r.Membership.Threshold() && len(r.Shares) <= len(r.Membership.Friends)
	if !r.Membership.Valid() || !sharesFitMembership || len(r.Envelope) != ppss.EnvelopeSize {
		return nil, fmt.Errorf("%w: record with %d shares, envelope of %d bytes",
			ErrMalformed, len(r.Shares), len(r.Envelope))
	}

	for i, s := range r.Shares {
		isDuplicate := r.ShareIndex(s.Server) != i
		if isDuplicate || !s.Public.Valid() {
			return nil, fmt.Errorf("%w: share %d of the record", ErrMalformed, i)
		}
	}
	return &r, r.Argon().Check()
}

// Argon returns the cost of stretching the password.
func (r *Record) Argon() ppss.Argon2Params {
	return ppss.Argon2Params{Time: r.Time, Memory: r.Memory, Threads: r.Threads}
}

// ShareIndex returns the index of a server's share, or -1.
func (r *Record) ShareIndex(server ServerID) int {
	return slices.IndexFunc(r.Shares, func(s RecordShare) bool { return s.Server == server })
}

// HasShare reports whether the record contains a share for a server.
func (r *Record) HasShare(server ServerID) bool { return r.ShareIndex(server) >= 0 }

// HasKey reports whether the record has a share for the given server public key.
func (r *Record) HasKey(public Element) bool {
	return slices.ContainsFunc(r.Shares, func(s RecordShare) bool { return s.Public == public })
}

// CarriesCount reports whether a renewal in which the given servers take part inherits the record's guess count. It
// does not if the record's other servers reach its threshold, because they can then allow ten guesses of their own.
func (r *Record) CarriesCount(participants []ServerID) bool {
	absent := 0
	for _, share := range r.Shares {
		if !slices.Contains(participants, share.Server) {
			absent++
		}
	}
	return absent < r.Membership.Threshold()
}
