package op

import (
	"errors"
	"slices"

	"coffer/backup/report"
	"coffer/internal/human"
)

// Outcome is the part of a JSON result that says whether the result is complete.
type Outcome struct {
	OK   bool         `json:"ok"` // there are no gaps
	Gaps []report.Gap `json:"gaps"`
}

// OutcomeOf returns the outcome of an operation with these gaps.
func OutcomeOf(gaps []report.Gap) Outcome {
	return Outcome{OK: len(gaps) == 0, Gaps: report.Distinct(gaps)}
}

// gapsError indicates an incomplete result. The reasons (gaps) have already been shown to the user.
type gapsError struct{ gaps []report.Gap }

// ReportedGaps returns the error of an operation that has shown these gaps, of which there must be at least one.
func ReportedGaps(gaps []report.Gap) error { return &gapsError{gaps} }

func (e *gapsError) Error() string { return e.gaps[0].Text }

// Unwrap returns the error that decides the exit status.
func (e *gapsError) Unwrap() error {
	if slices.ContainsFunc(e.gaps, func(g report.Gap) bool { return g.Kind == report.Damage }) {
		return ErrDamaged
	}
	return ErrIncomplete
}

// SplitGaps splits err into gaps (reasons why a result is incomplete) and other errors. [Session.ReportOutcome] has already
// shown the gaps to the user. SplitGaps looks inside errors created by [errors.Join].
func SplitGaps(err error) (gaps []report.Gap, rest []error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && is[*gapsError](err) {
		for _, part := range joined.Unwrap() {
			more, others := SplitGaps(part)
			gaps = append(gaps, more...)
			rest = append(rest, others...)
		}
		return gaps, rest
	}

	if found, ok := errors.AsType[*gapsError](err); ok {
		return found.gaps, nil
	}
	if err != nil {
		rest = append(rest, err)
	}
	return nil, rest
}

// OutcomeFromError returns the [Outcome] of a command that ended with err. A failed step is listed as one more reason why
// the result is incomplete.
func OutcomeFromError(err error) Outcome {
	gaps, rest := SplitGaps(err)
	for _, failure := range rest {
		gaps = append(gaps, GapFromError(report.Failed, failure))
	}
	return OutcomeOf(gaps)
}

// GapFromError converts err to a [report.Gap] of the given kind. If err indicates damage or a newer format, the kind is
// [report.Damage] or [report.NewerFormat] instead.
func GapFromError(kind report.GapKind, err error) report.Gap {
	cause, remedy := Explain(err)
	if cause == Damaged {
		kind = report.Damage
	} else if errors.Is(err, report.ErrVersion) {
		kind = report.NewerFormat
	}
	return report.Gap{Kind: kind, Text: human.Sentence(err.Error()), Hint: remedy}
}
