package op

import (
	"context"
	"fmt"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/secret"
)

// ReadSecret reads a secret from the file at path, or from standard input if path is "-", and strips the line ends around
// it. See [secret.ReadText] for the encodings.
func (s *Session) ReadSecret(path string) (text string, err error) {
	if path == "-" {
		text, err = secret.ReadText(s.Stdin)
	} else {
		text, err = secret.ReadTextFile(path)
	}
	if err != nil {
		return "", err
	}

	text = strings.Trim(text, "\r\n")
	if text == "" {
		return "", fmt.Errorf(`"%s" is empty`, path)
	}
	return text, nil
}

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
