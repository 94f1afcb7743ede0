package human

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"coffer/internal/calendar"
)

// ago matches times such as "5 minutes ago", "10m", "2d", "an hour ago" and "last week".
var ago = regexp.MustCompile(`^(?:(\d{1,4}) ?|an? |last )(?:([mhdwy])|(min|minute|hour|day|week|month|year)s?)(?: ago)?$`)

// parseAgo splits a relative time, such as "5 minutes ago", into its number and unit. The unit is "m" (minutes), "h",
// "d", "w", "month" or "y", or "" if s is not a relative time.
func parseAgo(s string) (n int, unit string) {
	m := ago.FindStringSubmatch(s)
	if m == nil {
		return 0, ""
	}

	n = 1
	if m[1] != "" {
		n, _ = strconv.Atoi(m[1]) // at most four digits
	}

	// Only one of the two groups matched. Shorten the unit to its first letter, except for "month", since "m" means
	// minutes.
	unit = m[2] + m[3]
	if unit != "month" {
		unit = unit[:1]
	}
	return n, unit
}

// ParseUntil parses a time as coffer prints it, such as "18:40", "yesterday", "Thursday 18:40", "3 December 14:02",
// "5 minutes ago" or "2026-12-03", and returns the end of that period: for "yesterday", the last instant of the day.
// If s omits the year or the day, the most recent match is used. An RFC 3339 time, as in JSON output, is exact.
func ParseUntil(s string, now time.Time) (time.Time, error) {
	if at, err := time.Parse(time.RFC3339, s); err == nil {
		return at, nil
	}

	words := strings.Fields(strings.ToLower(s))
	switch n, unit := parseAgo(strings.Join(words, " ")); unit {
	case "m":
		return now.Add(-time.Duration(n) * time.Minute), nil
	case "h":
		return now.Add(-time.Duration(n) * time.Hour), nil
	}

	// The period ends at midnight, unless the last word is a time of day.
	end := 24 * time.Hour
	hasClock := false
	if len(words) > 0 {
		if clockEnd, ok := parseClock(words[len(words)-1]); ok {
			end = clockEnd
			hasClock = true
			words = words[:len(words)-1]
		}
	}

	day, err := parseDay(strings.Join(words, " "), calendar.Day(now), hasClock)
	if err != nil {
		return day, fmt.Errorf("%q is not a time such as yesterday, 18:40, \"2 days ago\" or 2026-12-03", s)
	}

	// In the morning, 18:40 means yesterday.
	lastInstant := func(day time.Time) time.Time { return calendar.At(day, end, now.Location()).Add(-1) }
	if len(words) == 0 && lastInstant(day).After(now.Add(time.Minute)) {
		day = day.AddDate(0, 0, -1)
	}
	return lastInstant(day), nil
}

// parseClock parses a time of day, such as "18:40" or "18:40:05". It returns the duration from midnight to the end of
// the given minute or second, so "18:40" yields 18h41m.
func parseClock(word string) (end time.Duration, ok bool) {
	for layout, unit := range map[string]time.Duration{"15:04": time.Minute, "15:04:05": time.Second} {
		if at, err := time.Parse(layout, word); err == nil {
			return at.Sub(at.Truncate(24*time.Hour)) + unit, true
		}
	}
	return 0, false
}

// parseDay parses a lower-case date, weekday or relative day, such as "yesterday" or "2 weeks ago", into a
// [calendar.Day]. An empty s means today, but only if the user gave a time of day (hasClock).
func parseDay(s string, today time.Time, hasClock bool) (time.Time, error) {
	switch s {
	case "":
		if hasClock {
			return today, nil
		}
	case "today", "now", "just now":
		return today, nil
	case "yesterday":
		return today.AddDate(0, 0, -1), nil
	}

	switch n, unit := parseAgo(s); unit {
	case "d":
		return today.AddDate(0, 0, -n), nil
	case "w":
		return today.AddDate(0, 0, -7*n), nil
	case "month":
		return monthsBefore(today, n), nil
	case "y":
		return monthsBefore(today, 12*n), nil
	}

	// On a Monday, "monday" means today, and "last monday" means a week ago.
	for back := range 8 {
		day := today.AddDate(0, 0, -back)
		name := strings.ToLower(day.Weekday().String())
		if (back < 7 && s == name) || (back > 0 && s == "last "+name) {
			return day, nil
		}
	}

	for _, layout := range []string{"2006-01-02", "2 January 2006"} {
		if day, err := time.Parse(layout, s); err == nil {
			return day, nil
		}
	}

	date, err := time.Parse("2 January", s)
	if err != nil {
		return date, err
	}

	// A date without a year means the last such day. For 29 February, that may be some years ago.
	for year := today.Year(); ; year-- {
		day := time.Date(year, date.Month(), date.Day(), 0, 0, 0, 0, time.UTC)
		if day.Day() == date.Day() && !day.After(today) {
			return day, nil
		}
	}
}

// monthsBefore returns the same day n months earlier, or the last day of that month if it is too short.
func monthsBefore(day time.Time, n int) time.Time {
	earlier := day.AddDate(0, -n, 0)
	if earlier.Day() != day.Day() {
		return earlier.AddDate(0, 0, -earlier.Day())
	}
	return earlier
}
