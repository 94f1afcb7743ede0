package main

import (
	"errors"
	"slices"
	"strings"

	"coffer/backup"
	"coffer/backup/report"
)

// outcome is the part of a JSON result that says whether the result is complete.
type outcome struct {
	OK   bool         `json:"ok"` // there are no gaps
	Gaps []backup.Gap `json:"gaps"`
}

func outcomeOf(gaps []backup.Gap) outcome {
	return outcome{OK: len(gaps) == 0, Gaps: report.Distinct(gaps)}
}

// gapsError means that a result has gaps. The command has already printed them.
type gapsError struct{ gaps []backup.Gap }

func (e *gapsError) Error() string { return e.gaps[0].Text }

// Unwrap returns the error that decides the exit status.
func (e *gapsError) Unwrap() error {
	if slices.ContainsFunc(e.gaps, func(g backup.Gap) bool { return g.Kind == report.Damage }) {
		return errDamaged
	}
	return errIncomplete
}

// conclude reports the result of a command, or of one of its parts. Without gaps, it prints done with a tick. Otherwise,
// it prints partly, unless that is empty, and then each gap. The error then gives the exit status 3, or 16 for damage.
func (a *app) conclude(done, partly string, gaps []backup.Gap) error {
	if len(gaps) == 0 {
		a.printText("✓ %s", done)
		return nil
	}

	if partly != "" {
		a.printText("%s", partly)
	}
	gaps = report.Distinct(gaps)
	list(a, gaps, func(g backup.Gap) {
		a.note("! %s", g.Text)
		for line := range strings.Lines(g.Hint) {
			a.note("  %s", strings.TrimSpace(line))
		}
	})
	return &gapsError{gaps}
}

// onlyGaps reports whether err consists of gaps, so that nothing is left to print.
func onlyGaps(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(e error) bool { return !onlyGaps(e) })
	}
	return errors.As(err, new(*gapsError))
}
