package secret

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	utf "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"golang.org/x/text/unicode/norm"
)

// maxSize limits the size of a file with a secret, in bytes.
const maxSize = 64 << 10

// ErrPDF means that a secret was given as the PDF from which it is printed.
var ErrPDF = errors.New("this is a PDF, which coffer cannot read. Type or paste its code into a text file")

// ReadText reads the text of a file with a secret. It accepts UTF-8, and the UTF-8 and UTF-16 with a byte order mark that
// Windows editors and PowerShell write. Its errors quote nothing from r.
func ReadText(r io.Reader) (string, error) {
	raw, err := io.ReadAll(io.LimitReader(r, maxSize+1))
	switch {
	case err != nil:
		return "", err
	case bytes.HasPrefix(raw, []byte("%PDF-1.")):
		return "", ErrPDF
	case len(raw) > maxSize:
		return "", fmt.Errorf("more than %d bytes are too much for a secret", maxSize)
	}

	text, _, err := transform.Bytes(utf.BOMOverride(transform.Nop), raw)
	return string(text), err
}

// ReadTextFile is [ReadText] for the file at path, whatever its permissions.
func ReadTextFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	text, err := ReadText(f)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// quoteMarks matches the marks with which a reply to an email quotes a line.
var quoteMarks = regexp.MustCompile(`(?m)^ *(?:> *)+`)

// Plain undoes what email and word processors do to a code. It turns all kinds of spaces, dashes and line ends into their
// ASCII forms, and removes invisible characters and the quote marks of a reply. It must not be applied to a password.
func Plain(text string) string {
	text = strings.ReplaceAll(norm.NFKC.String(text), "\r\n", "\n")
	text = strings.Map(func(r rune) rune {
		switch {
		case r == '\n', r == '\r', unicode.In(r, unicode.Zl, unicode.Zp):
			return '\n'
		case unicode.IsSpace(r):
			return ' '
		case unicode.Is(unicode.Dash, r):
			return '-'
		case unicode.Is(unicode.Cf, r):
			return -1
		}
		return r
	}, text)
	return quoteMarks.ReplaceAllString(text, "")
}

// Trim removes the white space and the invisible characters around text.
func Trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// AccessKey returns the access key or secret key in the text of a file. A key may contain any character, so a single line is
// only trimmed. Among several lines, the key is the only one that does not look like a title.
func AccessKey(text string) (string, error) {
	var lines []string
	for _, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' }) {
		line = strings.TrimPrefix(Trim(line), "> ")
		if line != "" && line != ">" {
			lines = append(lines, line)
		}
	}
	if len(lines) > 1 {
		lines = slices.DeleteFunc(lines, func(line string) bool {
			return strings.ContainsFunc(line, unicode.IsSpace) || strings.HasSuffix(line, ":")
		})
	}

	if len(lines) != 1 {
		return "", errors.New("want one line with nothing but the key")
	}
	return lines[0], nil
}
