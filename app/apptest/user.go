package apptest

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"

	"coffer/internal/ask"
)

// TitleTarget is the question for a new target.
const TitleTarget = "Where should the backups go?"

// User is the [ask.Frontend] of the tests. It answers each question with the function whose key is part of the title.
type User struct {
	T       *testing.T
	Answers Answers

	mu       sync.Mutex
	messages []ask.Message
}

// Answers maps parts of titles to what a [User] does on those screens.
type Answers map[string]Answer

// An Answer is what a [User] does on one screen.
type Answer func(ask.Screen) (ask.Answer, error)

// Ask implements [ask.Frontend].
func (u *User) Ask(_ context.Context, s ask.Screen) (ask.Answer, error) {
	if s.Mistake != nil {
		u.T.Fatalf("%q refuses the answer: %v", s.Title, s.Mistake)
	}
	for title, answer := range u.Answers {
		if strings.Contains(s.Title, title) {
			return answer(s)
		}
	}
	u.T.Fatalf("there is no answer to %q, which follows\n%s", s.Title, u.Transcript())
	return nil, nil
}

// Tell implements [ask.Frontend].
func (u *User) Tell(m ask.Message) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.messages = append(u.messages, m)
}

// Progress implements [ask.Frontend].
func (u *User) Progress(ask.Work) {}

// Transcript returns all messages as a terminal would show them.
func (u *User) Transcript() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	var b strings.Builder
	for _, m := range u.messages {
		fmt.Fprintln(&b, m)
	}
	return b.String()
}

// Pick chooses the first answer whose name contains name. "Yes" and "No" stand for accepting and declining.
func Pick(name string) Answer {
	value, isYesOrNo := ask.TypedYesOrNo(name)
	return func(s ask.Screen) (ask.Answer, error) {
		for _, c := range s.Choices() {
			if (isYesOrNo && c.Value == value) || (!isYesOrNo && strings.Contains(c.Name, name)) {
				return ask.Answer{c.Value}, nil
			}
		}
		return nil, fmt.Errorf("%q does not offer %q", s.Title, name)
	}
}

// Enter fills in the fields.
func Enter(texts ...string) Answer {
	return func(ask.Screen) (ask.Answer, error) { return texts, nil }
}

// Cancel stops the flow.
func Cancel(ask.Screen) (ask.Answer, error) { return nil, context.Canceled }

// Notepad is where a person copies the key or the card by hand.
type Notepad struct{ Lines []string }

// With adds the answers that write a page of the recovery sheet down, and type it back.
func (n *Notepad) With(answers Answers) Answers {
	all := Answers{
		"Make your recovery sheet": Pick("by hand"),
		"Keep a copy of your card": Pick("by hand"),
		"Write these": func(s ask.Screen) (ask.Answer, error) {
			n.Lines = nil
			for _, line := range s.Secret {
				n.Lines = append(n.Lines, line.Text)
			}
			return nil, nil
		},
		"from your paper": func(s ask.Screen) (ask.Answer, error) { return n.Lines[:len(s.Fields)], nil },
	}
	maps.Copy(all, answers)
	return all
}
