// Package strength rejects new passwords that are easy to guess, and generates strong ones.
package strength

import (
	"errors"
	"fmt"

	"github.com/trustelem/zxcvbn"

	"coffer/internal/secret"
)

// Password requirements, which rule out passwords that can be guessed in ten attempts. The vault's guess limit does
// not hold against an attacker who has the card and controls most of its servers; only a strong password does. See
// [CheckOffline].
const (
	minLength = 10 // characters
	minScore  = 3  // on zxcvbn's scale from 0 to 4: at least 10^8 guesses

	// zxcvbn overrates a few characters that are repeated in random order.
	minDistinct = 5

	// zxcvbn takes 0.2 s for 100 random characters, and 30 s for 500.
	maxScored = 100
)

// ErrWeak means that a password is too easy to guess.
var ErrWeak = errors.New("the password is too easy to guess")

// Check returns [ErrWeak] if the password is easy to guess: short, common, or made of common words, patterns or the
// given personal words, such as the names of the user and the machine. Check first applies the normalize function to
// the password. That function must match the normalization used by the vault. It also refuses [secret.ErrOuterSpace].
func Check(password string, normalize func(string) (string, error), personal ...string) error {
	if password == "" {
		return ErrWeak
	}
	if secret.HasOuterSpace(password) {
		return secret.ErrOuterSpace
	}
	password, err := normalize(password)
	if err != nil {
		return err
	}

	characters := []rune(password)
	if len(characters) < minLength {
		return fmt.Errorf("%w: it is shorter than %d characters", ErrWeak, minLength)
	}

	distinct := make(map[rune]bool)
	for _, c := range characters {
		distinct[c] = true
	}
	if len(distinct) < minDistinct {
		return ErrWeak
	}

	if got := rate(password, personal).Score; got < minScore {
		return fmt.Errorf("%w: its strength is %d of 4 but must be %d", ErrWeak, got, minScore)
	}
	return nil
}

// rate returns zxcvbn's estimate for the beginning of a password.
func rate(password string, personal []string) zxcvbn.Result {
	characters := []rune(password)
	return zxcvbn.PasswordStrength(string(characters[:min(len(characters), maxScored)]), personal)
}
