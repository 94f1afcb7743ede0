package keyring

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"coffer/seal"
)

const (
	maxPasskey     = 8 << 10 // size of an encoded passkey, in bytes
	maxCredential  = 1023    // bytes, WebAuthn's own limit
	maxPasskeyName = 100     // bytes
	passkeySalt    = 32
)

var passkeyHeader = header{"coffer passkey", 1}

// passkeyPrefix begins the names of passkeys at a target.
const passkeyPrefix = "passkey-"

// ErrPasskey means that the passkey is malformed or was changed, or that the authenticator returned another secret.
var ErrPasskey = errors.New("the passkey does not open the backup key")

// Passkey is the backup key, encrypted with a secret that only a WebAuthn authenticator can compute
// from PRFSalt. It is public. FORMAT.md describes it.
type Passkey struct {
	header
	Store      seal.StoreID `json:"store"`
	KeyID      string       `json:"key_id"`     // id of the backup key, as in the [Profile]
	Credential []byte       `json:"credential"` // id of the credential, 1 to 1023 bytes
	Name       string       `json:"name"`       // chosen by the owner
	Created    time.Time    `json:"created"`
	PRFSalt    []byte       `json:"prf_salt"`  // 32 bytes; the authenticator computes the secret from them
	WrapSalt   []byte       `json:"wrap_salt"` // 32 bytes, random
	Wrapped    []byte       `json:"wrapped"`   // 48 bytes
}

// WrapPasskey encrypts the backup key of a target with prf, the answer of the authenticator to
// prfSalt.
func WrapPasskey(key seal.Key, store seal.StoreID, credential []byte, name string, prfSalt, prf [32]byte, now time.Time) (Passkey, error) {
	id := key.Keys(store).ID()
	p := Passkey{
		header: passkeyHeader, Store: store, KeyID: hex.EncodeToString(id[:]),
		Credential: credential, Name: strings.TrimSpace(strings.ToValidUTF8(name, "?")), Created: now.UTC().Truncate(time.Second),
		PRFSalt: prfSalt[:], WrapSalt: make([]byte, passkeySalt),
	}
	rand.Read(p.WrapSalt)
	raw := key.Bytes()
	defer clear(raw[:])
	p.Wrapped = p.aead(prf).Seal(nil, make([]byte, 12), raw[:], p.public())
	return p, p.check()
}

// Open returns the backup key, or [ErrPasskey] if prf is not the secret that encrypted it.
func (p Passkey) Open(prf [32]byte) (seal.Key, error) {
	raw, err := p.aead(prf).Open(nil, make([]byte, 12), p.Wrapped, p.public())
	if err != nil {
		return seal.Key{}, ErrPasskey
	}
	defer clear(raw)
	return seal.KeyFromBytes(raw)
}

// aead returns a cipher for one message. Its key is unique because of the salt, so nonce 0 is safe.
func (p Passkey) aead(prf [32]byte) cipher.AEAD {
	id := sha256.Sum256(p.Credential)
	info := "coffer passkey wrap v1" + string(p.Store[:]) + string(id[:])
	key, err := hkdf.Key(sha256.New, prf[:], p.WrapSalt, info, 32)
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	return gcm(key)
}

// gcm returns AES-256-GCM with a key of 32 bytes.
func gcm(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	c, err := cipher.NewGCM(block)
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	return c
}

// public returns the JSON of all fields except the encrypted key.
func (p Passkey) public() []byte {
	p.Wrapped = nil
	b, err := json.Marshal(p)
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	return b
}

// ID returns the part of the file name that identifies the passkey, 32 hex digits.
func (p Passkey) ID() string {
	sum := sha256.Sum256(p.Credential)
	return hex.EncodeToString(sum[:16])
}

// ObjectName returns the name of the passkey's object and file.
func (p Passkey) ObjectName() string { return passkeyPrefix + p.ID() + ".json" }

// Encode returns the content of the passkey's object.
func (p Passkey) Encode() []byte { return encode(p) }

// parsePasskey reads the result of Encode. For anything else, it returns [ErrPasskey] or [ErrVersion].
// It cannot verify who wrote the passkey.
func parsePasskey(b []byte) (p Passkey, err error) {
	if len(b) > maxPasskey {
		return p, ErrPasskey
	}
	if err := decode(b, passkeyHeader, &p, ErrPasskey); err != nil {
		return p, err
	}
	return p, p.check()
}

func (p Passkey) check() error {
	switch {
	case len(p.Credential) < 1 || len(p.Credential) > maxCredential:
		return fmt.Errorf("credential of %d bytes: %w", len(p.Credential), ErrPasskey)
	case p.Name == "" || len(p.Name) > maxPasskeyName:
		return fmt.Errorf("name of %d bytes, want 1 to %d: %w", len(p.Name), maxPasskeyName, ErrPasskey)
	case len(p.PRFSalt) != passkeySalt || len(p.WrapSalt) != passkeySalt || len(p.Wrapped) != seal.KeySize+16:
		return fmt.Errorf("a salt or the encrypted key has the wrong length: %w", ErrPasskey)
	}
	return nil
}
