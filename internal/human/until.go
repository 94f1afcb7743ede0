package human

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/internal/calendar"
)

// ParseUntil parses a time, and returns the end of that period: for "yesterday", the last instant of the day.
// It accepts the times that coffer prints, such as "18:40", "Thursday 18:40", "3 December 14:02", "5 minutes ago" and
// "2026-12-03", and other forms that have only one meaning, such as "yesterday 3pm" and "2026-12-03T15:00". If s omits
// the year or the day, the most recent match is used. An RFC 3339 time, as in JSON output, is exact.
//
// The result may be in the future, where backups lie if the clock is behind. See [CheckDayBegun].
func ParseUntil(s string, now time.Time) (time.Time, error) {
	_, last, ok := parsePeriod(strings.TrimSpace(s), now)
	if !ok {
		return time.Time{}, notATime(s)
	}
	return last, nil
}

// ParsePast is like [ParseUntil], but refuses a period that has not begun, and never returns a time after now.
func ParsePast(s string, now time.Time) (time.Time, error) {
	first, last, ok := parsePeriod(strings.TrimSpace(s), now)
	switch {
	case !ok:
		return time.Time{}, notATime(s)
	case first.After(now.Add(time.Minute)): // allow for the clock on the user's wall
		return time.Time{}, inFuture(strconv.Quote(s), now)
	case last.After(now):
		return now, nil
	}
	return last, nil
}

// CheckDayBegun returns an error if t is on a later day than now. Taking such a day as "now" would turn a wrong year into
// the latest backup, which may be the one that the user wants to avoid.
func CheckDayBegun(t, now time.Time) error {
	if t = t.In(now.Location()); calendar.Day(t).After(calendar.Day(now)) {
		return inFuture(t.Format("2 January 2006"), now)
	}
	return nil
}

func inFuture(what string, now time.Time) error {
	return fmt.Errorf("%s is in the future: this computer's clock says %s", what, now.Format("2 January 2006 15:04"))
}

func notATime(s string) error {
	if yearLast.MatchString(s) {
		return fmt.Errorf("%q could have the day or the month first: write it as in 2026-12-03 or \"3 December\"", s)
	}
	return fmt.Errorf("%q is not a time such as yesterday, 18:40, \"2 days ago\" or 2026-12-03", s)
}

var (
	// yearLast matches a date in digits that does not start with the year, such as 01/02/2027.
	yearLast = regexp.MustCompile(`(^|\s)\d\d?[./-]\d\d?[./-]\d\d`)

	// isoSeparator matches the "T" between a date and a time.
	isoSeparator = regexp.MustCompile(`(?i)(\d)t(\d)`)

	// zoneSuffix matches a time of day that ends with "Z", "UTC" or an offset, and captures the time and the offset.
	zoneSuffix = regexp.MustCompile(`(?i)(:\d\d(?:\.\d+)?|[ap]m)\s*(?:z|utc|gmt|([+-]\d\d(?::?\d\d)?))$`)

	// ordinal matches the day of a month with a suffix, as in "3rd" and "3.".
	ordinal = regexp.MustCompile(`\b(\d\d?)(?:st|nd|rd|th|\.)( |$)`)

	// ago matches times such as "5 minutes ago", "10m", "2d", "an hour ago" and "last week".
	ago = regexp.MustCompile(`^(?:(\d{1,4}) ?|an? |last )([a-z]+)(?: ago)?$`)
)

// parsePeriod returns the first and the last instant of the period that s names.
func parsePeriod(s string, now time.Time) (first, last time.Time, ok bool) {
	if at, err := time.Parse(time.RFC3339, s); err == nil {
		return at, at, true
	}

	s, zone := cutZone(isoSeparator.ReplaceAllString(s, "$1 $2"), now.Location())
	words := calendar.Words(strings.ReplaceAll(s, ",", " "))
	if n, unit := parseAgo(strings.Join(words, " ")); unit != 0 && unit < OneDay {
		at := now.Add(-time.Duration(n) * unit)
		return at, at, true
	}

	words, clock := cutClock(words)
	onlyClock := len(words) == 0 && clock != wholeDay
	day := calendar.Day(now.In(zone))
	if !onlyClock {
		if day, ok = parseDay(strings.Join(words, " "), day); !ok {
			return first, last, false
		}
	}

	// In the morning, 18:40 means yesterday.
	lastInstant := func(day time.Time) time.Time { return calendar.At(day, clock.Start+clock.Precision, zone).Add(-1) }
	if onlyClock && lastInstant(day).After(now.Add(time.Minute)) {
		day = day.AddDate(0, 0, -1)
	}
	return calendar.At(day, clock.Start, zone), lastInstant(day), true
}

