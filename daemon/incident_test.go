package daemon

import (
	"slices"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/internal/problem"
)

// Guesses enter the activity log without a grace period, and again when there are more of them.
func TestNewIncidents(t *testing.T) {
	var s state
	var logged []string
	for i, text := range []string{"1 guess", "1 guess", "3 guesses", "", "1 guess"} {
		found := problem.List{{ID: "other", Text: "no incident"}}
		if text != "" {
			found = append(found, problem.Problem{ID: "vault", Text: text, Timing: problem.Timing{Incident: true}})
		}
		for _, p := range s.newIncidents(found) {
			logged = append(logged, p.Text)
		}
		s.updateProblems(found, time.Duration(i+1)*time.Minute, config.Notify{After: config.Duration(time.Hour)})
	}
	if want := []string{"1 guess", "3 guesses", "1 guess"}; !slices.Equal(logged, want) {
		t.Errorf("got %q, want %q", logged, want)
	}
}
