package ppss

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/subtle"
	"fmt"
)

// The envelope of the backup key:
//
//	offset  size  field
//	0       1     version, 1
//	1       32    commitment: HKDF(secret, "coffer ppss 2 commit", header, s_1 ... s_n)
//	33      12    nonce, random
//	45      48    AES-256-GCM of the backup key under HKDF(secret,
//	              "coffer ppss 1 encrypt", header); additional data: bytes 0 to 32, header
const (
	envelopeVersion = 1
	nonceAt         = 1 + 32
	sealedAt        = nonceAt + 12

	// EnvelopeSize is the size of an envelope in bytes.
	EnvelopeSize = sealedAt + 32 + 16
)

// sealEnvelope encrypts the backup key under a secret. Decrypting the result requires the same secret, header and
// shares.
func sealEnvelope(secret, key [32]byte, header []byte, shares []Share, nonce [12]byte) []byte {
	commit := commitment(secret, header, shares)
	envelope := append(make([]byte, 0, EnvelopeSize), envelopeVersion)
	envelope = append(envelope, commit[:]...)
	envelope = append(envelope, nonce[:]...)

	// The limited capacity makes append copy the bytes, instead of overwriting the nonce.
	additional := append(envelope[:nonceAt:nonceAt], header...)
	return newGCM(secret, header).Seal(envelope, nonce[:], key[:], additional)
}

// openEnvelope decrypts the backup key that [sealEnvelope] encrypted. It returns [ErrSecret] if the secret, header and
// shares do not match the hash in the envelope. Any other corruption gives [ErrEnvelope].
func openEnvelope(secret [32]byte, header []byte, shares []Share, envelope []byte) (key [32]byte, err error) {
	if len(envelope) != EnvelopeSize || envelope[0] != envelopeVersion {
		return key, ErrEnvelope
	}

	commit := commitment(secret, header, shares)
	if subtle.ConstantTimeCompare(commit[:], envelope[1:nonceAt]) != 1 {
		return key, ErrSecret
	}

	additional := append(envelope[:nonceAt:nonceAt], header...)
	plain, err := newGCM(secret, header).Open(nil, envelope[nonceAt:sealedAt], envelope[sealedAt:], additional)
	if err != nil {
		return key, fmt.Errorf("%w: %w", ErrEnvelope, err)
	}
	return [32]byte(plain), nil
}

// commitment hashes a secret together with the header and all of the secret's shares. The hash is stored with the
// encrypted backup key.
//
// Including the shares ensures that only one password can decrypt the key. Otherwise, hostile servers could make each
// subset of the shares accept a different password. See PPSS.md.
func commitment(secret [32]byte, header []byte, shares []Share) [32]byte {
	fields := [][]byte{header}
	for i := range shares {
		fields = append(fields, shares[i].Y[:])
	}
	return derive(secret, labelCommit, fields...)
}

// newGCM returns the envelope's AES-256-GCM cipher, with a key derived from the secret and header. The panics are
// unreachable because the derived key always has a valid size.
func newGCM(secret [32]byte, header []byte) cipher.AEAD {
	key := derive(secret, labelEncrypt, header)
	block, err := aes.NewCipher(key[:])
	if err != nil {
		panic("ppss: internal error: " + err.Error())
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic("ppss: internal error: " + err.Error())
	}
	return aead
}
