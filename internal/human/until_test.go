package human

import (
	"testing"
	"time"
)

func TestParseUntil(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 12, 20, 9, 30, 0, 0, berlin) // a Sunday
	for s, want := range map[string]string{
		"09:12": "2026-12-20 09:13", "18:40": "2026-12-19 18:41", "today 09:12": "2026-12-20 09:13", "today 09:12:59": "2026-12-20 09:13", "today": "2026-12-21 00:00",
		"yesterday": "2026-12-20 00:00", "Yesterday 18:40": "2026-12-19 18:41", "Thursday 18:40": "2026-12-17 18:41", "Sunday": "2026-12-21 00:00",
		"3 December 14:02": "2026-12-03 14:03", "24 December": "2025-12-25 00:00", "2026-12-03": "2026-12-04 00:00", "2026-12-03 14:02": "2026-12-03 14:03",
		"2 January 2024": "2024-01-03 00:00", "2026-10-25": "2026-10-26 00:00", // 25 hours
		"2 days ago": "2026-12-19 00:00", "2d": "2026-12-19 00:00", "2 Days ago 18:40": "2026-12-18 18:41", "last week": "2026-12-14 00:00", "a month ago": "2026-11-21 00:00",
		"last Sunday": "2026-12-14 00:00", "last Saturday": "2026-12-20 00:00", "last year": "2025-12-21 00:00",
		"29 February": "2024-03-01 00:00",
	} {
		got, err := ParseUntil(s, now)
		if got = got.Add(1); err != nil || got.Format("2006-01-02 15:04") != want || got.Nanosecond() != 0 {
			t.Errorf("%q: got %v, %v, want %s", s, got, err, want)
		}
	}
	for _, s := range []string{"", "soon", "25:00", "2026-13-01", "31 February", "10", "m", "10ms", "5 minutes ago 18:40", "ago", "last"} {
		if got, err := ParseUntil(s, now); err == nil {
			t.Errorf("%q: got %v", s, got)
		}
	}
}

// coffer prints the age of a version, such as "5 minutes ago". Typing this text selects the version.
func TestParseAgo(t *testing.T) {
	now := time.Date(2026, 12, 20, 9, 30, 30, 0, time.Local)
	for _, back := range []time.Duration{0, 59 * time.Second, time.Minute, 6*time.Minute - 1, 59 * time.Minute, time.Hour} {
		made := now.Add(-back)
		if until, err := ParseUntil(Ago(made, now), now); err != nil || until.Before(made) {
			t.Errorf("%q: got %v, %v, want %v", Ago(made, now), until, err, made)
		}
	}
	for s, back := range map[string]time.Duration{"10m": 10 * time.Minute, "10 min": 10 * time.Minute, "an hour ago": time.Hour, "48h": 48 * time.Hour} {
		if until, err := ParseUntil(s, now); err != nil || !until.Equal(now.Add(-back)) {
			t.Errorf("%q: got %v, %v", s, until, err)
		}
	}
}

// ParseUntil can tell the results of Moments apart, even if two versions are from the same minute.
func TestTimes(t *testing.T) {
	now := time.Date(2026, 12, 20, 9, 30, 30, 0, time.Local)
	list := []time.Time{now, now.Add(-20 * time.Hour), now.Add(-20*time.Hour - 10*time.Second), now.AddDate(-2, 0, 0), now.AddDate(-2, 0, 0).Add(-time.Minute)}
	for i, text := range Times(list, now) {
		until, err := ParseUntil(text, now)
		if err != nil || until.Before(list[i]) || i > 0 && !until.Before(list[i-1]) {
			t.Errorf("%q: got %v, %v, want %v", text, until, err, list[i])
		}
	}
	if got := Times(list, now); got[0] != "today 09:30" || got[1] != "yesterday 13:30:30" || got[2] != "yesterday 13:30:20" {
		t.Errorf("got %q", got)
	}
}

func TestParseUntilInShorterMonth(t *testing.T) {
	for _, tt := range []struct{ today, typed, want string }{
		{"2027-03-31", "1 month ago", "2027-02-28"},
		{"2027-03-31", "2 months ago", "2027-01-31"},
		{"2028-02-29", "last year", "2027-02-28"},
	} {
		now, _ := time.Parse(time.DateOnly, tt.today)
		if got, err := ParseUntil(tt.typed, now); err != nil || got.Format(time.DateOnly) != tt.want {
			t.Errorf("%+v: got %v, %v", tt, got, err)
		}
	}
}
