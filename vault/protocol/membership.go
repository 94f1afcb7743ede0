package protocol

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"

	"coffer/vault/ppss"
)

// VaultID is a vault's random identifier, shared by all its memberships.
type VaultID [16]byte

// ServerID is the SHA-256 hash of the SubjectPublicKeyInfo of a server's TLS certificate.
type ServerID = [32]byte

// Membership lists the friends of a vault, each of whom has one vote and chooses one server.
type Membership struct {
	_       struct{} `cbor:",toarray"`
	Vault   VaultID
	Number  uint64
	Friends []Friend // sorted by name
}

// Friend is a person in a [Membership].
type Friend struct {
	_    struct{} `cbor:",toarray"`
	Name string
	Key  PublicKey // owner key
}

// Valid reports whether the membership has one to seven friends, in order, with different names and keys.
func (m *Membership) Valid() bool {
	if len(m.Friends) == 0 || len(m.Friends) > ppss.MaxNodes {
		return false
	}

	for i, friend := range m.Friends {
		keyIsRepeated := m.Index(friend.Key) != i
		inOrder := i == 0 || m.Friends[i-1].Name < friend.Name
		if CheckName(friend.Name) != nil || keyIsRepeated || !inOrder {
			return false
		}
	}
	return true
}

// Index returns the index of the friend with this key, or -1.
func (m *Membership) Index(key PublicKey) int {
	return slices.IndexFunc(m.Friends, func(f Friend) bool { return f.Key == key })
}

// Has reports whether the membership has a friend with this key.
func (m *Membership) Has(key PublicKey) bool { return m.Index(key) >= 0 }

// KeyOf returns the key of the friend with this name, or zero.
func (m *Membership) KeyOf(name string) PublicKey {
	for _, f := range m.Friends {
		if f.Name == name {
			return f.Key
		}
	}
	return PublicKey{}
}

// Threshold returns how many servers are needed to recover a key: more than half of the friends.
func (m *Membership) Threshold() int { return len(m.Friends)/2 + 1 }

const maxName = 40

// unprintable matches control characters, bidirectional marks and unusual spaces. The list is fixed by the protocol
// because all releases must agree on which names are valid, whereas package unicode's tables grow over time.
var unprintable = regexp.MustCompile(`[\x00-\x1f\x7f-\xa0\xad\x{61c}\x{1680}\x{180e}\x{2000}-\x{200f}` +
	`\x{2028}-\x{202f}\x{205f}-\x{206f}\x{3000}\x{feff}\x{fff0}-\x{fffb}\x{e0000}-\x{10ffff}]`)

// CheckName returns an error unless s is a valid name that is safe to print. Control characters, for instance, could
// hide a warning.
func CheckName(s string) error {
	if s == "" || len(s) > maxName || !utf8.ValidString(s) || unprintable.MatchString(s) {
		return fmt.Errorf("%q is not a valid name: it needs 1 to %d bytes of printable characters", s, maxName)
	}
	return nil
}

// SignedMembership is a membership with the votes for it.
type SignedMembership struct {
	_          struct{} `cbor:",toarray"`
	Membership Membership
	Votes      []Signed
}

// Vote signs the membership.
func (m *Membership) Vote(friend ed25519.PrivateKey) Signed {
	return sign(friend, bytesToSign("membership", m))
}

// Verify reports whether the vote is for this membership.
func (m *Membership) Verify(vote Signed) bool { return vote.covers(bytesToSign("membership", m)) }

// ServerChoice is a person's signed choice of server. The choice with the highest number wins.
type ServerChoice struct {
	_            struct{} `cbor:",toarray"`
	Number       uint64
	Confirmation Confirmation
	Signed       Signed // by the owner key
}

// Confirmation is a server's signature over its vault and owner, which prevents anyone from claiming another friend's
// server.
type Confirmation struct {
	_             struct{} `cbor:",toarray"`
	PublicKeyInfo []byte   // SubjectPublicKeyInfo of the TLS key
	Sig           []byte   // ECDSA of [ConfirmationHash], in ASN.1
}

