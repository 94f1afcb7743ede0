package ppss

import (
	"crypto/hkdf"
	"crypto/sha256"
)

// Domain separation labels, one per derivation. If the meaning of a label changes, it must get a new name.
const (
	// labelInput separates OPRF inputs from other uses of the same HSM keys.
	labelInput = "coffer ppss 1 input"

	// labelSalt binds the Argon2id salt to the vault and account, so that a hostile server gains nothing by giving
	// two accounts the same salt.
	labelSalt = "coffer ppss 1 salt"

	// labelMask derives a share's mask, which depends on the node and epoch because two records with the same rho
	// would otherwise reveal the difference of their shares.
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

// Mask derives the XOR pad that hides one server's secret share. rho is that server's OPRF output for the password. The
// share must not contain a checksum, or a single server could use it to test password guesses.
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
