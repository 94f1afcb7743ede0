package upstream

import (
	"errors"
	"fmt"
)

type hintedError struct {
	error
	hint string
}

func (e hintedError) Unwrap() error { return e.error }

// WithHint adds a remedy to err: one sentence that tells the user what to do.
func WithHint(err error, hint string) error { return hintedError{err, hint} }

// Hint returns the remedy that a store added to err, or "".
func Hint(err error) string {
	var h hintedError
	if errors.As(err, &h) {
		return h.hint
	}
	return ""
}

type rewordedError struct {
	error
	text string
}

func (e rewordedError) Error() string { return e.text }

func (e rewordedError) Unwrap() error { return e.error }

// Reword returns err with another text.
func Reword(err error, text string) error { return rewordedError{err, text} }

// Describe puts a text such as `reading "name"` before *err, unless *err is nil. Call it with defer.
func Describe(err *error, format string, args ...any) {
	if *err != nil {
		*err = fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), *err)
	}
}