// ConfirmationHash returns the hash that a server signs to acknowledge its vault and owner; see [Confirmation].
func ConfirmationHash(vault VaultID, owner PublicKey) []byte {
	hash := sha256.Sum256(bytesToSign("confirmation", vault, owner))
	return hash[:]
}

// NewServerChoice returns a signed record that registers a server as belonging to owner. c is the server's signed
// consent, and number is the registration's version.
func NewServerChoice(owner ed25519.PrivateKey, vault VaultID, number uint64, c Confirmation) *ServerChoice {
	return &ServerChoice{Number: number, Confirmation: c, Signed: sign(owner, bytesToSign("server", vault, number, c))}
}

// ID returns the id of the server.
func (s *ServerChoice) ID() ServerID { return KeyHash(s.Confirmation.PublicKeyInfo) }

// p256InfoSize is the size of the SubjectPublicKeyInfo of a P-256 key.
const p256InfoSize = 91

// Verify reports whether both the owner and the server have signed. The server's key must be on P-256, because other
// curves take much longer to verify.
func (s *ServerChoice) Verify(vault VaultID) bool {
	c := s.Confirmation

	// The parser ignores unknown fields, but [MaxItems] items must fit into a message.
	if len(c.PublicKeyInfo) != p256InfoSize {
		return false
	}

	// Check the owner's signature first, so that a stranger cannot make us use a key of their choice.
	if !s.Signed.covers(bytesToSign("server", vault, s.Number, c)) {
		return false
	}

	parsed, err := x509.ParsePKIXPublicKey(c.PublicKeyInfo)
	key, isECDSA := parsed.(*ecdsa.PublicKey)
	if err != nil || !isECDSA || key.Curve != elliptic.P256() {
		return false
	}
	return ecdsa.VerifyASN1(key, ConfirmationHash(vault, s.Signed.By), c.Sig)
}

// Invitation is a friend's signed statement that invites the named person or, if Key is zero, removes them. For each
// friend and name, the statement with the highest number wins.
type Invitation struct {
	_          struct{}   `cbor:",toarray"`
	Membership Membership // the inviter's current membership, which the invitee starts from
	Name       string
	Number     uint64    // see [NextNumber]
	Key        PublicKey // public half of [InvitationKeys.Key]; zero for a removal
	MAC        [32]byte  // keyed by the invitation, so that a fake server cannot substitute a fake vault
	Signed     Signed
}

// InvitationKeys holds the keys derived from an invitation code.
type InvitationKeys struct {
	Key    ed25519.PrivateKey // signs the [Admission] of the invited person
	macKey []byte             // for [Invitation.MAC]
}

// NewInvitationKeys derives the keys of an invitation. It is as slow as [CardKey].
func NewInvitationKeys(c Code) *InvitationKeys {
	stretched := stretchCode(c, "coffer vault invitation keys", 2*ed25519.SeedSize)
	return &InvitationKeys{
		Key:    ed25519.NewKeyFromSeed(stretched[:ed25519.SeedSize]),
		macKey: stretched[ed25519.SeedSize:],
	}
}

// mac computes the [Invitation.MAC] over the invitation's contents and the inviter's public key.
func (k *InvitationKeys) mac(i *Invitation, by PublicKey) [32]byte {
	h := hmac.New(sha256.New, k.macKey)
	h.Write(bytesToSign("invitation mac", i.Membership, i.Name, i.Number, by))
	return [32]byte(h.Sum(nil))
}

// Match reports whether the invitation is valid and belongs to these keys. Its MAC proves that the inviter knew the
// secret invitation code.
func (k *InvitationKeys) Match(i *Invitation) bool {
	want := k.mac(i, i.Signed.By)
	return i.Key == Public(k.Key) && hmac.Equal(want[:], i.MAC[:]) && i.Verify()
}

// NewInvitation returns a member's signed invitation to the named person. If keys is nil, the result is a request to
// remove that person instead.
func NewInvitation(
	friend ed25519.PrivateKey, membership *Membership, name string, number uint64, keys *InvitationKeys,
) *Invitation {
	i := &Invitation{Membership: *membership, Name: name, Number: number}
	if keys != nil {
		i.Key = Public(keys.Key)
		i.MAC = keys.mac(i, Public(friend))
	}
	i.Signed = sign(friend, i.signed())
	return i
}

