package ask

import (
	"context"
	"errors"
	"slices"
)

// Step is a repeatable part of a flow. Its side effects must be safe to leave behind if the flow is interrupted.
type Step struct {
	Name  string // for the user, such as "Backup disk"; steps without names are a part of the step around them
	About string // a few words below the name; may be empty
	Run   func(context.Context) error
}

// Stage is what the user sees of a [Step].
type Stage struct{ Name, About string }

// position is the state of [Steps].
type position struct {
	outer         *position // the steps around these steps, or nil
	stages        []Stage
	step          int
	firstTitle    string // the title of the first question in the running step
	answered      bool   // the running step has received an answer
	answeredSteps []int  // the earlier steps that have received an answer
	backDisabled  bool
}

type positionKey struct{}

// positionOf returns the wizard's navigation state, which [Steps] stores in ctx. Outside a Steps call it returns an
// empty state, in which there is no earlier question to go back to.
func positionOf(ctx context.Context) *position {
	if p, ok := ctx.Value(positionKey{}).(*position); ok {
		return p
	}
	return new(position)
}

// mayGoBack reports whether the wizard should offer Back. That requires an earlier answered question, possibly in an
// enclosing [Steps] call. Questions locked by [DisableBack] do not count.
func (p *position) mayGoBack() bool {
	if p == nil || p.backDisabled {
		return false
	}
	return p.answered || len(p.answeredSteps) > 0 || p.outer.mayGoBack()
}

// namedSteps returns the steps to display and the index of the current step. Calls to [Steps] can be nested, so
// it uses the innermost call whose steps have names.
func (p *position) namedSteps() (stages []Stage, step int) {
	for ; p != nil; p = p.outer {
		if slices.ContainsFunc(p.stages, func(s Stage) bool { return s.Name != "" }) {
			return p.stages, p.step
		}
	}
	return nil, 0
}

// arriveAt notes that the wizard is about to show the question with the given title. If a step has looped around to its
// first question, the step counts as unanswered again. Back then leads to the previous step instead of repeating the
// question.
func (p *position) arriveAt(title string) {
	for ; p != nil; p = p.outer {
		if p.firstTitle == "" {
			p.firstTitle = title
		}
		if p.firstTitle == title {
			p.answered = false
		}
	}
}

// Steps runs the steps of a wizard in order and handles Back. Back restarts the current step or, from its first
// question, returns to the last step that asked something. Answers are never replayed, because that could use up a
// password attempt.
//
// Calls may be nested, and Back can lead out to the enclosing call. It never returns to a question asked before
// [DisableBack].
func Steps(ctx context.Context, steps ...Step) error {
	outer := positionOf(ctx)
	p := &position{outer: outer}
	for _, s := range steps {
		p.stages = append(p.stages, Stage{s.Name, s.About})
	}
	ctx = context.WithValue(ctx, positionKey{}, p)

	for p.step < len(steps) {
		p.firstTitle = ""
		p.answered = false
		err := steps[p.step].Run(ctx)
		back := errors.Is(err, ErrBack) && !p.backDisabled
		switch {
		case back && p.answered:
			// Restart the current step.
		case back && len(p.answeredSteps) > 0:
			last := len(p.answeredSteps) - 1
			p.step = p.answeredSteps[last]
			p.answeredSteps = p.answeredSteps[:last]

		// These steps have no earlier question, so the outer steps go back.
		case back:
			return err
		case err != nil:
			outer.answered = outer.answered || p.answered || len(p.answeredSteps) > 0
			return err
		default:
			if p.answered {
				p.answeredSteps = append(p.answeredSteps, p.step)
			}
			p.step++
		}
	}

	// An answer in these steps is also an answer in the outer step that runs them.
	outer.answered = outer.answered || len(p.answeredSteps) > 0
	return nil
}

// DisableBack disables Back for all [Steps] calls in progress. Call it whenever a flow does something that cannot be
// repeated, such as redeeming an invitation.
func DisableBack(ctx context.Context) {
	for p := positionOf(ctx); p != nil; p = p.outer {
		p.backDisabled = true
	}
}
