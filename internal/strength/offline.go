package strength

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"sync"
	"unicode"

	"github.com/sethvargo/go-diceware/diceware"
)

// offlineBits is the strength of a password that withstands unlimited guessing. At a million Argon2id hashes a second, trying
// half of 2^64 passwords takes 290,000 years. Five words of the EFF's long list just reach it.
const offlineBits = 64

// ErrWeakOffline is the [ErrWeak] of a password that needs the vault's limit on guesses.
var ErrWeakOffline = fmt.Errorf("%w for a vault with a single server, whose thief could try passwords without a limit", ErrWeak)

// Generate returns six random words of the EFF's long list, which have 77 bits and pass [CheckOffline].
func Generate() string {
	for {
		// Four words of the list contain a hyphen, and are not recognized as one word.
		password := strings.Join(diceware.MustGenerate(6), " ")
		if !strings.Contains(password, "-") {
			return password
		}
	}
}

// wordList contains the words from which [Generate] chooses.
var wordList = sync.OnceValue(func() map[string]bool {
	const sides = 6
	list := diceware.WordListEffLarge()
	words := make(map[string]bool)

	// The list is indexed by dice rolls, read as a decimal number.
	var roll func(rolls, left int)
	roll = func(rolls, left int) {
		if left == 0 {
			words[list.WordAt(rolls)] = true
			return
		}
		for side := 1; side <= sides; side++ {
			roll(10*rolls+side, left-1)
		}
	}
	roll(0, list.Digits())
	return words
})

// plainWord matches a word in any language, with the punctuation of a sentence.
var plainWord = regexp.MustCompile(`^\pP*(?:\pL[\p{Ll}\p{Lm}\p{Lo}\pM'’]*|\p{Lu}+)\pP*$`)

// CheckOffline returns [ErrWeakOffline] unless the password looks randomly generated, and long enough to withstand unlimited
// guessing. Call [Check] first.
//
// zxcvbn overrates sentences, above all in other languages than English, so a word counts only if [Generate] could have
// chosen it. zxcvbn rates only what is not a word, such as the random characters from a password manager.
func CheckOffline(password string, personal ...string) error {
	isSeparator := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune("-_.,", r) }
	listed := make(map[string]bool)
	var rest string
	for _, part := range strings.FieldsFunc(password, isSeparator) {
		switch word := strings.ToLower(part); {
		case wordList()[word]:
			listed[word] = true
		case !plainWord.MatchString(part):
			rest += part
		}
	}

	bits := float64(len(listed)) * math.Log2(float64(len(wordList())))
	if rest != "" {
		bits += math.Log2(rate(rest, personal).Guesses)
	}
	if bits < offlineBits {
		return ErrWeakOffline
	}
	return nil
}
