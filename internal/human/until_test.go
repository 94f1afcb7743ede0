package human

import (
	"strings"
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

		"yesterday 3pm": "2026-12-19 15:01", "yesterday at 3:15 P.M.": "2026-12-19 15:16", "3 PM yesterday": "2026-12-19 15:01", "12am": "2026-12-20 00:01",
		"2026-12-03T15:00": "2026-12-03 15:01", "2026-12-03T15:00:59": "2026-12-03 15:01", "2026-12-03T15:00Z": "2026-12-03 16:01",
		"2026-12-03 15:00:59 -0500": "2026-12-03 21:01", "2026-12-03 15:00 +02": "2026-12-03 14:01", "2026-12-03 3pm UTC": "2026-12-03 16:01",
		"December 3": "2026-12-04 00:00", "3 Dec": "2026-12-04 00:00", "Dec 3rd, 2025": "2025-12-04 00:00", "3. December": "2026-12-04 00:00",
		"2026/12/3": "2026-12-04 00:00", " 2026-12-03\u00a014:02\r\n": "2026-12-03 14:03", "Thu 18:40": "2026-12-17 18:41", "2mo": "2026-10-21 00:00",
	} {
		got, err := ParseUntil(s, now)
		if got = got.Add(1).In(berlin); err != nil || got.Format("2006-01-02 15:04") != want || got.Nanosecond() != 0 {
			t.Errorf("%q: got %v, %v, want %s", s, got, err, want)
		}
	}
	for _, s := range []string{"", "soon", "25:00", "2026-13-01", "31 February", "10", "m", "10ms", "5 minutes ago 18:40", "ago", "last", "yesterday 3", "13pm", "at", "3pm 4pm", "15:00 EST"} {
		if got, err := ParseUntil(s, now); err == nil {
			t.Errorf("%q: got %v", s, got)
		}
	}
}

func TestParseUntilNamesCause(t *testing.T) {
	now := time.Date(2027, 1, 9, 9, 30, 0, 0, time.UTC)
	for want, texts := range map[string][]string{
		"is in the future: this computer's clock says 9 January 2027 09:30": {
			"2027-12-28", "2027-01-10", "28 December 2027", "2027-12-28T10:00:00Z", "2027-01-09 23:30 -0100",
		},
		"the day or the month first": {"01/02/2027", "1.2.27", "01-02-2026 15:00"},
	} {
		for _, s := range texts {
			got, err := ParseUntil(s, now)
			if err == nil {
				err = CheckDayBegun(got, now)
			}
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, %v, want %q", s, got, err, want)
			}
		}
	}
}

func TestParsePast(t *testing.T) {
	now := time.Date(2027, 1, 9, 9, 30, 0, 0, time.UTC) // a Saturday
	for _, s := range []string{"today", "now", "9:30am"} {
		if got, err := ParsePast(s, now); err != nil || !got.Equal(now) {
			t.Errorf("%q: got %v, %v", s, got, err)
		}
	}
	for _, s := range []string{"today 18:00", "Saturday 6pm", "2027-12-28"} {
		if got, err := ParsePast(s, now); err == nil || !strings.Contains(err.Error(), "in the future") {
			t.Errorf("%q: got %v, %v", s, got, err)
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