// cutZone removes the time zone from the end of s. If there is none, it returns the local one.
func cutZone(s string, local *time.Location) (rest string, zone *time.Location) {
	m := zoneSuffix.FindStringSubmatch(s)
	if m == nil {
		return s, local
	}

	rest = strings.TrimSuffix(s, m[0]) + m[1]
	if m[2] == "" {
		return rest, time.UTC
	}
	for _, layout := range []string{"-07:00", "-0700", "-07"} {
		if at, err := time.ParseInLocation(layout, m[2], time.UTC); err == nil {
			return rest, at.Location()
		}
	}
	return s, local
}

// wholeDay is the period of a day without a time.
var wholeDay = calendar.Clock{Precision: OneDay}

// cutClock removes the time of day from words, along with an "at" before it. If there is none, it returns [wholeDay].
func cutClock(words []string) (rest []string, clock calendar.Clock) {
	for i, word := range words {
		clock, ok := calendar.ParseClock(word)
		if !ok {
			continue
		}
		before := words[:i]
		if i > 0 && words[i-1] == "at" {
			before = words[:i-1]
		}
		return slices.Concat(before, words[i+1:]), clock
	}
	return words, wholeDay
}

// parseAgo splits a relative time, such as "5 minutes ago", into its number and unit. The unit is 0 if s is not one.
func parseAgo(s string) (n int, unit time.Duration) {
	m := ago.FindStringSubmatch(s)
	if m == nil {
		return 0, 0
	}

	n = 1
	if m[1] != "" {
		n, _ = strconv.Atoi(m[1]) // at most four digits
	}
	return n, parseUnit(m[2])
}

// parseDay parses a lower-case date, weekday or relative day, such as "yesterday" or "2 weeks ago", into a
// [calendar.Day].
func parseDay(s string, today time.Time) (day time.Time, ok bool) {
	switch s {
	case "today", "now", "just now":
		return today, true
	case "yesterday":
		return today.AddDate(0, 0, -1), true
	}

	switch n, unit := parseAgo(s); unit {
	case OneDay, OneWeek:
		return today.AddDate(0, 0, -n*int(unit/OneDay)), true
	case OneMonth, OneYear:
		return monthsBefore(today, n*int(unit/OneMonth)), true
	}

	// On a Monday, "monday" means today, and "last monday" means a week ago.
	name, last := strings.CutPrefix(s, "last ")
	if weekday := calendar.ParseWeekday(name); weekday >= 0 {
		back := (int(today.Weekday()) - weekday + 7) % 7
		if last && back == 0 {
			back = 7
		}
		return today.AddDate(0, 0, -back), true
	}
	return parseDate(ordinal.ReplaceAllString(s, "$1$2"), today)
}

// parseDate parses a date that starts with the year or spells out the month.
func parseDate(s string, today time.Time) (day time.Time, ok bool) {
	for _, layout := range []string{"2006-1-2", "2006/1/2", "2006.1.2"} {
		if day, err := time.Parse(layout, s); err == nil {
			return day, true
		}
	}

	for _, layout := range []string{"2 January", "2 Jan", "January 2", "Jan 2"} {
		if day, err := time.Parse(layout+" 2006", s); err == nil {
			return day, true
		}
		if date, err := time.Parse(layout, s); err == nil {
			return mostRecent(date, today), true
		}
	}
	return day, false
}

// mostRecent returns the last day up to today with the month and day of date. For 29 February, that may be years ago.
func mostRecent(date, today time.Time) time.Time {
	for year := today.Year(); ; year-- {
		day := time.Date(year, date.Month(), date.Day(), 0, 0, 0, 0, time.UTC)
		if day.Day() == date.Day() && !day.After(today) {
			return day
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
