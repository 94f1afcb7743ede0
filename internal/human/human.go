// Package human formats sizes, times and shell arguments for display, and parses times as people write them.
package human

import (
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"coffer/internal/calendar"
)

// Size formats a number of bytes, such as "512 B", "1.5 kB" or "82 MB". Units are powers of 1000. A
// negative number becomes 0.
func Size(n int64) string { return humanize.Bytes(uint64(max(n, 0))) }

// SizeFraction formats two byte counts as a part of a whole, such as "12 of 84 GB". If both have the same unit, it appears
// once.
func SizeFraction(part, whole int64) string {
	a, b := Size(part), Size(whole)
	if n, unit, ok := strings.Cut(a, " "); ok && strings.HasSuffix(b, " "+unit) {
		a = n
	}
	return a + " of " + b
}

// Roughly formats a duration with one unit, in words.
func Roughly(d time.Duration) string {
	switch {
	case d < time.Minute:
		return "less than a minute"
	case d < time.Hour:
		return Count(int(d.Minutes()), "minute")
	case d < 48*time.Hour:
		return Count(int(d.Hours()), "hour")
	}
	return Count(int(d.Hours()/24), "day")
}

// When formats a time, such as "today 09:12", "yesterday 18:40", "Thursday 18:40", "3 December 14:02"
// or "3 December 2025".
func When(t, now time.Time) string {
	zone := calendar.Zone()
	t, now = t.In(zone), now.In(zone)
	switch days := calendar.Day(now).Sub(calendar.Day(t)) / (24 * time.Hour); {
	case days == 0:
		return "today " + t.Format("15:04")
	case days == 1:
		return "yesterday " + t.Format("15:04")
	case days > 1 && days < 7:
		return t.Format("Monday 15:04")
	case days < 0 && days > -7:
		// Show the time of day for the coming week, even if it falls in the next year.
		return t.Format("2 January 15:04")
	}

	if t.Year() != now.Year() {
		return t.Format("2 January 2006")
	}
	return t.Format("2 January 15:04")
}

// Day formats t like [When], but without the time of day.
func Day(t, now time.Time) string {
	return strings.TrimSuffix(When(t, now), t.In(calendar.Zone()).Format(" 15:04"))
}

// Until formats the end of a wait like [When], but without "today".
func Until(t, now time.Time) string { return strings.TrimPrefix(When(t, now), "today ") }

// Times formats a list of times like [When]. If neighbouring entries would look the same, it shows them to the
// second.
func Times(list []time.Time, now time.Time) []string {
	texts := make([]string, len(list))
	for i, t := range list {
		texts[i] = When(t, now)
	}

	// The comparison needs the texts without seconds, so change a copy.
	precise := slices.Clone(texts)
	for i, t := range list {
		likePrevious := i > 0 && texts[i-1] == texts[i]
		likeNext := i+1 < len(texts) && texts[i+1] == texts[i]
		if likePrevious || likeNext {
			t = t.In(calendar.Zone())
			precise[i] = strings.TrimSuffix(texts[i], t.Format(" 15:04")) + t.Format(" 15:04:05")
		}
	}
	return precise
}

// Ago describes a time in the last hour as in "2 minutes ago", and any other time like [When].
func Ago(t, now time.Time) string {
	switch d := now.Sub(t); {
	case d < -time.Minute || d >= time.Hour:
		return When(t, now)
	case d < time.Minute:
		return "just now"
	default:
		return Count(int(d.Minutes()), "minute") + " ago"
	}
}

// Count returns "1 file" or "1,204 files".
func Count[N int | int64](n N, one string) string {
	if n == 1 {
		return "1 " + one
	}
	return humanize.Comma(int64(n)) + " " + one + "s"
}

// IsOrAre is like [Count], but adds the verb, as in "1 file is" and "2 files are".
func IsOrAre(n int, thing string) string {
	if n == 1 {
		return Count(n, thing) + " is"
	}
	return Count(n, thing) + " are"
}

// Folder returns a folder's display name: "Home" for "~", and otherwise the name itself.
func Folder(name string) string {
	if name == "~" {
		return "Home"
	}
	return name
}
