package human

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Sentence turns the text of an error into a sentence, with a capital letter and a full stop.
func Sentence(s string) string {
	if s == "" {
		return ""
	}

	// Do not capitalize a leading name or path.
	first, size := utf8.DecodeRuneInString(s)
	word, _, _ := strings.Cut(s, " ")
	if word == strings.ToLower(word) && !strings.ContainsAny(word, "/.:") {
		s = string(unicode.ToUpper(first)) + s[size:]
	}

	if !strings.ContainsAny(s[len(s)-1:], ".!?") {
		s += "."
	}
	return s
}

// Printable replaces control characters and bidirectional marks, so that a file name cannot inject terminal commands
// or alter how the surrounding text is displayed.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		control := unicode.IsControl(r) && r != '\n' && r != '\t'
		if control || unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			return unicode.ReplacementChar
		}
		return r
	}, s)
}

// Line is like [Printable], but also replaces line breaks and tabs, so that a name cannot add lines to a report. Every
// text that may contain a path is displayed through it. The front ends apply it to whole messages, hints and errors,
// because a path can also arrive inside an error of the operating system.
func Line(s string) string { return blanks.Replace(Printable(s)) }

var blanks = strings.NewReplacer("\n", " ", "\t", " ")

// And joins words, as in "Ben, Clara and Emma".
func And(words []string) string {
	if n := len(words) - 1; n > 0 {
		return strings.Join(words[:n], ", ") + " and " + words[n]
	}
	return strings.Join(words, "")
}
