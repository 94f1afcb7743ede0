package human

import (
	"strings"
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "250ms": 250 * time.Millisecond, "5 s": 5 * time.Second, "90m": 90 * time.Minute, "1h30m": 90 * time.Minute,
		" 1 Hour 30 mins ": 90 * time.Minute, "1d": OneDay, "1D": OneDay, "1.5d": 36 * time.Hour, "1d12h": 36 * time.Hour,
		"2\u00a0weeks": 14 * OneDay, "12mo": OneYear, "12 months": OneYear, "1y6mo": 18 * OneMonth, "999999d": 106751 * OneDay,
		"200y200y": 292 * OneYear,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}

	for want, texts := range map[string][]string{
		"is not a duration": {"", "3", "d", "-5s", "-1w", "1h30", "1,5d", "1.000d", "5 ms", "2 moons", "1d ago"},
		"minutes or months": {"6M", "1y6m", "6m 1y"},
	} {
		for _, text := range texts {
			if got, err := ParseDuration(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, %v, want %q", text, got, err, want)
			}
		}
	}
}
