//go:build linux

package hsm

import (
	"bytes"
	"encoding/asn1"
	"fmt"

	"filippo.io/nistec"
)

// generator is G, uncompressed.
var generator = nistec.NewP256Point().SetGenerator().Bytes()

// parsePoint decodes a compressed point and rejects points that are not on the curve. Those must not reach the token,
// because they have triggered firmware bugs and SoftHSM logs each one to syslog.
func parsePoint(b [33]byte) (*nistec.P256Point, error) {
	p, err := nistec.NewP256Point().SetBytes(b[:])
	if err != nil {
		return nil, ErrPoint
	}
	return p, nil
}

// parseECPoint decodes CKA_EC_POINT. This is an uncompressed point in a DER OCTET STRING, but some tokens omit the DER.
func parseECPoint(b []byte) (*nistec.P256Point, error) {
	var raw []byte
	if rest, err := asn1.Unmarshal(b, &raw); err != nil || len(rest) != 0 {
		raw = b
	}
	if len(raw) != 65 {
		return nil, fmt.Errorf("hsm: public key of %d bytes, want 65", len(raw))
	}

	p, err := nistec.NewP256Point().SetBytes(raw)
	if err != nil {
		return nil, fmt.Errorf("hsm: public key: %w", err)
	}
	return p, nil
}

func compress(p *nistec.P256Point) [33]byte { return [33]byte(p.BytesCompressed()) }

// multiplier returns x(k·P) for a key k in the token.
type multiplier func(p *nistec.P256Point) ([]byte, error)

// multiply multiplies the point b by a private key k held in the token.
//
// The token offers only ECDH, so xOfProduct returns just the x coordinate, which fits two points. A second ECDH call,
// on b plus the generator G, tells them apart: adding the public key to the correct point must give k·(b+G). If neither
// point passes, the error is errWrongResult.
func multiply(xOfProduct multiplier, public, b *nistec.P256Point) (*nistec.P256Point, error) {
	// If b is G or -G, b+G may be the point at infinity, which tokens refuse. But then the result is known.
	raw := b.Bytes()
	if bytes.Equal(raw, generator) {
		return public, nil
	}
	if bytes.Equal(raw[1:33], generator[1:33]) {
		return negate(public)
	}

	productX, err := xOfProduct(b)
	if err != nil {
		return nil, err
	}
	g := nistec.NewP256Point().SetGenerator()
	wantSumX, err := xOfProduct(nistec.NewP256Point().Add(b, g))
	if err != nil {
		return nil, err
	}

	// The first byte of a compressed point chooses between the two points with this x coordinate.
	for _, sign := range []byte{2, 3} {
		candidate, err := nistec.NewP256Point().SetBytes(append([]byte{sign}, productX...))
		if err != nil {
			return nil, errWrongResult
		}
		sumX, err := nistec.NewP256Point().Add(candidate, public).BytesX()
		if err == nil && bytes.Equal(sumX, wantSumX) {
			return candidate, nil
		}
	}
	return nil, errWrongResult
}

// negate returns -p. It has the same x and the other y, so only the lowest bit of the first compressed byte differs.
func negate(p *nistec.P256Point) (*nistec.P256Point, error) {
	b := p.BytesCompressed()
	b[0] ^= 1
	return nistec.NewP256Point().SetBytes(b)
}
