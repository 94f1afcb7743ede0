package app

import (
	"fmt"

	"coffer/backup/report"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/human"
	"coffer/internal/problem"
)

// tell reports a message with a hint, which may be nil.
func (a *App) tell(tone ask.Tone, text string, hint advice.Hint) {
	a.Frontend.Tell(ask.Message{Tone: tone, Text: text, Hint: hint})
}

// say shows an informational message that is part of the operation's result.
func (a *App) say(format string, args ...any) { a.tell(ask.Info, fmt.Sprintf(format, args...), nil) }

// detail shows an additional line under the previous message.
func (a *App) detail(format string, args ...any) {
	a.tell(ask.Detail, fmt.Sprintf(format, args...), nil)
}

// note shows a remark about work in progress, which is not part of the result.
func (a *App) note(format string, args ...any) {
	a.tell(ask.Commentary, fmt.Sprintf(format, args...), nil)
}

// warn shows a warning. Unlike [App.ReportGaps], it does not mark the result as incomplete.
func (a *App) warn(format string, args ...any) {
	a.tell(ask.Warning, fmt.Sprintf(format, args...), nil)
}

// tellPending reports something that has yet to happen.
func (a *App) tellPending(format string, args ...any) {
	a.tell(ask.Pending, fmt.Sprintf(format, args...), nil)
}

// suggest suggests what the user can do after the operation.
func (a *App) suggest(hint advice.Hint) { a.tell(ask.Next, "", hint) }

// Done shows a success message. Operations that can succeed partially use [App.reportOutcome] instead.
func (a *App) Done(format string, args ...any) { a.tell(ask.Done, fmt.Sprintf(format, args...), nil) }

// reportOutcome shows the outcome of an operation and the next steps. The first string is the message for full success. The
// second, which may be empty, is shown instead if gaps lists any problems. In that case conclude also shows the
// problems and returns the error from [App.ReportGaps].
func (a *App) reportOutcome(done, partly string, gaps []report.Gap, next ...advice.Step) error {
	if len(gaps) == 0 {
		a.tell(ask.Success, done, next)
		return nil
	}

	if partly != "" {
		a.tell(ask.Partial, partly, next)
	}
	return a.ReportGaps(gaps)
}

// ReportGaps shows a warning for each gap, that is, each reason why a result is incomplete. If there are any, it
// returns an error with the cause [Incomplete] or [Damaged], which [SplitGaps] recognizes as already reported.
func (a *App) ReportGaps(gaps []report.Gap) error {
	if len(gaps) == 0 {
		return nil
	}
	a.tellNotices(gaps)
	return ReportedGaps(report.Distinct(gaps))
}

// tellNotices shows each distinct notice as a warning.
func (a *App) tellNotices(notices []report.Gap) {
	tellEach(a, report.Distinct(notices), func(n report.Gap) { a.tell(ask.Warning, n.Text, n.Hint) })
}

// tellError reports an error that does not end the operation.
func (a *App) tellError(err error) {
	_, remedy := Explain(err)
	a.tell(ask.Failure, human.Sentence(err.Error()), remedy)
}

// tellProblems reports the results of checks.
func (a *App) tellProblems(all problem.List) {
	for _, p := range all {
		a.tell(ToneOf(p), p.Text, p.Hint)
	}
}

// ToneOf returns the tone in which the result of a check is presented.
func ToneOf(p problem.Problem) ask.Tone {
	switch p.Severity {
	case problem.Passed:
		return ask.Done
	case problem.Info:
		return ask.Pending
	}
	return ask.Warning
}

// maxListed limits the length of a list of problems.
const maxListed = 100

// tellEach calls tell for the first maxListed elements of all, and then reports how many more there are.
func tellEach[T any](a *App, all []T, tell func(T)) {
	for _, x := range all[:min(len(all), maxListed)] {
		tell(x)
	}
	if more := len(all) - maxListed; more > 0 {
		a.warn("... and %d more", more)
	}
}
