package seal

import (
	"crypto/cipher"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"io"
)

// Options describes a new object. The zero value is an object of one part without a footer, and not
// bound to a name.
type Options struct {
	// Name binds the object to a name. Objects of the S3 endpoint are bound by an [Envelope] instead,
	// because they are copied and renamed without a change of their bytes.
	Name string
	// Footer adds a [Record] after the last chunk.
	Footer bool
	// Multipart is for an object of numbered parts. It implies Footer.
	Multipart bool
	// Suite is the cipher. Zero means [DefaultSuite].
	Suite Suite
}

// ObjectKey is the data key of one object, together with the object header. The header contains the data key, sealed
// under the backup key. An ObjectKey is safe for concurrent use and prints "seal.ObjectKey(hidden)".
type ObjectKey struct {
	h   header
	dek func() *[32]byte
	rnd io.Reader // fresh, except for test vectors
}

func NewObjectKey(k *Keys, o Options) (*ObjectKey, error) { return newObjectKey(k, o, fresh{}) }

func newObjectKey(k *Keys, o Options, rnd io.Reader) (*ObjectKey, error) {
	h := header{suite: o.Suite}
	if h.suite == 0 {
		h.suite = DefaultSuite()
	}
	if !h.suite.known() {
		return nil, fmt.Errorf("suite %d: %w", o.Suite, ErrVersion)
	}
	if o.Name != "" {
		h.flags |= flagBound
	}
	if o.Footer || o.Multipart {
		h.flags |= flagFooter
	}
	if o.Multipart {
		h.flags |= flagMultipart
	}
	var dek [32]byte
	for _, b := range [][]byte{dek[:], h.id[:]} {
		if _, err := io.ReadFull(rnd, b); err != nil {
			return nil, fmt.Errorf("drawing an object key: %w", err)
		}
	}
	if o.Name != "" {
		// The random bytes may repeat: a virtual machine that is resumed twice from one snapshot draws the same bytes twice.
		// With the name, two objects still have different keys.
		sum := sha256.Sum256([]byte(o.Name))
		dek = derive(dek[:], nil, "coffer data key v1"+string(sum[:]))
	}
	if _, err := io.ReadFull(rnd, h.salt[:]); err != nil {
		return nil, fmt.Errorf("drawing a salt: %w", err)
	}
	h.keyID = k.KeyID()
	raw := h.appendObject(nil)
	sealOnce(h.suite.aead(wrapKey(k, &h, raw, o.Name)), h.wrapped[:0], dek[:], raw[:72])
	h.commit = commitment(&h, dek)
	return &ObjectKey{h: h, dek: func() *[32]byte { return &dek }, rnd: rnd}, nil
}

// wrapKey returns the key that seals the data key. The random salt makes it unique.
func wrapKey(k *Keys, h *header, raw []byte, name string) [32]byte {
	info := "coffer wrap v1" + string(raw[:40])
	if h.flags&flagBound != 0 {
		sum := sha256.Sum256([]byte(name))
		info += string(sum[:])
	}
	s := k.secrets()
	return derive(s.wrap[:], h.salt[:], info)
}

// commitment depends on the data key. Without it, an attacker could make a ciphertext that opens under
// two keys.
func commitment(h *header, dek [32]byte) [32]byte {
	raw := h.appendObject(nil)
	return derive(dek[:], h.salt[:], "coffer commit v1"+string(raw[:120]))
}

// OpenObjectKey returns the key of an object. objectHeader is the first [ObjectHeaderSize] bytes of
// any part, or [ObjectKey.Header]. name is the name that the object is bound to, or "".
func OpenObjectKey(k *Keys, objectHeader []byte, name string) (*ObjectKey, error) {
	h, err := parseObjectHeader(objectHeader)
	if err != nil {
		return nil, err
	}
	return openObjectKey(k, h, name)
}

func openObjectKey(k *Keys, h header, name string) (*ObjectKey, error) {
	if id := k.KeyID(); h.keyID != id {
		return nil, fmt.Errorf("key id %x, not %x: %w", h.keyID, id, ErrKey)
	}
	if bound := h.flags&flagBound != 0; bound != (name != "") {
		return nil, fmt.Errorf("object is bound to a name: %t: %w", bound, ErrCorrupt)
	}
	raw := h.appendObject(nil)
	plain, err := openOnce(h.suite.aead(wrapKey(k, &h, raw, name)), nil, h.wrapped[:], raw[:72])
	if err != nil {
		return nil, fmt.Errorf("data key does not open: %w", ErrCorrupt)
	}
	dek := [32]byte(plain)
	if c := commitment(&h, dek); subtle.ConstantTimeCompare(c[:], h.commit[:]) != 1 {
		return nil, fmt.Errorf("key commitment differs: %w", ErrCorrupt)
	}
	return &ObjectKey{h: h, dek: func() *[32]byte { return &dek }, rnd: fresh{}}, nil
}

// ID returns the public id of the object.
func (o *ObjectKey) ID() ObjectID { return o.h.id }

// Header returns the object header, which is public. See [OpenObjectKey].
func (o *ObjectKey) Header() []byte { return o.h.appendObject(nil) }

// holds reports whether h is the header of a part of this object. It ignores salt and number of the part.
func (o *ObjectKey) holds(h header) bool {
	h.partSalt, h.number = o.h.partSalt, o.h.number
	return h == o.h
}

func (o *ObjectKey) partCipher(salt [32]byte, number uint16) cipher.AEAD {
	info := append([]byte("coffer part v1"), o.h.id[:]...)
	info = binary.BigEndian.AppendUint16(info, number)
	return o.h.suite.aead(derive(o.dek()[:], salt[:], string(info)))
}

// footerCipher returns the cipher of one attempt to write the footer.
func (o *ObjectKey) footerCipher(salt [32]byte) cipher.AEAD {
	return o.h.suite.aead(derive(o.dek()[:], salt[:], "coffer footer v1"+string(o.h.id[:])))
}

// Format hides the data key in logs and errors.
func (*ObjectKey) Format(f fmt.State, _ rune) { io.WriteString(f, "seal.ObjectKey(hidden)") }

// MarshalJSON hides the data key.
func (*ObjectKey) MarshalJSON() ([]byte, error) { return []byte(`"seal.ObjectKey(hidden)"`), nil }
