package limit

import (
	"testing"
	"time"
)

// TestTimeWindows: a limit applies only at its hours, which may include midnight.
func TestTimeWindows(t *testing.T) {
	day := Window{From: 8 * time.Hour, To: 18 * time.Hour}
	night := Window{From: 22 * time.Hour, To: 6 * time.Hour}
	for _, tt := range []struct {
		at         time.Duration
		day, night bool
	}{
		{0, false, true}, {6*time.Hour - 1, false, true}, {6 * time.Hour, false, false}, {8 * time.Hour, true, false},
		{18*time.Hour - 1, true, false}, {18 * time.Hour, false, false}, {22 * time.Hour, false, true},
	} {
		if got := day.contains(tt.at); got != tt.day {
			t.Errorf("day at %v: %t", tt.at, got)
		}
		if got := night.contains(tt.at); got != tt.night {
			t.Errorf("night at %v: %t", tt.at, got)
		}
	}
}
