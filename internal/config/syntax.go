package config

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// namedByte matches the place where the TOML parser names a byte above 127 as if it were a character.
var namedByte = regexp.MustCompile(`U\+00[89A-F][0-9A-F]( '.')?`)

// explainSyntax corrects and extends the parser's message about a syntax error at a line and column of text, both from 1.
// It recognizes the marks that word processors, web pages and Windows leave.
func explainSyntax(message, text string, line, column int) string {
	lines := strings.Split(text, "\n")
	row := lines[min(max(line, 1), len(lines))-1]
	rest := row[min(max(column, 1)-1, len(row)):]

	// The position may be that of a backslash before the character.
	culprit, _ := utf8.DecodeRuneInString(strings.TrimPrefix(rest, `\`))
	message = namedByte.ReplaceAllLiteralString(message, fmt.Sprintf("%#U", culprit))

	isInvisible := culprit > unicode.MaxASCII && unicode.In(culprit, unicode.Z, unicode.Cf)
	switch {
	case !utf8.ValidString(row) || strings.Contains(row, "\x00"):
		return "this is not text in UTF-8: save the whole file in that encoding"
	case isInvisible:
		return message + ": delete this invisible character, or replace it with an ordinary space"
	case strings.Contains(message, "escape"):
		return message + `: put a path with backslashes in single quotes, as in 'C:\Users'`
	case strings.Contains(strings.TrimSuffix(row, "\r"), "\r"):
		return "a line ends with a carriage return alone: save the file with Unix or Windows line endings"
	}

	if i := strings.IndexFunc(row, isTypographicQuote); i >= 0 {
		quote, _ := utf8.DecodeRuneInString(row[i:])
		return fmt.Sprintf(`%s: write straight quotes (") instead of %c`, message, quote)
	}
	return message
}

func isTypographicQuote(r rune) bool {
	return r > unicode.MaxASCII && unicode.Is(unicode.Quotation_Mark, r)
}
