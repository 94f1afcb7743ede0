// Package ask lets interactive commands, such as setup, ask questions without knowing how they are displayed.
//
// Such a command is called a flow. It is an ordinary function that calls [Ask] on a [Frontend], the interface
// that both the terminal and the web UI implement. Dividing a flow into [Steps] lets the user go back to earlier
// questions. A flow reports what happens through [Message] values, which [Run] summarizes as a [Result].
package ask

import (
	"context"
	"errors"
	"fmt"
)

// Frontend displays the questions and messages of one flow. Tell and Progress are safe for
// concurrent use.
type Frontend interface {
	// Ask shows one screen, and waits for the answer. It returns [ErrBack] only if s.Back is set, and
	// [context.Canceled] if the user stops the flow.
	Ask(ctx context.Context, s Screen) (Answer, error)

	// Tell shows a message.
	Tell(Message)

	// Progress describes the running work.
	Progress(Work)
}

// Work describes what a flow is doing between two questions.
type Work struct {
	What      string // short enough for a heading
	Detail    string // figures such as the number of files; may be empty
	Done, All int64  // All is 0 if the amount is unknown
	Waiting   bool   // the flow only waits for another operation, which may take days

	// Uninterruptible marks a try of the password, whose result would be lost if the user cancelled the flow.
	Uninterruptible bool
}

// Flow is an interactive command.
type Flow func(context.Context, Frontend) error

// Question is the content of one screen: a list of choices, a set of fields, or just a button.
type Question struct {
	Title string
	Text  string

	// Choices returns the possible answers, none of which is preselected. The front end may call it at any time and
	// from any goroutine, for example to pick up a newly attached disk.
	Choices func() []Choice

	// Others is the heading of the rare choices in the web UI. It may be empty.
	Others string

	// More labels the closed section in which the web UI lists the choices that are [Choice.Folded].
	More string

	// Space describes the disk that the question is about, which the web UI draws as a bar. It may be nil.
	Space *Space

	// Decision is set by [Decide].
	Decision *Decision

	// Shortcut, if not nil, lets the user type a line such as "y" or a path instead of selecting a choice. It returns
	// the answer that the line stands for.
	Shortcut func(line string) (value string, ok bool)

	Fields []Field
	Button string // "" means "Continue"

	// Papers and Secret are displayed only while the question is open.
	Papers []Paper
	Secret []Line

	// ForPasting marks a Secret that belongs in another program, so the web UI offers to copy each line.
	ForPasting bool

	// MayHoldPaper reports whether a front end may write a [Paper] to the file at path in order to show it. Questions
	// with Papers or with a choice that [Choice.Prints] must set it.
	MayHoldPaper func(path string) bool

	// AccessEvent is set if answering gives access to the key even though the screen shows no secret. It describes the
	// event for an alert, as in "A new password was chosen".
	AccessEvent string

	// Mistake says what was wrong with the last answer. [Ask] sets it after a failed check. A flow that repeats a
	// question by itself may set it, too.
	Mistake error

	// Check, if not nil, validates the answer; on error, the screen is shown again. It must not ask questions itself.
	Check func(Answer) error
}

// Space divides the capacity of a disk. All values are bytes.
type Space struct{ Backups, Other, Free int64 }

// Choice is one of the answers to a question.
type Choice struct {
	Value   string // the answer; a choice without a value is only shown, such as "Plug in a USB disk"
	Name    string
	Detail  string
	Warning string // such as "too small"
	Icon    string // the name of one of the web UI's icons
	Rare    bool   // the web UI makes it less prominent
	Folded  bool   // the web UI hides it under [Question.More]
	Prints  bool   // leads to a [Paper]; omitted by front ends that cannot show one

	// Suggested marks the one choice that coffer recommends, which must not lose anything.
	Suggested bool

	Used, Size int64 // bytes of a disk; 0 if unknown
	Need       int64 // bytes that the backups would take on it; 0 if unknown

	// For a choice that deletes backups, the web UI shows these two in place of Detail.
	Frees int64  // bytes
	Brief string // a few words about the effect; may be empty

	typed string // replaces Name in a terminal
}

