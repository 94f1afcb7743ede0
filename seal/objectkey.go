package seal

import (
	"crypto/cipher"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

// Options describes a new object. The zero value is a single-part object that has no footer and is not bound to a
// name.
type Options struct {
	// Name binds the object to a name. The S3 gateway uses an [Envelope] instead, so that it can copy and rename
	// objects without changing their bytes.
	Name string
	// Footer adds a [Record] after the last chunk.
	Footer bool
	// Multipart is for an object of numbered parts. It implies Footer.
	Multipart bool
	// Fence makes the releases that cannot read format 4 of the S3 gateway refuse the object with [ErrVersion].
	Fence bool
	// Suite is the cipher. Zero means [DefaultSuite].
	Suite Suite
}

// flags returns the header flags that correspond to o.
func (o Options) flags() byte {
	var flags byte
	if o.Name != "" {
		flags |= flagBound
	}
	if o.Footer || o.Multipart {
		flags |= flagFooter
	}
	if o.Multipart {
		flags |= flagMultipart
	}
	if o.Fence {
		flags |= flagFence4
	}
	return flags
}

// ObjectKey is the data key of one object, together with the object header. The header contains the data key, sealed
// under the backup key. An ObjectKey is safe for concurrent use and prints "seal.ObjectKey(hidden)".
type ObjectKey struct {
	header  header
	dataKey func() *[32]byte
	random  io.Reader // freshRandom, except for test vectors
}

// NewObjectKey returns the key of a new object. The error is [ErrVersion] if the suite is unknown.
func NewObjectKey(k *Keys, o Options) (*ObjectKey, error) { return newObjectKey(k, o, freshRandom{}) }

// newObjectKey generates the data key, ID and salt of a new object and builds its header.
func newObjectKey(k *Keys, o Options, random io.Reader) (*ObjectKey, error) {
	h := header{suite: o.Suite, flags: o.flags(), keyID: k.KeyID()}
	if h.suite == 0 {
		h.suite = DefaultSuite()
	}
	if !h.suite.known() {
		return nil, fmt.Errorf("suite %d: %w", o.Suite, ErrVersion)
	}

	var dataKey [32]byte
	for _, field := range [][]byte{dataKey[:], h.id[:]} {
		if _, err := io.ReadFull(random, field); err != nil {
			return nil, fmt.Errorf("generating an object key: %w", err)
		}
	}
	if _, err := io.ReadFull(random, h.salt[:]); err != nil {
		return nil, fmt.Errorf("generating a salt: %w", err)
	}

	// A virtual machine that is resumed twice from the same snapshot may repeat random bytes. Mixing in the name
	// gives different objects different keys even then.
	if h.isBound() {
		nameHash := sha256.Sum256([]byte(o.Name))
		dataKey = derive(dataKey[:], nil, "coffer data key v1"+string(nameHash[:]))
	}

	raw := h.appendObject(nil)
	wrapper := h.suite.aead(wrapKey(k, raw, o.Name))

	// This seals the data key into h.wrapped, and authenticates the fields of the header before it.
	sealOnce(wrapper, h.wrapped[:0], dataKey[:], raw[:offsetWrapped])
	h.commit = commitment(&h, dataKey)

	return &ObjectKey{header: h, dataKey: func() *[32]byte { return &dataKey }, random: random}, nil
}

// wrapKey derives the key that encrypts an object's data key. The result depends on the object's encoded header and,
// if the object is bound to a name, on that name. The header's random salt makes the key unique.
func wrapKey(k *Keys, raw []byte, name string) [32]byte {
	info := "coffer wrap v1" + string(raw[:offsetSalt])
	if name != "" {
		nameHash := sha256.Sum256([]byte(name))
		info += string(nameHash[:])
	}
	return derive(k.secrets().wrap[:], raw[offsetSalt:offsetWrapped], info)
}

// isAuthentic reports whether the encoded header raw was written by someone who holds k, by trying to decrypt the
// data key in it. This check works for all future format versions, so it distinguishes a newer header from a damaged
// one.
func isAuthentic(k *Keys, raw []byte, name string) bool {
	if len(raw) < ObjectHeaderSize {
		return false
	}

	key := wrapKey(k, raw, name)
	return slices.ContainsFunc([]Suite{SuiteAES, SuiteChaCha}, func(suite Suite) bool {
		_, err := openOnce(suite.aead(key), nil, raw[offsetWrapped:offsetCommitment], raw[:offsetWrapped])
		return err == nil
	})
}

// commitment returns the key commitment stored in the header: a hash of the data key and the preceding header fields.
// It prevents an attacker from crafting a ciphertext that decrypts under two different keys.
func commitment(h *header, dataKey [32]byte) [32]byte {
	raw := h.appendObject(nil)
	return derive(dataKey[:], h.salt[:], "coffer commit v1"+string(raw[:offsetCommitment]))
}

// OpenObjectKey decrypts the key stored in an object's header. The header can come from [ObjectKey.Header], or be the
// first [ObjectHeaderSize] bytes of any part. Pass the same name as when the object was encrypted, or "" if it had
// none.
func OpenObjectKey(k *Keys, objectHeader []byte, name string) (*ObjectKey, error) {
	h, err := parseObjectHeader(objectHeader)
	if err != nil && isAuthentic(k, objectHeader, name) {
		return nil, fmt.Errorf("header with the parameters %x: %w", objectHeader[len(magic):offsetID], ErrVersion)
	}
	if err != nil {
		return nil, err
	}
	return openObjectKey(k, h, name)
}

// openObjectKey unwraps the data key in h, which also authenticates the object header.
func openObjectKey(k *Keys, h header, name string) (*ObjectKey, error) {
	if h.keyID != k.KeyID() {
		return nil, fmt.Errorf("key id %x, not %x: %w", h.keyID, k.KeyID(), ErrKey)
	}
	wantBound := name != ""
	if h.isBound() != wantBound {
		return nil, fmt.Errorf("object is bound to a name: %t: %w", h.isBound(), ErrCorrupt)
	}

	raw := h.appendObject(nil)
	wrapper := h.suite.aead(wrapKey(k, raw, name))
	plain, err := openOnce(wrapper, nil, h.wrapped[:], raw[:offsetWrapped])
	if err != nil {
		return nil, fmt.Errorf("data key cannot be decrypted: %w", ErrCorrupt)
	}

	dataKey := [32]byte(plain)
	want := commitment(&h, dataKey)
	if subtle.ConstantTimeCompare(want[:], h.commit[:]) != 1 {
		return nil, fmt.Errorf("key commitment mismatch: %w", ErrCorrupt)
	}

	return &ObjectKey{header: h, dataKey: func() *[32]byte { return &dataKey }, random: freshRandom{}}, nil
}

// ID returns the public id of the object.
func (o *ObjectKey) ID() ObjectID { return o.header.id }

// Header returns the object header, which is public. See [OpenObjectKey].
func (o *ObjectKey) Header() []byte { return o.header.appendObject(nil) }

// ownsPart reports whether h is the header of a part of this object. It compares all fields except the salt and the
// number of the part, which differ between parts.
func (o *ObjectKey) ownsPart(h header) bool {
	h.partSalt = o.header.partSalt
	h.number = o.header.number
	return h == o.header
}

// partCipher returns the cipher for a part. Each write attempt has its own salt and therefore its own key.
func (o *ObjectKey) partCipher(salt [32]byte, number uint16) cipher.AEAD {
	info := append([]byte("coffer part v1"), o.header.id[:]...)
	info = binary.BigEndian.AppendUint16(info, number)
	return o.header.suite.aead(derive(o.dataKey()[:], salt[:], string(info)))
}

// footerCipher returns the cipher for the footer. Each write attempt has its own salt and therefore its own key.
func (o *ObjectKey) footerCipher(salt [32]byte) cipher.AEAD {
	return o.header.suite.aead(derive(o.dataKey()[:], salt[:], "coffer footer v1"+string(o.header.id[:])))
}

// Format hides the data key in logs and errors.
func (*ObjectKey) Format(f fmt.State, _ rune) { io.WriteString(f, "seal.ObjectKey(hidden)") }

// MarshalJSON hides the data key.
func (*ObjectKey) MarshalJSON() ([]byte, error) { return []byte(`"seal.ObjectKey(hidden)"`), nil }
