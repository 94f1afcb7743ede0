package app

import (
	"context"
	"errors"
	"strings"

	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/upstream"
)

// ask asks q through the front end.
func (a *App) ask(ctx context.Context, q ask.Question) (ask.Answer, error) {
	return ask.Ask(ctx, a.Frontend, q)
}

// pick asks the user to select one of choices and returns its value.
func (a *App) pick(ctx context.Context, title, text string, choices ...ask.Choice) (string, error) {
	answer, err := a.ask(ctx, ask.Question{Title: title, Text: text, Choices: ask.FixedChoices(choices...)})
	return answer.First(), err
}

// askField asks a question with a single input field. title may be empty.
func (a *App) askField(ctx context.Context, title string, field ask.Field) (string, error) {
	answer, err := a.ask(ctx, ask.Question{Title: title, Fields: []ask.Field{field}})
	return answer.First(), err
}

// confirm asks whether to take a step, and suggests taking it. The first line of question is the title, and further lines
// are the text. accept and decline are the labels of an [ask.Decision].
func (a *App) confirm(ctx context.Context, accept, decline, question string) (bool, error) {
	title, text, _ := strings.Cut(question, "\n")
	return ask.Decide(ctx, a.Frontend, ask.Decision{Title: title, Text: text, Accept: accept, Decline: decline})
}

// confirmRisky is like [App.confirm], but suggests declining because the step is risky.
func (a *App) confirmRisky(ctx context.Context, accept, decline, question string) (bool, error) {
	title, text, _ := strings.Cut(question, "\n")
	return ask.Decide(ctx, a.Frontend, ask.Decision{Title: title, Text: text, Accept: accept, Decline: decline, Risky: true})
}

// suggested marks c as the choice that coffer recommends.
func suggested(c ask.Choice) ask.Choice {
	c.Suggested = true
	return c
}

// required validates that a field is not empty.
func required(text string) error {
	if text == "" {
		return errors.New("this field is empty")
	}
	return nil
}

// showStatus displays a status message for a slow step, which stays until the next question.
func (a *App) showStatus(what string) { a.Frontend.Progress(ask.Work{What: what}) }

// Flow wraps an operation as an interactive flow that can run on any front end.
func Flow(configFile string, do func(*App, context.Context) error) ask.Flow {
	return func(ctx context.Context, f ask.Frontend) error {
		a := &App{ConfigFile: configFile, Frontend: explainingFrontend{f}, Interactive: true, diskHolds: new(machine.DiskHolds)}
		defer a.diskHolds.Release()

		reportChangedSettings := a.WatchSettings()
		err := do(a, upstream.LongTask(ctx))
		reportChangedSettings()

		return flowError(err)
	}
}

// flowError prepares an operation's error for display, adding advice for the user. It drops errors that only mark the
// result as incomplete, since [App.reportOutcome] has already shown them. If those were the only errors, it returns
// [ask.ErrIncomplete].
func flowError(err error) error {
	gaps, failures := SplitGaps(err)
	if len(gaps) > 0 && len(failures) == 0 {
		return ask.ErrIncomplete
	}
	return WithRemedy(errors.Join(failures...))
}

// WithRemedy attaches to err the same advice that the CLI would print below it. err may be nil.
func WithRemedy(err error) error {
	if _, remedy := Explain(err); err != nil && len(remedy) > 0 {
		return errhint.Advise(err, remedy)
	}
	return err
}

// explainingFrontend wraps a front end to attach a remedy to each input error.
type explainingFrontend struct{ ask.Frontend }

// Ask implements [ask.Frontend].
func (f explainingFrontend) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	s.Mistake = WithRemedy(s.Mistake)
	return f.Frontend.Ask(ctx, s)
}
