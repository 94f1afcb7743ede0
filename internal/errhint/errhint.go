// Package errhint attaches user-facing advice to errors. [errors.Is] and [errors.As] still find the original error.
package errhint

import (
	"errors"

	"coffer/internal/action"
	"coffer/internal/advice"
)

type hintedError struct {
	error
	hint *advice.Hint // a pointer keeps the error comparable, so that it can be a sentinel
}

func (e hintedError) Unwrap() error { return e.error }

// With attaches a plain-text hint to err without changing its message. Each line of text is a sentence that tells the
// user what to do.
func With(err error, text string) error { return Advise(err, advice.Lines(text)) }

// Do adds a hint to err that suggests an action. text introduces it, and may be empty.
func Do(err error, text string, a action.Action) error { return Advise(err, advice.Do(text, a)) }

// Advise attaches a hint to err without changing its message. Use [Of] to retrieve the hint.
func Advise(err error, hint advice.Hint) error { return hintedError{err, &hint} }

// Of returns the outermost hint in err, or nil.
func Of(err error) advice.Hint {
	if hinted, ok := errors.AsType[hintedError](err); ok {
		return *hinted.hint
	}
	return nil
}

// Subject returns the error to which the hint of err was attached, without the context that was added later. It returns err
// if there is no hint.
func Subject(err error) error {
	if hinted, ok := errors.AsType[hintedError](err); ok {
		return hinted
	}
	return err
}

type rewordedError struct {
	error
	text string
}

func (e rewordedError) Error() string { return e.text }

func (e rewordedError) Unwrap() error { return e.error }

// Reword wraps err, replacing its message with text.
func Reword(err error, text string) error { return rewordedError{err, text} }
