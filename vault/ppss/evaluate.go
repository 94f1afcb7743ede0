package ppss

import (
	"crypto/rand"

	"filippo.io/nistec"
)

// CheckPoint returns [ErrPoint] unless p is a compressed point of P-256 (SEC 1) and not the identity.
func CheckPoint(p [33]byte) error {
	// A compressed point begins with 2 for an even y, or 3 for an odd y.
	if p[0] != 2 && p[0] != 3 {
		return ErrPoint
	}
	if _, err := nistec.NewP256Point().SetBytes(p[:]); err != nil {
		return ErrPoint
	}
	return nil
}

// GenerateKey makes an OPRF key in software. It is for tests, and for callers that need a random point. Servers make
// their keys in an HSM.
func GenerateKey() (key [32]byte, public [33]byte) {
	// The first byte is 0, so the key is below the order of P-256.
	rand.Read(key[1:])
	public, err := Evaluate(key, [33]byte(nistec.NewP256Point().SetGenerator().BytesCompressed()))
	if err != nil {
		panic("ppss: internal error: " + err.Error())
	}
	return key, public
}

// Evaluate returns key·blinded (RFC 9497's BlindEvaluate), for tests.
func Evaluate(key [32]byte, blinded [33]byte) (evaluated [33]byte, err error) {
	if err := CheckPoint(blinded); err != nil {
		return evaluated, err
	}

	point, err := nistec.NewP256Point().SetBytes(blinded[:])
	if err != nil {
		return evaluated, err
	}
	product, err := point.ScalarMult(point, key[:])
	if err != nil {
		return evaluated, err
	}
	return [33]byte(product.BytesCompressed()), nil
}
