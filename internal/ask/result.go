package ask

import (
	"context"
	"errors"
	"slices"
	"sync"

	"coffer/internal/action"
	"coffer/internal/advice"
)

// Message is something that a flow tells the user. It must not contain a secret if the flow runs in the web UI.
type Message struct {
	Tone Tone
	Text string
	Hint advice.Hint // what the user can do about it
}

// Tone classifies a [Message], so that a front end can present it without parsing its text.
type Tone int

// The tones of messages.
const (
	Info       Tone = iota // a fact about the result
	Detail                 // a detail that continues the previous message
	Commentary             // commentary on the running work, which is not part of the result
	Done                   // a part of the work has succeeded
	Pending                // something has yet to happen, which needs no action
	Warning                // a risk, or a gap in the result
	Failure                // an error that has not ended the flow
	Next                   // only a hint, with steps that can follow the flow
	Success                // the outcome of a flow without gaps
	Partial                // the outcome of a flow with gaps, which follow as warnings
)

// IsProblem reports whether m is a warning or a failure.
func (m Message) IsProblem() bool { return m.Tone == Warning || m.Tone == Failure }

// Distinct returns messages without those that repeat an earlier one.
func Distinct(messages []Message) (all []Message) {
	type key struct {
		tone       Tone
		text, hint string
	}
	seen := make(map[key]bool)
	for _, m := range messages {
		if k := (key{m.Tone, m.Text, m.Hint.String()}); !seen[k] {
			seen[k] = true
			all = append(all, m)
		}
	}
	return all
}

// Result sums up a flow for a front end that shows one screen at a time.
type Result struct {
	// Headline is the last outcome that the flow reported, or else its last message with the tone Done. It may be
	// empty.
	Headline string
	Partial  bool // the headline announces the gaps among the warnings

	Warnings []Message   // all warnings, and the failures since the last question, each once
	Details  []Message   // other messages since its last question
	Next     advice.Hint // the steps that belong to no warning, each once
}

// Offers reports whether the result suggests the given action, either as a next step or in the hint of a warning.
func (r Result) Offers(a action.Action) bool {
	return r.Next.Offers(a) || slices.ContainsFunc(r.Warnings, func(m Message) bool { return m.Hint.Offers(a) })
}

// Run runs flow on the front end f and summarizes its messages. The result is valid even if the flow fails.
func Run(ctx context.Context, flow Flow, f Frontend) (Result, error) {
	r := &recorder{Frontend: f, askedAt: make(map[string]int)}
	err := flow(ctx, r)
	return r.result(), err
}

// recorder is a [Frontend] that records the messages it forwards.
type recorder struct {
	Frontend

	mu          sync.Mutex
	messages    []Message
	lastAskedAt int            // how many messages precede the last question
	askedAt     map[string]int // how many precede each question, by its title
	wentBack    bool           // Back was the answer to the last question
}

// Tell implements [Frontend].
func (r *recorder) Tell(m Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, m)
	r.Frontend.Tell(m)
}

// Ask implements [Frontend].
func (r *recorder) Ask(ctx context.Context, s Screen) (Answer, error) {
	r.arriveAt(s.Title)
	answer, err := r.Frontend.Ask(ctx, s)
	r.wentBack = errors.Is(err, ErrBack)
	return answer, err
}

// arriveAt marks where the question with the given title appears in the recorded messages. If the user has returned to
// the question with Back, it discards the messages from the undone steps.
func (r *recorder) arriveAt(title string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n, asked := r.askedAt[title]; asked && r.wentBack && n < r.lastAskedAt {
		r.messages = slices.Delete(r.messages, n, r.lastAskedAt)
	}
	r.lastAskedAt = len(r.messages)
	r.askedAt[title] = r.lastAskedAt
}

func (r *recorder) result() (result Result) {
	r.mu.Lock()
	defer r.mu.Unlock()

	headline := headlineOf(r.messages)
	for i, m := range r.messages {
		switch {
		case m.Tone == Failure && i < r.lastAskedAt:
			// The flow recovered from this failure by asking another question.
			continue
		case m.IsProblem():
			result.Warnings = append(result.Warnings, m)
			continue
		case m.Tone == Commentary:
			continue
		case i == headline:
			result.Headline, result.Partial = m.Text, m.Tone == Partial
		case i >= r.lastAskedAt && m.Text != "":
			result.Details = append(result.Details, Message{Tone: m.Tone, Text: m.Text})
		}

		for _, step := range m.Hint {
			if !slices.ContainsFunc(result.Next, func(s advice.Step) bool { return s.String() == step.String() }) {
				result.Next = append(result.Next, step)
			}
		}
	}
	result.Warnings = Distinct(result.Warnings)
	result.Details = Distinct(result.Details)
	return result
}

// headlineOf returns the index of the message for [Result.Headline], or -1.
func headlineOf(messages []Message) int {
	lastDone := -1
	for i, m := range slices.Backward(messages) {
		if m.Tone == Success || m.Tone == Partial {
			return i
		}
		if m.Tone == Done {
			lastDone = max(lastDone, i)
		}
	}
	return lastDone
}
