package keyring

import (
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"coffer/internal/errhint"
	"coffer/internal/secret"
	"coffer/seal"
)

// A paper key is the backup key in four lines. Each line contains 8 bytes of the key and a
// checksum of 2 bytes, so that a typo is found in the line that contains it.
const (
	PaperLines = 4

	lineChars    = 16 // in Crockford's base32
	lineKey      = seal.KeySize / PaperLines
	lineChecksum = 2
)

// crockford leaves out I, L, O and U.
var crockford = base32.NewEncoding("0123456789ABCDEFGHJKMNPQRSTVWXYZ").WithPadding(base32.NoPadding)

// paperMark is the prefix of a paper key in a QR code.
const paperMark = "COFFER:"

// ErrPaper means that a text is not a paper key.
var ErrPaper = errors.New("a paper key has four lines of 16 characters")

// Paper returns the lines of the paper key, such as "1J54-NH85-9H60-GJV0". Anyone who knows them has the backup key.
func Paper(k seal.Key) [PaperLines]string {
	var lines [PaperLines]string
	raw := k.Bytes()
	for i := range lines {
		part := raw[i*lineKey : (i+1)*lineKey]
		s := crockford.EncodeToString(slices.Concat(part, checksum(i+1, part)))
		lines[i] = s[:4] + "-" + s[4:8] + "-" + s[8:12] + "-" + s[12:]
	}
	return lines
}

// PaperText returns the lines of [Paper] as a single string, each followed by a newline.
func PaperText(k seal.Key) string {
	lines := Paper(k)
	return strings.Join(lines[:], "\n") + "\n"
}

// QRText returns the paper key as the text of a QR code, for [ParsePaper].
func QRText(key seal.Key) string {
	lines := Paper(key)
	return paperMark + strings.ReplaceAll(strings.Join(lines[:], ""), "-", "")
}

// checksum returns the checksum for one line of a paper key, given the line number and the key bytes on that line.
// Including the line number detects swapped lines.
func checksum(line int, part []byte) []byte {
	sum := sha256.Sum256(append([]byte{'p', 'a', 'p', 'e', 'r', byte(line)}, part...))
	return sum[:lineChecksum]
}

// ParsePaperLine parses line n of a paper key, counting from 1. It ignores case and separators, and accepts O for 0
// and I or L for 1. A typo results in an [ErrPaper] that includes the line number.
func ParsePaperLine(n int, text string) ([]byte, error) {
	clean := normalize(text)
	if len(clean) != lineChars {
		mistake := fmt.Sprintf("line %d needs %d characters, not %d", n, lineChars, len(clean))
		return nil, errhint.Reword(ErrPaper, mistake)
	}

	raw, err := crockford.DecodeString(clean)
	if err != nil || string(raw[lineKey:]) != string(checksum(n, raw[:lineKey])) {
		return nil, errhint.Reword(ErrPaper, fmt.Sprintf("line %d has a typing mistake", n))
	}
	return raw[:lineKey], nil
}

// IsPaperLine reports whether text comes from a printed recovery code: any line of a paper key, or the first number on
// an heir's sheet. Users sometimes type these at a password prompt, where they would waste one of the limited attempts.
func IsPaperLine(text string) bool {
	for n := range PaperLines {
		if _, err := ParsePaperLine(n+1, text); err == nil {
			return true
		}
	}
	return StartsSheet(text)
}

// lineLabel matches the number in front of a line of a paper key, as in "Line 1:" or "1.".
var lineLabel = regexp.MustCompile(`(?i)^(line *)?[1-4][.:) ]`)

// ParsePaper reads a paper key from a file, a QR code or one long line. It finds the key by its checksums, so other text may
// come before and after it. Lines that start with # are comments.
func ParsePaper(text string) (seal.Key, error) {
	const keyChars = PaperLines * lineChars
	clean := paperCharacters(text)

	var found []byte
	mistake := ErrPaper
	for start := 0; start+keyChars <= len(clean); start++ {
		raw, wrong := parsePaperLines(clean[start:][:keyChars])
		switch {
		case len(wrong) == 0 && found != nil && !bytes.Equal(raw, found):
			return seal.Key{}, errhint.With(errhint.Reword(ErrPaper, "the text contains several paper keys"), "Keep only one of them.")
		case len(wrong) == 0:
			found = raw

		// Name a line only if it is clear where the key begins.
		case len(wrong) == 1, len(clean) == keyChars:
			mistake = wrong[0]
		}
	}
	if found == nil {
		return seal.Key{}, mistake
	}
	return seal.KeyFromBytes(found)
}

// paperCharacters returns the normalized letters and digits of text, without comments and line numbers.
func paperCharacters(text string) string {
	var clean strings.Builder
	for line := range strings.Lines(secret.Plain(text)) {
		line = strings.TrimPrefix(strings.TrimSpace(line), paperMark)
		if strings.HasPrefix(line, "#") {
			continue
		}
		if unlabelled := lineLabel.ReplaceAllString(line, ""); len(normalize(unlabelled)) == lineChars {
			line = unlabelled
		}

		for _, r := range normalize(line) {
			if ('0' <= r && r <= '9') || ('A' <= r && r <= 'Z') {
				clean.WriteRune(r)
			}
		}
	}
	return clean.String()
}

// parsePaperLines returns the key in exactly four normalized lines, or an error for each line that is wrong.
func parsePaperLines(clean string) (raw []byte, wrong []error) {
	for i := range PaperLines {
		part, err := ParsePaperLine(i+1, clean[i*lineChars:][:lineChars])
		if err != nil {
			wrong = append(wrong, err)
		}
		raw = append(raw, part...)
	}
	return raw, wrong
}

// paperKeys are keys whose JSON is a list of paper keys.
type paperKeys []seal.Key

func (keys paperKeys) MarshalJSON() ([]byte, error) {
	var texts []string
	for _, key := range keys {
		lines := Paper(key)
		texts = append(texts, strings.Join(lines[:], " "))
	}
	return json.Marshal(texts)
}

func (keys *paperKeys) UnmarshalJSON(raw []byte) error {
	var texts []string
	if err := json.Unmarshal(raw, &texts); err != nil {
		return err
	}

	for _, text := range texts {
		key, err := ParsePaper(text)
		if err != nil {
			return err
		}
		*keys = append(*keys, key)
	}
	return nil
}

// normalize converts s to upper case, removes separators, and replaces letters that look like 0 or 1.
func normalize(s string) string {
	return strings.Map(func(r rune) rune {
		switch r {
		case 'o', 'O':
			return '0'
		case 'i', 'I', 'l', 'L':
			return '1'
		case ' ', '\n', '-', '_', '.', ',':
			return -1
		}
		return r
	}, strings.ToUpper(secret.Plain(s)))
}
