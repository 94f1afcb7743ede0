package op

import (
	"fmt"
	"strings"

	"coffer/backup/report"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/human"
	"coffer/internal/problem"
)

// Tell reports a message with a hint, which may be nil.
func (s *Session) Tell(tone ask.Tone, text string, hint advice.Hint) {
	s.Frontend.Tell(ask.Message{Tone: tone, Text: text, Hint: hint})
}

// Say shows an informational message that is part of the operation's result.
func (s *Session) Say(format string, args ...any) {
	s.Tell(ask.Info, fmt.Sprintf(format, args...), nil)
}

// Detail shows an additional line under the previous message.
func (s *Session) Detail(format string, args ...any) {
	s.Tell(ask.Detail, fmt.Sprintf(format, args...), nil)
}

// Note shows a remark about work in progress, which is not part of the result.
func (s *Session) Note(format string, args ...any) {
	s.Tell(ask.Commentary, fmt.Sprintf(format, args...), nil)
}

// Warn shows a warning. Unlike [Session.ReportGaps], it does not mark the result as incomplete.
func (s *Session) Warn(format string, args ...any) {
	s.Tell(ask.Warning, fmt.Sprintf(format, args...), nil)
}

// TellPending reports something that has yet to happen.
func (s *Session) TellPending(format string, args ...any) {
	s.Tell(ask.Pending, fmt.Sprintf(format, args...), nil)
}

// Suggest suggests what the user can do after the operation.
func (s *Session) Suggest(hint advice.Hint) { s.Tell(ask.Next, "", hint) }

// Done shows a success message. Operations that can succeed partially use [Session.ReportOutcome] instead.
func (s *Session) Done(format string, args ...any) {
	s.Tell(ask.Done, fmt.Sprintf(format, args...), nil)
}

// ReportOutcome shows the outcome of an operation and the next steps. done is the message for full success. If there are
// gaps, it shows partly instead, which may be empty, and returns the error of [Session.ReportGaps].
func (s *Session) ReportOutcome(done, partly string, gaps []report.Gap, next ...advice.Step) error {
	if len(gaps) == 0 {
		s.Tell(ask.Success, done, next)
		return nil
	}

	if partly != "" {
		s.Tell(ask.Partial, partly, next)
	}
	return s.ReportGaps(gaps)
}

// ReportGaps shows a warning for each gap, that is, each reason why a result is incomplete. If there are any, it
// returns an error with the cause [Incomplete] or [Damaged], which [SplitGaps] recognizes as already reported.
func (s *Session) ReportGaps(gaps []report.Gap) error {
	if len(gaps) == 0 {
		return nil
	}
	s.TellNotices(gaps)
	return ReportedGaps(report.Distinct(gaps))
}

// TellNotices shows each distinct notice as a warning.
func (s *Session) TellNotices(notices []report.Gap) {
	TellEach(s, report.Distinct(notices), func(n report.Gap) { s.Tell(ask.Warning, n.Text, n.Hint) })
}

// TellError reports an error that does not end the operation.
func (s *Session) TellError(err error) {
	_, remedy := Explain(err)
	s.Tell(ask.Failure, human.Sentence(err.Error()), remedy)
}

// TellProblems reports the results of checks.
func (s *Session) TellProblems(all problem.List) {
	for _, p := range all {
		s.Tell(ToneOf(p), p.Text, p.Hint)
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

// MaxListed limits the length of a list of problems.
const MaxListed = 100

// TellEach calls tell for the first MaxListed elements of all, and then reports how many more there are.
func TellEach[T any](s *Session, all []T, tell func(T)) {
	for _, x := range all[:min(len(all), MaxListed)] {
		tell(x)
	}
	if more := len(all) - MaxListed; more > 0 {
		s.Warn("... and %d more", more)
	}
}

// FileWarnings returns one message per distinct warning. Each mentions only the first file, because thousands may be
// affected.
func FileWarnings(warnings []report.FileError) (messages []ask.Message) {
	var firstOfEach []report.FileError
	count := make(map[string]int)
	for _, w := range warnings {
		count[w.Err]++
		if count[w.Err] == 1 {
			firstOfEach = append(firstOfEach, w)
		}
	}

	for _, w := range firstOfEach {
		name := config.FolderName(w.Path)
		if more := count[w.Err] - 1; more > 0 {
			name += fmt.Sprintf(" and %d more", more)
		}
		text := name + ": " + strings.ReplaceAll(w.Err, "\n", "; ")
		messages = append(messages, ask.Message{Tone: ask.Warning, Text: text})
	}
	return messages
}
