// Package zxcvbn estimates how many guesses an attacker needs for a password, like Dropbox's library zxcvbn (Wheeler,
// "zxcvbn: Low-Budget Password Strength Estimation", USENIX Security 2016).
//
// This package finds patterns in the password, and github.com/trustelem/zxcvbn (MIT, LICENSE.txt) computes the guesses
// from them. That module can also find patterns, but then it reads lists of words at each start of a program. This
// takes 50 ms and 11 MB.
package zxcvbn

import (
	_ "embed"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/trustelem/zxcvbn/adjacency"
	"github.com/trustelem/zxcvbn/match"
	"github.com/trustelem/zxcvbn/scoring"
)

// Score returns 0 for less than 10^3 guesses, 1 for less than 10^6, 2 for less than 10^8, 3 for less than 10^10, and 4
// for more. It assumes that the attacker knows the words in personal. For a password that is not UTF-8, it returns 0.
func Score(password string, personal []string) (score int) {
	if !utf8.ValidString(password) {
		return 0
	}
	n := guesses(password, func(word string) int {
		rank := ranks()[word]
		if i := slices.IndexFunc(personal, func(p string) bool { return strings.ToLower(p) == word }); i >= 0 && (rank == 0 || i < rank) {
			rank = i + 1
		}
		return rank
	})
	for _, most := range []float64{1e3, 1e6, 1e8, 1e10} {
		if n >= most+5 {
			score++
		}
	}
	return score
}

// words contains several lists, one in each line: the name of the list, and then its words, the most common first.
//
//go:embed words.txt
var words string

// ranks returns the place of each word in its list, from 1.
var ranks = sync.OnceValue(func() map[string]int {
	all := make(map[string]int)
	for line := range strings.Lines(words) {
		for i, word := range strings.Fields(line) {
			if rank := all[word]; i > 0 && (rank == 0 || i < rank) {
				all[word] = i
			}
		}
	}
	return all
})

func guesses(password string, rank func(word string) int) float64 {
	all := slices.Concat(dictionary(password, rank), keyboard(password), repeats(password, rank), sequences(password), dates(password))
	return scoring.MostGuessableMatchSequence(password, all, false).Guesses
}

// signs are characters that people type instead of letters, as in "p4$$w0rd". Some of them can stand for two letters,
// so readings contains several lists of letters for the same signs.
const signs = "4@8({[<369!0$5+%21|7"

var readings = []string{signs, "aabcccceggiosstxziit", "aabcccceggiosstxzllt", "aabcccceggiosstxziil", "aabcccceggiosstxzlll"}

// dictionary finds words, also if they are written backwards or with signs instead of letters.
func dictionary(password string, rank func(string) int) (all []*match.Match) {
	for _, letters := range readings {
		text := strings.Map(func(c rune) rune {
			if i := strings.IndexRune(signs, c); i >= 0 {
				return rune(letters[i])
			}
			if 'A' <= c && c <= 'Z' {
				return c - 'A' + 'a'
			}
			return c
		}, password)
		for i := range len(text) {
			for j := i + 1; j <= len(text); j++ {
				for _, backwards := range []bool{false, true} {
					word := text[i:j]
					if backwards {
						word = reverse(word)
					}
					if n := rank(word); n > 0 {
						sub := replaced(password[i:j], text[i:j])
						all = append(all, &match.Match{
							Pattern: "dictionary", I: i, J: j - 1, Token: password[i:j], Rank: n, Reversed: backwards, L33t: len(sub) > 0, Sub: sub,
						})
					}
				}
			}
		}
	}
	return all
}

func reverse(s string) string {
	b := []byte(s)
	slices.Reverse(b)
	return string(b)
}

// replaced returns the signs in token, each with the letter that word has in its place.
func replaced(token, word string) map[string]string {
	sub := make(map[string]string)
	for i := range len(token) {
		if token[i] != word[i] && strings.IndexByte(signs, token[i]) >= 0 {
			sub[token[i:i+1]] = word[i : i+1]
		}
	}
	return sub
}

