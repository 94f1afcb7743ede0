package service

import (
	"strings"
	"testing"
)

// TestServiceFailureMessage: if another service of the user runs, the message does not say that nothing is backed up.
func TestServiceFailureMessage(t *testing.T) {
	for status, want := range map[string]string{"": "nothing is being backed up.", "1": "nothing is being backed up.", "75": "The first one is still running."} {
		t.Setenv("MONITOR_EXIT_STATUS", status)
		if p := serviceFailure(); !strings.HasSuffix(p.Text, want) {
			t.Errorf("status %q: got %+v", status, p)
		}
	}
}
