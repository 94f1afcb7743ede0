package op

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"coffer/internal/ask"
)

// ReadSecret reads a secret from the file at path, or from standard input if path is "-", and strips trailing
// newlines. It accepts UTF-8 and UTF-16 with a byte order mark, which Windows editors and PowerShell may write.
func (s *Session) ReadSecret(path string) (string, error) {
	f := s.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return "", err
		}
		defer file.Close()
		f = file
	}

	b, err := io.ReadAll(transform.NewReader(io.LimitReader(f, maxSecret), unicode.BOMOverride(transform.Nop)))
	if err != nil {
		return "", err
	}
	secret := strings.TrimRight(string(b), "\r\n")
	if secret == "" {
		return "", fmt.Errorf(`"%s" is empty`, path)
	}
	return secret, nil
}

// maxSecret limits the bytes that [Session.ReadSecret] reads.
const maxSecret = 64 << 10

// ReadPassword reads a password from a file. Without a file, it asks for the password with this label.
func (s *Session) ReadPassword(ctx context.Context, file, label string) (string, error) {
	switch {
	case file != "":
		return s.ReadSecret(file)
	case !s.Interactive:
		return "", Usagef("missing --password-file")
	}
	return s.AskField(ctx, "", ask.Field{Label: label, Kind: ask.Hidden})
}
