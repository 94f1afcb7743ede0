package testvector

import (
	"crypto/hkdf"
	"crypto/sha256"
	"testing"

	"golang.org/x/crypto/chacha20poly1305"

	"coffer/seal"
)

// MakeNewer gives a sealed object an authentic header of version 2, as in section 6 of seal/FORMAT.md. boundTo is the
// name that the object is bound to, or "".
func MakeNewer(tb testing.TB, key seal.Key, repository seal.ID, boundTo string, sealed []byte) {
	derive := func(secret, salt []byte, info string) []byte {
		derived, err := hkdf.Key(sha256.New, secret, salt, info, 32)
		if err != nil {
			tb.Fatal(err)
		}
		return derived
	}
	secret := key.Bytes()
	wrap := derive(secret[:], append([]byte("coffer store v1"), repository[:]...), "coffer seal wrap v1")

	sealed[8] = 2
	info := "coffer wrap v1" + string(sealed[:40])
	if hash := sha256.Sum256([]byte(boundTo)); boundTo != "" {
		info += string(hash[:])
	}
	aead, err := chacha20poly1305.New(derive(wrap, sealed[40:72], info))
	if err != nil {
		tb.Fatal(err)
	}
	copy(sealed[72:], aead.Seal(nil, make([]byte, 12), make([]byte, 32), sealed[:72]))
}