// keyboard finds neighbouring keys, such as "qwerty" and "%TGB".
func keyboard(password string) (all []*match.Match) {
	for _, name := range []string{"qwerty", "dvorak", "keypad", "mac_keypad"} {
		for i := 0; i < len(password); {
			m := &match.Match{Pattern: "spatial", Graph: name, I: i}
			if !strings.HasSuffix(name, "keypad") && strings.IndexByte(`~!@#$%^&*()_+QWERTYUIOP{}|ASDFGHJKL:"ZXCVBNM<>?`, password[i]) >= 0 {
				m.ShiftedCount = 1
			}
			last, j := -1, i+1
			for ; j < len(password); j++ {
				// The neighbours of a key are texts such as "5%": the second character needs the shift key.
				neighbours := adjacency.Graphs[name].Graph[password[j-1:j]]
				direction := slices.IndexFunc(neighbours, func(key string) bool { return strings.IndexByte(key, password[j]) >= 0 })
				if direction < 0 {
					break
				}
				m.ShiftedCount += strings.IndexByte(neighbours[direction], password[j])
				if direction != last {
					m.Turns++
				}
				last = direction
			}
			if m.J, m.Token = j-1, password[i:j]; j-i > 2 {
				all = append(all, m)
			}
			i = j
		}
	}
	return all
}

// repeats finds a text that is repeated, such as "abab".
func repeats(password string, rank func(string) int) (all []*match.Match) {
	for i := range len(password) {
		for n := 1; i+2*n <= len(password); n++ {
			unit, count := password[i:i+n], 1
			for strings.HasPrefix(password[i+count*n:], unit) {
				count++
			}
			if count == 1 || strings.Index((unit + unit)[1:], unit) < n-1 { // the unit itself is a repetition
				continue
			}
			all = append(all, &match.Match{
				Pattern: "repeat", I: i, J: i + count*n - 1, Token: password[i : i+count*n], BaseGuesses: guesses(unit, rank), RepeatCount: count,
			})
		}
	}
	return all
}

// sequences finds characters with a constant distance, such as "abcd" and "9753".
func sequences(password string) (all []*match.Match) {
	for i := 0; i+1 < len(password); {
		step, j := int(password[i+1])-int(password[i]), i+1
		for j+1 < len(password) && int(password[j+1])-int(password[j]) == step {
			j++
		}
		if distance := max(step, -step); distance == 1 || j-i > 1 && distance > 0 && distance <= 5 {
			all = append(all, &match.Match{Pattern: "sequence", I: i, J: j, Token: password[i : j+1], Ascending: step > 0})
		}
		i = j
	}
	return all
}

var recentYear = regexp.MustCompile(`19\d\d|20[01]\d`)

// dates finds recent years, and dates such as "13.5.1987" and "870513".
func dates(password string) (all []*match.Match) {
	for _, at := range recentYear.FindAllStringIndex(password, -1) {
		all = append(all, &match.Match{Pattern: "regex", RegexName: "recent_year", I: at[0], J: at[1] - 1, Token: password[at[0]:at[1]]})
	}
	for i := range len(password) {
		for _, sep := range []int{0, 1} { // length of the separators
			for a := i + 1; a <= i+4; a++ { // end of the first number
				for b := a + sep + 1; b <= a+sep+2; b++ {
					for c := b + sep + 1; c <= min(b+sep+4, len(password)); c++ {
						separator := password[a : a+sep]
						if separator != password[b:b+sep] || !strings.Contains(` /\_.-`, separator) {
							continue
						}
						if year := yearOf(password[i:a], password[a+sep:b], password[b+sep:c]); year > 0 {
							all = append(all, &match.Match{Pattern: "date", I: i, J: c - 1, Token: password[i:c], Separator: separator, Year: year})
						}
					}
				}
			}
		}
	}
	return all
}

// yearOf returns the year of a date. The year must be the first or the last number. If this is not a date, it returns
// 0.
func yearOf(first, middle, last string) int {
	a, err1 := strconv.ParseUint(first, 10, 16)
	b, err2 := strconv.ParseUint(middle, 10, 16)
	c, err3 := strconv.ParseUint(last, 10, 16)
	if err1 != nil || err2 != nil || err3 != nil {
		return 0
	}
	for _, order := range [][2]uint64{{c, a}, {a, c}} {
		year, other := int(order[0]), order[1]
		if min(b, other) > 12 || max(b, other) > 31 {
			continue
		}
		switch {
		case year <= 50:
			return 2000 + year
		case year <= 99:
			return 1900 + year
		case year >= 1000 && year <= 2050:
			return year
		}
	}
	return 0
}
