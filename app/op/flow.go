package op

import (
	"context"
	"errors"

	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/upstream"
)

// Flow wraps an operation as an interactive flow that can run on any front end.
func Flow(configFile string, do func(context.Context, *Session) error) ask.Flow {
	return func(ctx context.Context, f ask.Frontend) error {
		s := &Session{ConfigFile: configFile, Frontend: explainingFrontend{f}, Interactive: true, diskHolds: new(machine.DiskHolds)}
		defer s.diskHolds.Release()

		reportChangedSettings := s.WatchSettings()
		err := do(upstream.LongTask(ctx), s)
		reportChangedSettings()

		return flowError(err)
	}
}

// MachineFlow is like [Flow], for an operation on the machine that [Session.OpenToWrite] returns.
func MachineFlow(configFile string, do func(context.Context, *Session, *machine.Machine) error) ask.Flow {
	return Flow(configFile, func(ctx context.Context, s *Session) error {
		m, err := s.OpenToWrite()
		if err != nil {
			return err
		}
		return do(ctx, s, m)
	})
}

// flowError prepares an operation's error for display, adding advice for the user. It drops errors that only mark the
// result as incomplete, since [Session.ReportOutcome] has already shown them. If those were the only errors, it returns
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