// signed returns the bytes that the friend's signature covers.
func (i *Invitation) signed() []byte {
	return bytesToSign("invitation", i.Membership, i.Name, i.Number, i.Key, i.MAC)
}

// Verify reports whether the invitation is well-formed and signed.
func (i *Invitation) Verify() bool {
	return i.Membership.Valid() && CheckName(i.Name) == nil && i.Signed.covers(i.signed())
}

// IsRemoval reports whether i asks to remove the named person from the vault rather than inviting them.
func (i *Invitation) IsRemoval() bool { return i.Key == PublicKey{} }

// Expires returns the deadline for redeeming the invitation, 31 days after the creation time encoded in i.Number.
func (i *Invitation) Expires() time.Time { return NumberTime(i.Number).Add(31 * 24 * time.Hour) }

// Admission allows an owner key to have an account.
type Admission struct {
	_      struct{} `cbor:",toarray"`
	Owner  PublicKey
	Signed Signed // by the key of an invitation, or by an older owner key of the same person
}

// NewAdmission returns a statement, signed with the given private key, that allows owner to have an account in the
// vault.
func NewAdmission(by ed25519.PrivateKey, vault VaultID, owner PublicKey) *Admission {
	return &Admission{Owner: owner, Signed: sign(by, bytesToSign("admission", vault, owner))}
}

// Verify reports whether the admission has a valid signature for the given vault.
func (a *Admission) Verify(vault VaultID) bool {
	return a.Signed.covers(bytesToSign("admission", vault, a.Owner))
}

// Vote is a friend's approval for the person who redeemed their invitation to become a friend. The invitation alone
// does not count as a vote, because anyone who sees it can redeem it. A vote is valid as long as its invitation is
// the friend's latest [Invitation] for that name.
type Vote struct {
	_             struct{} `cbor:",toarray"`
	InvitationKey PublicKey
	Redeemer      PublicKey // owner key of the invitation's redeemer
	Signed        Signed    // by the friend who has made the invitation
}

// NewVote returns a member's signed vote to make an invited user a member too. Call it only after the member has
// checked the user's key fingerprint, the [FriendCode].
func NewVote(friend ed25519.PrivateKey, vault VaultID, invitationKey, redeemer PublicKey) *Vote {
	signed := sign(friend, bytesToSign("vote", vault, invitationKey, redeemer))
	return &Vote{InvitationKey: invitationKey, Redeemer: redeemer, Signed: signed}
}

// Verify reports whether the vote is signed.
func (v *Vote) Verify(vault VaultID) bool {
	return v.Signed.covers(bytesToSign("vote", vault, v.InvitationKey, v.Redeemer))
}

// FriendCode returns the public fingerprint of a person's key. The person reads it aloud so that the vault's members
// vote for the right key.
//
// The hash deliberately excludes the member list. An attacker who could influence that list would need only a
// collision, not a second preimage, to forge a match.
func FriendCode(vault VaultID, owner PublicKey) Code {
	hash := sha256.Sum256(bytesToSign("friend code", vault, owner))
	return newCode([15]byte(hash[:15]))
}

// NextNumber returns a new version number, given the highest one seen so far. It consists of a timestamp in
// milliseconds followed by 16 random bits. The timestamp always advances by at least a second, even if the clock has
// not.
func NextNumber(now time.Time, highest uint64) uint64 {
	const oneSecond = 1000 << 16
	fromClock := uint64(now.UnixMilli()) << 16
	return max(fromClock, highest+oneSecond) + rand.Uint64N(1<<16)
}

// RenewedNumber returns the version number for a record that is renewed with the same password. It is only slightly
// higher than the old one, so that a concurrent password change on another machine takes precedence.
func RenewedNumber(old uint64) uint64 { return old + 1 + rand.Uint64N(1<<20) }

// NumberTime returns the time that a number from [NextNumber] contains. It drops the 16 random bits.
func NumberTime(n uint64) time.Time { return time.UnixMilli(int64(n >> 16)) }
