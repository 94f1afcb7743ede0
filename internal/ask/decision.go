package ask

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The values of the choices that [Yes] and [No] return.
const (
	Accepted = "yes"
	Declined = "no"
)

// Yes returns the choice that accepts a question. label says what then happens, such as "Put my files back". A
// terminal shows "Yes" instead, because that is what the user may type.
func Yes(label string) Choice { return Choice{Value: Accepted, Name: label, typed: "Yes"} }

// No returns the choice that declines a question; see [Yes].
func No(label string) Choice { return Choice{Value: Declined, Name: label, typed: "No"} }

// TypedYesOrNo is the [Question.Shortcut] of a question with the choices [Yes] and [No].
func TypedYesOrNo(line string) (value string, ok bool) {
	switch strings.ToLower(line) {
	case "y", "yes":
		return Accepted, true
	case "n", "no":
		return Declined, true
	}
	return "", false
}

// Decision is a question about whether to take one step.
type Decision struct {
	Title, Text string

	// Accept and Decline label the buttons. Both are required, and must make sense without the question.
	Accept, Decline string

	// Risky makes declining the first and suggested answer.
	Risky bool

	// Deletion is set if accepting deletes backups, which is always risky.
	Deletion *Deletion
}

// Deletion is the content of [Decision.Text] in parts, for a front end that lays it out itself.
type Deletion struct {
	Effect string // what the deletion achieves
	Losses []Loss // the worst first
	Notes  []string

	// Rewrites means that the remaining backups are stored anew, so a recovery from before a theft will not use them.
	Rewrites bool
}

// Loss is a set of files that can no longer be restored from a target.
type Loss struct {
	Title, Text string
	Count       int
	Examples    []File
	Permanent   bool // this machine has no copy
}

// File is a version of a file in the backups.
type File struct {
	Path  string    // absolute
	Saved time.Time // of a snapshot that contains it
}

// Decide asks d, and reports whether the user has accepted. It fails if a button lacks a label of its own.
func Decide(ctx context.Context, f Frontend, d Decision) (bool, error) {
	for _, label := range []string{d.Accept, d.Decline} {
		if _, isBare := TypedYesOrNo(label); isBare || label == "" {
			return false, fmt.Errorf("the buttons of %q do not say what they do", d.Title)
		}
	}

	choices := []Choice{Yes(d.Accept), No(d.Decline)}
	if d.Risky || d.Deletion != nil {
		slices.Reverse(choices)
	}
	choices[0].Suggested = true

	q := Question{Title: d.Title, Text: d.Text, Choices: FixedChoices(choices...), Shortcut: TypedYesOrNo, Decision: &d}
	answer, err := Ask(ctx, f, q)
	return answer.First() == Accepted, err
}
