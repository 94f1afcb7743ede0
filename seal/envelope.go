package seal

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
)

// MaxEnvelope is the maximum length of an envelope in characters. It has to fit within S3's limit of 2 KiB of
// metadata per object, which includes the field names.
const MaxEnvelope = 1920

// Envelope binds an object of the S3 gateway to its bucket and key. Because it is stored in the object's metadata,
// the gateway can copy or rename an object, or change its attributes, without re-encrypting the content.
type Envelope struct {
	Object     ObjectID // the object that the envelope belongs to
	Generation uint64   // grows with each write of this name; a lower number than before shows a rollback
	Deleted    bool     // the object was deleted
	Replaced   bool     // Headers and Meta replace those in the footer
	Headers    map[string]string
	Meta       map[string]string
}

// wireEnvelope is the encoding of Envelope in CBOR.
type wireEnvelope struct {
	Object     [16]byte          `cbor:"1,keyasint"`
	Generation uint64            `cbor:"2,keyasint"`
	Deleted    bool              `cbor:"3,keyasint,omitempty"`
	Replaced   bool              `cbor:"4,keyasint,omitempty"`
	Headers    map[string]string `cbor:"5,keyasint,omitempty"`
	Meta       map[string]string `cbor:"6,keyasint,omitempty"`
	LongKey    string            `cbor:"8,keyasint,omitempty"`  // only read; see [Keys.OpenFormat1Name]
	Bucket     []byte            `cbor:"9,keyasint,omitempty"`  // padded
	Key        []byte            `cbor:"10,keyasint,omitempty"` // likewise
}

// An envelope consists of version (1 byte), suite (1), key id (8), salt (24) and encrypted CBOR, in base64url.
const (
	envelopeVersion = 1
	envelopeSalt    = 24
	envelopeKeyIDAt = 2
	envelopeSaltAt  = envelopeKeyIDAt + 8
	envelopeHead    = envelopeSaltAt + envelopeSalt // bytes before the encrypted CBOR
)

var base64url = base64.RawURLEncoding.Strict()

// SealEnvelope encrypts the object metadata e as printable ASCII, valid only for the given bucket and key. It returns
// [ErrTooLarge] if the result would exceed [MaxEnvelope]. The caller should then rewrite the object with the metadata
// in its footer.
func (k *Keys) SealEnvelope(bucket, key string, e Envelope) (string, error) {
	return k.sealEnvelope(k.nameTag(bucket, key), e.wire(bucket, key), DefaultSuite(), freshRandom{})
}

// sealEnvelope encrypts the object metadata w and returns it in base64url. The tag, a MAC of the bucket and key, ties
// the result to one object. The cipher suite and random source are parameters for the sake of test vectors.
func (k *Keys) sealEnvelope(tag [32]byte, w wireEnvelope, suite Suite, random io.Reader) (string, error) {
	plain, err := encMode.Marshal(w)
	if err != nil {
		return "", fmt.Errorf("encoding envelope: %w", err)
	}

	keyID := k.KeyID()
	head := make([]byte, envelopeHead, envelopeHead+len(plain)+tagSize)
	head[0] = envelopeVersion
	head[1] = byte(suite)
	copy(head[envelopeKeyIDAt:], keyID[:])
	if _, err := io.ReadFull(random, head[envelopeSaltAt:]); err != nil {
		return "", fmt.Errorf("generating a salt: %w", err)
	}

	associated := k.envelopeData(head, tag)
	sealed := sealOnce(suite.aead(k.envelopeKey(head)), head, plain, associated)
	text := base64url.EncodeToString(sealed)
	if len(text) > MaxEnvelope {
		return "", fmt.Errorf("envelope of %d characters, at most %d: %w", len(text), MaxEnvelope, ErrTooLarge)
	}
	return text, nil
}

// envelopeKey derives the encryption key for one envelope from the random salt in head, the envelope's unencrypted
// header.
func (k *Keys) envelopeKey(head []byte) [32]byte {
	return derive(k.secrets().envelope[:], head[envelopeSaltAt:envelopeHead], "coffer envelope v1")
}

// envelopeData returns the AEAD associated data for an envelope: its unencrypted header, the repository ID, and the
// MAC of the object's name (see [Keys.nameTag]). The envelope therefore cannot be reused for another name or
// repository.
func (k *Keys) envelopeData(head []byte, tag [32]byte) []byte {
	repository := k.RepositoryID()
	return bytes.Join([][]byte{head, repository[:], tag[:]}, nil)
}

