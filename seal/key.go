package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"time"
)

// KeySize is the size of a backup key in bytes.
const KeySize = 32

// Key is a backup key: 256 random bits from which all other keys are derived. It prints as "seal.Key(hidden)", even
// when it is a field of another struct.
type Key struct {
	// The secret is behind a function, because fmt prints only the address of a function.
	bytes func() [KeySize]byte
}

// NewKey returns a random key.
func NewKey() Key {
	var b [KeySize]byte
	rand.Read(b[:])
	return Key{func() [KeySize]byte { return b }}
}

// KeyFromBytes copies [KeySize] bytes into a key.
func KeyFromBytes(b []byte) (Key, error) {
	if len(b) != KeySize {
		return Key{}, fmt.Errorf("backup key of %d bytes, not %d", len(b), KeySize)
	}
	c := [KeySize]byte(b)
	return Key{func() [KeySize]byte { return c }}, nil
}

// Bytes returns the secret.
func (k Key) Bytes() [KeySize]byte {
	if k.bytes == nil {
		panic("seal: internal error: use of a zero Key")
	}
	return k.bytes()
}

// Equal reports whether two keys are equal, in constant time. The zero Key is not equal to any key.
func (k Key) Equal(other Key) bool {
	if k.bytes == nil || other.bytes == nil {
		return false
	}
	a, b := k.bytes(), other.bytes()
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// Format hides the secret in logs and errors.
func (Key) Format(f fmt.State, _ rune) { io.WriteString(f, "seal.Key(hidden)") }

// MarshalJSON hides the secret.
func (Key) MarshalJSON() ([]byte, error) { return []byte(`"seal.Key(hidden)"`), nil }

// ID is the public identifier of a target or a repository. Each repository has its own keys, derived from the backup
// key and its ID.
type ID [16]byte

// NewID returns a random id.
func NewID() ID {
	var s ID
	rand.Read(s[:])
	return s
}

// ParseID parses the 32 hex digits that [ID.String] prints.
func ParseID(s string) (ID, error) {
	b, err := hex.DecodeString(s)
	if err != nil || len(b) != len(ID{}) {
		return ID{}, fmt.Errorf("id %q is not 32 hex digits", s)
	}
	return ID(b), nil
}

// String returns 32 hex digits.
func (id ID) String() string { return hex.EncodeToString(id[:]) }

// MarshalText encodes the id as [ID.String] does.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText decodes the id as [ParseID] does.
func (id *ID) UnmarshalText(b []byte) (err error) {
	*id, err = ParseID(string(b))
	return err
}

// Keys are the keys that are derived from a backup key for one repository. They are safe for concurrent
// use, and print "seal.Keys(hidden)".
type Keys struct {
	secrets func() *secrets
}

type secrets struct {
	prk        []byte // the pseudorandom key of HKDF, from which the keys of this repository are expanded
	shared     []byte // like prk, but the same for all targets
	repository ID
	keyID      [8]byte
	wrap       [32]byte     // K_wrap in FORMAT.md
	envelope   [32]byte     // K_env
	nameMAC    [32]byte     // K_name_mac
	nameEnc    cipher.Block // K_name_enc
}

// Keys derives the keys of the repository with this id. See section 1 of FORMAT.md.
func (k Key) Keys(repository ID) *Keys {
	secret := k.Bytes()
	salt := append([]byte("coffer store v1"), repository[:]...)
	s := &secrets{
		prk:        must(hkdf.Extract(sha256.New, secret[:], salt)),
		shared:     must(hkdf.Extract(sha256.New, secret[:], []byte("coffer all stores v1"))),
		repository: repository,
	}

	s.wrap = s.expand("coffer seal wrap v1")
	s.envelope = s.expand("coffer seal envelope v1")
	s.nameMAC = s.expand("coffer seal name mac v1")

	nameKey := s.expand("coffer seal name enc v1")
	s.nameEnc = must(aes.NewCipher(nameKey[:]))

	keyID := s.expand("coffer seal key id v1")
	copy(s.keyID[:], keyID[:])

	return &Keys{func() *secrets { return s }}
}

// Repository derives the keys for k's repository on the given storage target.
//
// It computes the repository's ID by encrypting the target's ID. All machines that share k therefore agree on the ID
// without a request, and [Keys.Target] can reverse the computation.
func (k Key) Repository(target ID) *Keys {
	// The cipher is the same for all repositories, so any ID will do.
	block := k.Keys(ID{}).idCipher()

	var id ID
	block.Encrypt(id[:], target[:])
	return k.Keys(id)
}

// Target returns the id of the target that contains this repository. It is the inverse of [Key.Repository].
func (k *Keys) Target() ID {
	id := k.RepositoryID()
	k.idCipher().Decrypt(id[:], id[:])
	return id
}

// idCipher returns the block cipher that encrypts a target's ID into the ID of the repository on that target.
func (k *Keys) idCipher() cipher.Block {
	key := k.DeriveShared("repository v1")
	return must(aes.NewCipher(key[:]))
}

// expand derives a key for the HKDF label info. Each label must be used for only one purpose.
func (s *secrets) expand(info string) [32]byte { return expand(s.prk, info) }

func expand(prk []byte, info string) [32]byte {
	return [32]byte(must(hkdf.Expand(sha256.New, prk, info, 32)))
}

// derive uses HKDF-SHA-256 to derive a 32-byte key for the purpose given by info.
func derive(secret, salt []byte, info string) [32]byte {
	return [32]byte(must(hkdf.Key(sha256.New, secret, salt, info, 32)))
}

// freshRandom is the source of randomness for new objects. It mixes in the current time, because a virtual machine
// that is resumed twice from the same snapshot would otherwise produce the same bytes twice.
type freshRandom struct{}

// Read returns at most 32 bytes in each call: random bytes, hashed with the current time.
func (freshRandom) Read(b []byte) (int, error) {
	var random [32]byte
	rand.Read(random[:])
	now := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
	mixed := derive(random[:], now, "coffer random v1")
	return copy(b, mixed[:]), nil
}

// KeyID returns the public id of the backup key at this target. It reveals nothing about the key.
func (k *Keys) KeyID() [8]byte { return k.secrets().keyID }

// RepositoryID returns the id of the repository.
func (k *Keys) RepositoryID() ID { return k.secrets().repository }

// Derive returns a key for another package. Use each label for only one purpose, and add it to the list in FORMAT.md.
func (k *Keys) Derive(label string) [32]byte { return k.secrets().expand("coffer use " + label) }

// DeriveShared is like [Keys.Derive], but the key is the same for all targets of a backup key.
func (k *Keys) DeriveShared(label string) [32]byte {
	return expand(k.secrets().shared, "coffer use "+label)
}

// Format hides the secrets in logs and errors.
func (*Keys) Format(f fmt.State, _ rune) { io.WriteString(f, "seal.Keys(hidden)") }

// MarshalJSON hides the secrets.
func (*Keys) MarshalJSON() ([]byte, error) { return []byte(`"seal.Keys(hidden)"`), nil }
