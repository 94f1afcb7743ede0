package protocol

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"strings"

	"golang.org/x/crypto/argon2"

	"coffer/internal/secret"
)

// Code is a secret that people copy by hand: 15 characters with 5 random bits each, and a check character.
// The zero Code is not valid. It is a string, because crash reports show the content of arrays.
type Code string // 16 bytes from 0 to 31

// alphabet is Crockford's base32 alphabet.
const alphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"

// ErrCode means that a code contains a typo.
var ErrCode = errors.New("the code contains a typo")

// NewCode returns a random code.
func NewCode() Code {
	var b [15]byte
	rand.Read(b[:])
	return newCode(b)
}

// newCode makes a code from the lowest five bits of each byte, and appends the check character.
func newCode(random [15]byte) Code {
	for i := range random {
		random[i] &= 31
	}
	return Code(append(random[:], Code(random[:]).checkCharacter()))
}

// checkCharacter computes the code's check character, which detects any single wrong character and any transposition.
// It treats the first 15 characters as the coefficients of a polynomial over GF(32), and evaluates the polynomial at
// a generator of the field. The sum starts at 1 so that a code of 16 equal characters is invalid.
func (c Code) checkCharacter() byte {
	sum := byte(1)
	for i := range 15 {
		sum = double(sum) ^ c[i]
	}
	return double(sum)
}

// double multiplies by x in GF(2)[x]/(x^5+x^2+1).
func double(v byte) byte {
	// The shift turns x^4 into x^5, which equals x^2+1 in this field: the bits 101.
	overflow := v >> 4
	return (v << 1 & 31) ^ (overflow * 0b101)
}

// String returns the code in groups of four characters. It is a secret.
func (c Code) String() string {
	var b strings.Builder
	for i := range len(c) {
		if i > 0 && i%4 == 0 {
			b.WriteByte('-')
		}
		b.WriteByte(alphabet[c[i]])
	}
	return b.String()
}

// ParseCode reads a code as people type it: in any case, with or without separators, with O for 0, and I or L for 1.
func ParseCode(s string) (Code, error) {
	s = strings.NewReplacer("-", "", " ", "", "O", "0", "I", "1", "L", "1").Replace(strings.ToUpper(plainLine(s)))
	if len(s) != 16 {
		return "", ErrCode
	}

	c := []byte(s)
	for i := range c {
		v := strings.IndexByte(alphabet, s[i])
		if v < 0 {
			return "", ErrCode
		}
		c[i] = byte(v)
	}

	if Code(c).checkCharacter() != c[15] {
		return "", ErrCode
	}
	return Code(c), nil
}

// plainLine returns the words of a pasted text, separated by single spaces.
func plainLine(text string) string { return strings.Join(strings.Fields(secret.Plain(text)), " ") }

// Credential is what a person types to reach a vault: a server's address and a code. Cards, invitations and pairing codes
// all have this form.
type Credential struct {
	Address string // there can be several, separated by commas: each is enough
	Code    Code
}

// String returns the text that people copy. It is a secret.
func (c Credential) String() string { return c.Address + "   " + c.Code.String() }

// ParseCredential reads an address and a code, separated by spaces.
func ParseCredential(text string) (Credential, error) {
	address, code, found := strings.Cut(plainLine(text), " ")
	if !found {
		return Credential{}, errors.New("expected a server address, a space and a 16-character code")
	}

	for a := range strings.SplitSeq(address, ",") {
		if _, err := HostPort(a); err != nil {
			return Credential{}, err
		}
	}

	c, err := ParseCode(code)
	return Credential{Address: address, Code: c}, err
}

// OwnerKey returns the Ed25519 key that signs changes to the user's account in the given vault. The key is derived
// from the backup key.
func OwnerKey(backupKey [32]byte, vault VaultID) ed25519.PrivateKey {
	seed := derive(backupKey, "coffer vault owner\n", vault[:])
	return ed25519.NewKeyFromSeed(seed[:])
}

// CardCode derives the secret code of the recovery card with the given number from the backup key, so that any
// machine with that key can reprint the card.
func CardCode(backupKey [32]byte, vault VaultID, card uint64) Code {
	b := derive(backupKey, "coffer vault card code\n", binary.BigEndian.AppendUint64(vault[:], card))
	return newCode([15]byte(b[:15]))
}

// CardHalf derives the user's half of a recovery code. Apps split the code into two XOR shares, keeping one half in the
// user's storage and the other on the app's server. [Code.XOR] combines them. The user's half stays the same when the
// recovery card is replaced.
func CardHalf(backupKey [32]byte) Code {
	b := derive(backupKey, "coffer vault card half\n", nil)
	return newCode([15]byte(b[:15]))
}

// XOR returns the bitwise XOR of the 15 data characters of two valid codes, followed by a newly computed check
// character.
func (c Code) XOR(other Code) Code {
	var b [15]byte
	for i := range b {
		b[i] = c[i] ^ other[i]
	}
	return newCode(b)
}

// CardMemory is the memory that [CardKey] uses, in KiB. Tests lower it.
var CardMemory uint32 = 64 << 10

// CardKey derives a recovery card's signing key from its code. The derivation deliberately takes about a tenth of a
// second, which makes a brute-force search for valid codes too expensive.
func CardKey(c Code) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(stretchCode(c, "coffer vault card key", ed25519.SeedSize))
}

// stretchCode derives size bytes from a code with Argon2id: one pass over [CardMemory], in four lanes. The label is the
// salt.
func stretchCode(c Code, label string, size uint32) []byte {
	return argon2.IDKey([]byte(c), []byte(label), 1, CardMemory, 4, size)
}

// derive derives a subkey for label and context with HKDF-SHA-256.
func derive(key [32]byte, label string, context []byte) [32]byte {
	return [32]byte(must(hkdf.Key(sha256.New, key[:], nil, label+string(context), 32)))
}
