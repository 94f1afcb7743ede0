package ppss

import (
	"crypto/rand"
	"fmt"
	"slices"
)

// Share is a share of a secret. X is the index of the node plus 1, because the secret is at 0.
type Share struct {
	X byte
	Y [32]byte
}

// Split splits a secret into n shares, any t of which determine it while fewer reveal nothing. It applies Shamir's
// scheme bytewise over GF(2^8) with the AES polynomial, and requires 1 <= t <= n <= [MaxNodes].
func Split(secret [32]byte, n, t int) ([]Share, error) {
	if t < 1 || t > n || n > MaxNodes {
		return nil, fmt.Errorf("ppss: splitting: %d of %d nodes is not a valid threshold, at most %d nodes",
			t, n, MaxNodes)
	}

	// The polynomial has the degree t-1. Its value at 0 is the secret, and its other coefficients are random.
	coeffs := make([][32]byte, t)
	coeffs[0] = secret
	for i := 1; i < t; i++ {
		rand.Read(coeffs[i][:])
	}

	shares := make([]Share, n)
	for i := range shares {
		shares[i] = evalPoly(coeffs, byte(i+1))
	}
	return shares, nil
}

// evalPoly returns the share at x. Each of its 32 bytes is the value of one polynomial, computed with Horner's rule.
// coeffs[i] contains the coefficients of x^i.
func evalPoly(coeffs [][32]byte, x byte) Share {
	s := Share{X: x}
	for _, coeff := range slices.Backward(coeffs) {
		for j := range s.Y {
			s.Y[j] = gfMul(s.Y[j], x) ^ coeff[j]
		}
	}
	return s
}

// interpolate evaluates at x the polynomials, one per byte, that pass through the shares. The shares must have
// distinct X coordinates. Evaluating at 0 yields the secret. A wrong share silently gives a wrong result, which is
// detected only when the envelope fails to open.
func interpolate(shares []Share, x byte) (y [32]byte) {
	for i, share := range shares {
		// This is Lagrange's formula. In GF(2^8), subtraction is XOR.
		numerator := byte(1)
		denominator := byte(1)
		for j, other := range shares {
			if i != j {
				numerator = gfMul(numerator, other.X^x)
				denominator = gfMul(denominator, other.X^share.X)
			}
		}

		weight := gfMul(numerator, gfInv(denominator))
		for k := range y {
			y[k] ^= gfMul(weight, share.Y[k])
		}
	}
	return y
}

// gfMul multiplies in GF(2^8) modulo x^8+x^4+x^3+x+1. It avoids tables and branches, whose timing could leak the
// secret.
func gfMul(a, b byte) byte {
	var product byte
	for range 8 {
		// Negation turns a bit into a mask: 0 stays 0, and 1 becomes 0xff.
		product ^= a & -(b & 1)
		a = (a << 1) ^ (0x1b & -(a >> 7))
		b >>= 1
	}
	return product
}

// gfInv returns a^254, the inverse of a, and 0 for 0.
func gfInv(a byte) byte {
	r := byte(1)

	// The exponent 254 is 2+4+8+16+32+64+128.
	for range 7 {
		a = gfMul(a, a)
		r = gfMul(r, a)
	}
	return r
}