// OpenEnvelope decrypts object metadata produced by [Keys.SealEnvelope]. It returns [ErrCorrupt] if the metadata
// belongs to a different bucket or key.
func (k *Keys) OpenEnvelope(bucket, key, envelope string) (Envelope, error) {
	w, err := k.openEnvelope(k.nameTag(bucket, key), envelope)
	if err != nil {
		return Envelope{}, err
	}
	return w.envelope(), nil
}

// OpenHashedName recovers an object's bucket and key from its envelope (encrypted metadata), and verifies that
// [Keys.HashName] maps them to the given hashed name.
func (k *Keys) OpenHashedName(hashed, envelope string) (bucket, key string, err error) {
	w, err := k.openEnvelopeOf(hashed, envelope)
	if err != nil {
		return "", "", err
	}

	bucket, hasBucket := unpad(w.Bucket)
	key, hasKey := unpad(w.Key)
	if !hasBucket || !hasKey || k.HashName(bucket, key) != hashed {
		return "", "", fmt.Errorf("name in the envelope: %w", ErrCorrupt)
	}
	return bucket, key, nil
}

// openEnvelopeOf opens an envelope given only the object's hashed name, as returned by [Keys.HashName].
func (k *Keys) openEnvelopeOf(hashed, envelope string) (wireEnvelope, error) {
	tag, err := parseTag(hashed)
	if err != nil {
		return wireEnvelope{}, err
	}
	return k.openEnvelope(tag, envelope)
}

// openEnvelope verifies and decrypts an object's envelope. The tag must be the MAC of the object's bucket and key;
// see [Keys.nameTag].
func (k *Keys) openEnvelope(tag [32]byte, envelope string) (wireEnvelope, error) {
	var w wireEnvelope
	if len(envelope) > MaxEnvelope {
		return w, fmt.Errorf("envelope of %d characters: %w", len(envelope), ErrCorrupt)
	}

	// The decoder skips line breaks. Encoding the result again ensures that an envelope has only one valid text.
	b, err := base64url.DecodeString(envelope)
	if err != nil || len(b) < envelopeHead+tagSize || base64url.EncodeToString(b) != envelope {
		return w, fmt.Errorf("envelope is malformed: %w", ErrCorrupt)
	}

	suite := Suite(b[1])
	if b[0] != envelopeVersion || !suite.known() {
		return w, fmt.Errorf("envelope version %d, suite %d: %w", b[0], b[1], ErrCorrupt)
	}
	keyID := [8]byte(b[envelopeKeyIDAt:])
	if keyID != k.KeyID() {
		return w, fmt.Errorf("envelope under key id %x, not %x: %w", keyID, k.KeyID(), ErrKey)
	}

	head := b[:envelopeHead]
	plain, err := openOnce(suite.aead(k.envelopeKey(head)), nil, b[envelopeHead:], k.envelopeData(head, tag))
	if err != nil {
		return w, fmt.Errorf("envelope cannot be decrypted under this name: %w", ErrCorrupt)
	}
	return decodeEnvelope(plain)
}

// decodeEnvelope parses a decrypted envelope. It ignores unknown keys but rejects non-canonical encodings.
func decodeEnvelope(plain []byte) (wireEnvelope, error) {
	var w wireEnvelope

	// The numbers are the CBOR keys of wireEnvelope.
	known, rest, err := decodeKnown(plain, &w, 1, 2, 3, 4, 5, 6, 8, 9, 10)
	if err != nil {
		return w, fmt.Errorf("decoding envelope (%v): %w", err, ErrCorrupt)
	}

	again, err := encMode.Marshal(w)
	if err != nil || !bytes.Equal(again, known) || len(rest) > 0 {
		return w, fmt.Errorf("envelope is not canonical: %w", ErrCorrupt)
	}
	return w, nil
}

// wire converts e to its wire form, padding the names to hide their exact lengths.
func (e Envelope) wire(bucket, key string) wireEnvelope {
	return wireEnvelope{
		Object: e.Object, Generation: e.Generation, Deleted: e.Deleted, Replaced: e.Replaced,
		Headers: e.Headers, Meta: e.Meta, Bucket: pad(bucket), Key: pad(key),
	}
}

// envelope is the inverse of [Envelope.wire].
func (w wireEnvelope) envelope() Envelope {
	return Envelope{w.Object, w.Generation, w.Deleted, w.Replaced, w.Headers, w.Meta}
}
