package op

import (
	"context"
	"errors"
	"strings"

	"coffer/internal/ask"
)

// Ask asks q through the front end.
func (s *Session) Ask(ctx context.Context, q ask.Question) (ask.Answer, error) {
	return ask.Ask(ctx, s.Frontend, q)
}

// Pick asks the user to select one of choices and returns its value.
func (s *Session) Pick(ctx context.Context, title, text string, choices ...ask.Choice) (string, error) {
	answer, err := s.Ask(ctx, ask.Question{Title: title, Text: text, Choices: ask.FixedChoices(choices...)})
	return answer.First(), err
}

// AskField asks a question with a single input field. title may be empty.
func (s *Session) AskField(ctx context.Context, title string, field ask.Field) (string, error) {
	answer, err := s.Ask(ctx, ask.Question{Title: title, Fields: []ask.Field{field}})
	return answer.First(), err
}

// Confirm asks whether to take a step, and suggests taking it. The first line of question is the title, and further lines
// are the text. accept and decline are the labels of an [ask.Decision].
func (s *Session) Confirm(ctx context.Context, accept, decline, question string) (bool, error) {
	title, text, _ := strings.Cut(question, "\n")
	return ask.Decide(ctx, s.Frontend, ask.Decision{Title: title, Text: text, Accept: accept, Decline: decline})
}

// ConfirmRisky is like [Session.Confirm], but suggests declining because the step is risky.
func (s *Session) ConfirmRisky(ctx context.Context, accept, decline, question string) (bool, error) {
	title, text, _ := strings.Cut(question, "\n")
	return ask.Decide(ctx, s.Frontend, ask.Decision{Title: title, Text: text, Accept: accept, Decline: decline, Risky: true})
}

// Required validates that a field is not empty.
func Required(text string) error {
	if text == "" {
		return errors.New("this field is empty")
	}
	return nil
}

// ShowStatus displays a status message for a slow step, which stays until the next question.
func (s *Session) ShowStatus(what string) { s.Frontend.Progress(ask.Work{What: what}) }
