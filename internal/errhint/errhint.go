// Package errhint attaches texts for users to errors. [errors.Is] and [errors.As] still find the original error.
package errhint

import "errors"

type hintedError struct {
	error
	hint string
}

func (e hintedError) Unwrap() error { return e.error }

// With adds a hint to err: one sentence that tells the user what to do. The text of err does not change.
func With(err error, hint string) error { return hintedError{err, hint} }

// Of returns the outermost hint in err, or "".
func Of(err error) string {
	var hinted hintedError
	if errors.As(err, &hinted) {
		return hinted.hint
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
