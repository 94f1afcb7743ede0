package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"coffer/backup/report"
	"coffer/internal/human"
)

// tick marks a result without gaps, and a check in a list that has found nothing wrong.
const tick = "✓"

// outcome is the part of a JSON result that says whether the result is complete.
type outcome struct {
	OK   bool         `json:"ok"` // there are no gaps
	Gaps []report.Gap `json:"gaps"`
}

func outcomeOf(gaps []report.Gap) outcome {
	return outcome{OK: len(gaps) == 0, Gaps: report.Distinct(gaps)}
}

// gapsError means that a result has gaps. The command has already printed them.
type gapsError struct{ gaps []report.Gap }

func (e *gapsError) Error() string { return e.gaps[0].Text }

// Unwrap returns the error that decides the exit status.
func (e *gapsError) Unwrap() error {
	if slices.ContainsFunc(e.gaps, func(g report.Gap) bool { return g.Kind == report.Damage }) {
		return errDamaged
	}
	return errIncomplete
}

// conclude reports the result of a command, or of one of its parts. Without gaps, it prints done with a tick.
// Otherwise, it prints partly, unless that is empty, and then each gap. The error then gives the exit status 3, or 16
// for damage.
func (a *app) conclude(done, partly string, gaps []report.Gap) error {
	if len(gaps) == 0 {
		a.done("%s", done)
		return nil
	}

	if partly != "" {
		a.printText("%s", partly)
	}
	gaps = report.Distinct(gaps)
	list(a, gaps, func(g report.Gap) {
		a.note("! %s", g.Text)
		for line := range strings.Lines(g.Hint) {
			a.note("  %s", strings.TrimSpace(line))
		}
	})
	return &gapsError{gaps}
}

// done concludes a step that either works completely or fails, and so cannot have gaps.
func (a *app) done(format string, args ...any) {
	a.printText("%s %s", tick, fmt.Sprintf(format, args...))
}

// splitGaps separates the gaps in err, which [app.conclude] has already printed, from the other errors. It looks inside
// the results of [errors.Join].
func splitGaps(err error) (gaps []report.Gap, rest []error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && is[*gapsError](err) {
		for _, part := range joined.Unwrap() {
			more, others := splitGaps(part)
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

// outcomeAfter returns the outcome of a command that ends with err. A step that has failed is a gap, too.
func outcomeAfter(err error) outcome {
	gaps, rest := splitGaps(err)
	for _, failure := range rest {
		gaps = append(gaps, gapOf("failed", failure))
	}
	return outcomeOf(gaps)
}

// gapOf describes an error as a gap. Damage and the backups of a newer coffer have their own kinds.
func gapOf(kind string, err error) report.Gap {
	code, remedy := explain(err)
	if code == exitDamaged {
		kind = report.Damage
	} else if errors.Is(err, report.ErrVersion) {
		kind = report.NewerFormat
	}
	return report.Gap{Kind: kind, Text: human.Sentence(err.Error()), Hint: remedy}
}