// FixedChoices returns a value for [Question.Choices] that always returns the same choices.
func FixedChoices(choices ...Choice) func() []Choice {
	return func() []Choice { return choices }
}

// Field is a text input.
type Field struct {
	Label   string
	Example string
	Kind    Kind

	// Check, if not nil, validates this field alone, so that a front end that prompts field by field can ask again
	// immediately. It must have no side effects, because it may run several times for one answer.
	Check func(text string) error
}

// Kind determines how a field is displayed. Front ends trim surrounding spaces from all but hidden fields.
type Kind string

// The kinds of fields.
const (
	Text    Kind = ""
	Hidden  Kind = "hidden"  // a password; never shown
	Code    Kind = "code"    // a secret from a paper; visible, but never remembered
	Folder  Kind = "folder"  // the path of a folder; must be the only field
	Folders Kind = "folders" // the paths of any number of folders; must be the only field
)

// Paper is a secret PDF file for printing.
type Paper struct {
	Name string // without ".pdf"
	PDF  []byte
}

// Line is a secret for writing down, such as a line of the key.
type Line struct{ Label, Text string }

// Answer contains the value of a choice, the text of each field, or the chosen folders.
type Answer []string

// First returns the answer's first value, which is the selected choice or the content of the first field. It returns
// "" for an empty answer.
func (a Answer) First() string {
	if len(a) == 0 {
		return ""
	}
	return a[0]
}

// Screen is a question, and its position in the flow.
type Screen struct {
	Question
	Repeated bool    // the screen is being repeated because the answer failed validation
	Back     bool    // the user may go back
	Steps    []Stage // the flow's steps; empty outside [Steps]
	Step     int     // index in Steps
}

// ErrBack means that the user wants to go back. A step returns it to [Steps].
var ErrBack = errors.New("back")

// Ask shows q until its checks accept the answer. The answer has one value for a choice, or one for each field.
func Ask(ctx context.Context, f Frontend, q Question) (Answer, error) {
	p := positionOf(ctx)
	p.arriveAt(q.Title)
	s := Screen{Question: q}
	s.Steps, s.Step = p.namedSteps()
	for {
		// A check may have called DisableBack.
		s.Back = p.mayGoBack()
		answer, err := f.Ask(ctx, s)
		if err != nil {
			return nil, err
		}
		if !q.IsWellFormed(answer) {
			return nil, fmt.Errorf("the answer to %q has %d parts", q.Title, len(answer))
		}

		s.Mistake = q.check(answer)
		if s.Mistake == nil {
			p.answered = true
			return answer, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		s.Repeated = true
	}
}

// IsWellFormed reports whether answer has as many values as q needs.
func (q Question) IsWellFormed(answer Answer) bool {
	switch {
	case q.Choices != nil:
		return len(answer) == 1
	case len(q.Fields) == 1 && q.Fields[0].Kind == Folders:
		return true
	default:
		return len(answer) == len(q.Fields)
	}
}

// FieldError is a validation error in one field of an answer.
type FieldError struct {
	Field int // index in [Question.Fields]
	Err   error
}

func (e *FieldError) Error() string { return e.Err.Error() }

// Unwrap returns the error of the field's check.
func (e *FieldError) Unwrap() error { return e.Err }

// check runs the field checks and then q.Check, and returns the first error.
func (q Question) check(answer Answer) error {
	for i, text := range answer {
		if len(q.Fields) == 0 {
			break
		}

		// All folders belong to the only field.
		field := min(i, len(q.Fields)-1)
		if check := q.Fields[field].Check; check != nil {
			if err := check(text); err != nil {
				return &FieldError{Field: field, Err: err}
			}
		}
	}

	if q.Check == nil {
		return nil
	}
	return q.Check(answer)
}
