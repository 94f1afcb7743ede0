// Package ppss implements the vault's cryptography: password-protected secret sharing with an independent oblivious
// pseudorandom function (OPRF) key on each server, or node. It is stateless and performs no I/O.
//
// Registration with n nodes and threshold t works as follows, where the epoch identifies the record:
//
//	pwh    = Argon2id(PRECIS(NFKC(password)), salt bound to vault and account)   Stretch
//	x      = label, vault, account, epoch, pwh                                   Input
//	B      = r·HashToGroup(x), one B for all nodes                               Blind
//	P_i    = k_i·B, by the HSM of node i                                         Evaluate, in software
//	rho_i  = RFC 9497 Finalize(x, r^-1·P_i)                                      Blinded.Finalize
//	s      = 32 random bytes; s_1..s_n its shares, any t of which give it        Split
//	e_i    = s_i xor HKDF(rho_i, node, epoch)                                    Mask
//	env    = the backup key under a key from s, with a commitment to s_1..s_n    Deal
//
// [Deal] performs the last three steps. Without rho_i, the e_i are random and contain no redundancy, so fewer than t
// servers learn nothing from the record and testing a password takes t evaluations. [Recover] searches for t answers
// that open the envelope env, tolerating any number of wrong ones.
//
// The OPRF is RFC 9497, P256-SHA256, mode 0x00. See PPSS.md for the encodings, rationale and limits.
package ppss

import "errors"

// MaxNodes is the maximum number of servers per account, which limits [Recover] to 35 subsets.
const MaxNodes = 7

var (
	// ErrPoint means that the bytes are not a compressed point of P-256, or that it is the identity. A
	// server that sends such a point is hostile or broken.
	ErrPoint = errors.New("ppss: not a P-256 point")

	// ErrSecret means that the envelope does not belong to this secret and header. Either the password
	// is wrong, or too many servers lie. The client cannot tell which.
	ErrSecret = errors.New("ppss: secret does not open the envelope")

	// ErrEnvelope means that the envelope has an unknown version or was changed.
	ErrEnvelope = errors.New("ppss: envelope is malformed")

	// ErrPassword means that the password is empty, too long, or contains characters that cannot be
	// typed reliably.
	ErrPassword = errors.New("ppss: password is not usable")
)
