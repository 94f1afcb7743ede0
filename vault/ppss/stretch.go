package ppss

import (
	"crypto/sha256"
	"fmt"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/text/secure/precis"
	"golang.org/x/text/unicode/norm"
)

// maxPassword is the maximum length of a password in bytes.
const maxPassword = 1024

// Argon2Params holds the Argon2id parameters (RFC 9106). They are stored in the record so that all clients use the same
// ones.
type Argon2Params struct {
	Time    uint32 // passes, 1 to 64
	Memory  uint32 // KiB, 64 to 2^21 (2 GiB)
	Threads uint8  // lanes, 1 to 16
}

// DefaultArgon2 is the second recommendation of RFC 9106: 64 MiB and three passes. The vault limits guesses, so the cost
// only matters if most servers are hostile: it makes their offline guesses expensive.
var DefaultArgon2 = Argon2Params{Time: 3, Memory: 64 << 10, Threads: 4}

// Check returns an error for parameters out of range, because a hostile record could exhaust the
// client's memory.
func (a Argon2Params) Check() error {
	if a.Time < 1 || a.Time > 64 || a.Memory < 64 || a.Memory > 2<<20 || a.Threads < 1 || a.Threads > 16 {
		return fmt.Errorf("ppss: Argon2id with time %d, memory %d KiB, threads %d is out of range",
			a.Time, a.Memory, a.Threads)
	}
	return nil
}

// Stretch hashes a password with Argon2id, after applying [Normalize]. The salt must be 16 to 64 random bytes. Choose a
// fresh one for each new password, and keep it when the same password is renewed. An error is either [ErrPassword] or
// names a parameter that is out of range.
func Stretch(password string, salt, vault, account []byte, a Argon2Params) (pwh [32]byte, err error) {
	if err := a.Check(); err != nil {
		return pwh, err
	}
	if len(salt) < 16 || len(salt) > 64 {
		return pwh, fmt.Errorf("ppss: stretching: salt of %d bytes, want 16 to 64", len(salt))
	}

	p, err := Normalize(password)
	if err != nil {
		return pwh, err
	}
	bound := sha256.Sum256(frame(labelSalt, salt, vault, account))
	return [32]byte(argon2.IDKey([]byte(p), bound[:], a.Time, a.Memory, a.Threads, 32)), nil
}

// Normalize returns the canonical form of a password, so that it does not depend on the keyboard used. It applies
// NFKC (full-width digits, ligatures, accents) and maps all spaces to U+0020, but preserves case. Like the PRECIS
// OpaqueString profile (RFC 8265), it rejects control characters and unassigned code points.
func Normalize(password string) (string, error) {
	if len(password) == 0 || len(password) > maxPassword {
		return "", fmt.Errorf("%w: %d bytes, want 1 to %d", ErrPassword, len(password), maxPassword)
	}

	// Invalid bytes would all become U+FFFD.
	if !utf8.ValidString(password) {
		return "", fmt.Errorf("%w: it is not UTF-8", ErrPassword)
	}

	p, err := precis.OpaqueString.String(norm.NFKC.String(password))
	if err != nil {
		// The error must not reveal a character of the password.
		return "", fmt.Errorf("%w: it contains a character that is not allowed", ErrPassword)
	}
	return p, nil
}
