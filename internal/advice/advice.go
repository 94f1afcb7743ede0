// Package advice describes what a user can do about an error, a warning or a result.
package advice

import (
	"fmt"
	"slices"
	"strings"

	"coffer/internal/action"
	"coffer/internal/human"
)

// Step is one piece of advice: a sentence, an action, or an action with the words that introduce it.
type Step struct {
	Text   string        `json:"text,omitempty"` // before an action, it lacks the final colon
	Action action.Action `json:"action,omitzero"`
}

// Lead returns the text to print before the step's command. It appends a colon, unless the text is empty or a question,
// or no command follows.
func (s Step) Lead() string {
	if s.Action.IsZero() || s.Text == "" || strings.HasSuffix(s.Text, "?") {
		return s.Text
	}
	return s.Text + ":"
}

// String returns the step as a single line, with its action as a command.
func (s Step) String() string {
	line := strings.TrimSpace(s.Lead() + " " + s.Action.String())
	return human.Line(line)
}

// Hint is a list of steps. Its methods never modify it, so hints can be shared:
//
//	advice.Do("Get it back", action.Restore.For(path)).Say("Then start the app again.")
//
// In JSON, a hint is a string with one step per line. That loses its actions, so state files use [Stored].
type Hint []Step

// Say returns a hint without an action. It is empty if text is empty.
func Say(text string) Hint { return Hint{}.Say(text) }

// Sayf is like [Say] with a format.
func Sayf(format string, args ...any) Hint { return Say(fmt.Sprintf(format, args...)) }

// Do returns a hint that suggests an action. text introduces it, and may be empty.
func Do(text string, a action.Action) Hint { return Hint{{Text: text, Action: a}} }

// Lines converts multi-line text to a hint by calling [Hint.Say] for each line.
func Lines(text string) (h Hint) {
	for line := range strings.SplitSeq(text, "\n") {
		h = h.Say(line)
	}
	return h
}

// Say returns h followed by a sentence.
func (h Hint) Say(text string) Hint {
	if text == "" {
		return h.Then(nil)
	}
	return h.Then(Hint{{Text: text}})
}

// Do returns h followed by an action.
func (h Hint) Do(text string, a action.Action) Hint { return h.Then(Do(text, a)) }

// Then returns h followed by more.
func (h Hint) Then(more Hint) Hint { return slices.Concat(h, more) }

// Or returns h, or fallback if h is empty.
func (h Hint) Or(fallback Hint) Hint {
	if len(h) == 0 {
		return fallback
	}
	return h
}

// WithoutActions returns a copy of h with the suggested commands removed. Text that introduced a command gets a full
// stop so that it stands as a sentence.
func (h Hint) WithoutActions() (words Hint) {
	for _, s := range h {
		if !s.Action.IsZero() && s.Text != "" {
			s.Text += "."
		}
		words = words.Say(s.Text)
	}
	return words
}

// Offers reports whether one of the steps has the action a, regardless of its arguments.
func (h Hint) Offers(a action.Action) bool {
	return slices.ContainsFunc(h, func(s Step) bool { return s.Action.Is(a) })
}

// Join returns the steps as text, separated by sep.
func (h Hint) Join(sep string) string {
	lines := make([]string, len(h))
	for i, s := range h {
		lines[i] = s.String()
	}
	return strings.Join(lines, sep)
}

// String returns one step per line.
func (h Hint) String() string { return h.Join("\n") }

// Line returns all steps in a single line, for logs and notifications.
func (h Hint) Line() string { return h.Join(" · ") }

// MarshalText implements [encoding.TextMarshaler].
func (h Hint) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (h *Hint) UnmarshalText(text []byte) error {
	*h = Lines(string(text))
	return nil
}

// Stored is a [Hint] whose JSON is a list of steps, so that it keeps its actions.
type Stored Hint
