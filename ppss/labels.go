package ppss

import (
	"crypto/hkdf"
	"crypto/sha256"
)

// Each derivation begins with its own label, so that no value can be used for another purpose. If the
// meaning of a label changes, it gets a new name.
const (
	// labelInput separates OPRF inputs from other uses of the same HSM keys.
	labelInput = "coffer ppss 1 input"

	// labelSalt binds the salt of Argon2id to vault and account. So a hostile server gains nothing if
	// it gives two accounts the same salt.
	labelSalt = "coffer ppss 1 salt"

	// labelMask derives the mask of a share. The mask depends on node and epoch. Otherwise, two
	// records with equal rho would reveal the difference of their shares.
	labelMask = "coffer ppss 1 mask"

	// labelEncrypt derives the AES-256-GCM key of the envelope.
	labelEncrypt = "coffer ppss 1 encrypt"

	// labelCommit derives the public commitment to the secret, the header and all shares. An AES-GCM ciphertext can be
	// valid under several keys. Without the commitment, a crafted envelope could test many guesses at once.
	labelCommit = "coffer ppss 2 commit"
)

// derive is HKDF-SHA-256. It needs no salt, because the input is uniformly random.
func derive(secret [32]byte, label string, fields ...[]byte) [32]byte {
	out, err := hkdf.Key(sha256.New, secret[:], nil, string(frame(label, fields...)), 32)

	// This fails only for more than 255 blocks, or for a short key in FIPS mode.
	if err != nil {
		panic("ppss: internal error: " + err.Error())
	}
	return [32]byte(out)
}

// Mask returns the mask for a node's share. XOR with the mask hides the share, and reveals it again. A masked share
// must not contain a checksum, because a single node could then test guesses.
func Mask(rho [32]byte, node, epoch []byte) [32]byte {
	return derive(rho, labelMask, node, epoch)
}

// XOR returns a xor b.
func XOR(a, b [32]byte) [32]byte {
	for i := range a {
		a[i] ^= b[i]
	}
	return a
}
