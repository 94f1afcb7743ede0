package service

import (
	"strings"
	"testing"
)

// TestFailure: if another service of the user runs, the message does not say that nothing is backed up.
func TestFailure(t *testing.T) {
	for status, want := range map[string]string{"": "nothing is backed up.", "1": "nothing is backed up.", "75": "The first one continues."} {
		t.Setenv("MONITOR_EXIT_STATUS", status)
		if p := serviceFailure(); !strings.HasSuffix(p.Text, want) {
			t.Errorf("status %q: got %+v", status, p)
		}
	}
}
