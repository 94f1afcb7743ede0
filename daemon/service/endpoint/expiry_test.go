package endpoint

import (
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/internal/problem"
	"coffer/proxy"
	"coffer/upstream"
)

func TestNewRulesShowWhatDeletesObjects(t *testing.T) {
	now := time.Now()
	rules := slices.Repeat([]proxy.Rule{{Expires: "unused delete markers", Set: now}}, 4)
	rules = append(rules,
		proxy.Rule{Expires: "objects after 1 day", Current: true, Set: now.Add(-time.Second)},
		proxy.Rule{Expires: "objects after 30 days", Current: true, Set: now.Add(-2 * newRulePeriod)})

	found := newRules("logs", rules, now)
	if len(found) != 1 {
		t.Fatalf("got %v", found)
	}
	text := found[0].Text
	if !strings.Contains(text, "after 1 day") || !strings.Contains(text, "2 other rules") || strings.Contains(text, "30 days") {
		t.Errorf("got %s", text)
	}
}

func TestOnlyDoubtfulClockIsWarning(t *testing.T) {
	for doubts, want := range map[bool]problem.Severity{false: problem.Info, true: problem.Warning} {
		found := clockProblem(proxy.BucketExpiry{Lag: 40 * 24 * time.Hour, DoubtsClock: doubts})
		if len(found) != 1 || found[0].Severity != want {
			t.Errorf("doubts %v: got %v", doubts, found)
		}
	}
}

// untouchableDrive is a cloud drive on which any request panics.
type untouchableDrive struct{ upstream.Backend }

func (untouchableDrive) EventuallyConsistent() bool { return true }

func TestCloudDriveIsNotAskedForItsTime(t *testing.T) {
	if skew, err := skewOf(t.Context(), untouchableDrive{}); skew != 0 || err != nil {
		t.Errorf("got %v, %v", skew, err)
	}
}
