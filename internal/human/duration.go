package human

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// The units of a duration that package time lacks. Twelve months are exactly a year.
const (
	OneDay   = 24 * time.Hour
	OneWeek  = 7 * OneDay
	OneMonth = OneYear / 12
	OneYear  = 365 * OneDay
)

// unitNames maps the spellings of each unit, in the singular, to its length.
var unitNames = map[string]time.Duration{
	"s": time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": OneDay, "day": OneDay,
	"w": OneWeek, "wk": OneWeek, "week": OneWeek,
	"mo": OneMonth, "month": OneMonth,
	"y": OneYear, "yr": OneYear, "year": OneYear,
}

// parseUnit returns the length of a unit such as "d" or "Days", or 0 if there is no such unit.
func parseUnit(name string) time.Duration {
	name = strings.ToLower(name)
	if len(name) > len("ms") {
		name = strings.TrimSuffix(name, "s")
	}
	return unitNames[name]
}

// durationTerm matches a number and its unit at the start of a text.
var durationTerm = regexp.MustCompile(`^(\d{1,10}(?:\.\d{1,2})?) ?([A-Za-z]+) ?`)

// ParseDuration parses a duration in a flag, a form or the settings, such as "90s", "1h30m", "2 weeks" or "1y6mo". The
// result is never negative, and is clamped on overflow. Every number but 0 needs a unit.
//
// Other programs read "m" or "M" as months. Here, "m" means minutes, except that it is refused beside months or years.
func ParseDuration(text string) (time.Duration, error) {
	rest := strings.Join(strings.Fields(text), " ")
	if d, err := time.ParseDuration(rest); err == nil && d >= 0 {
		return d, nil
	}

	var total, longest time.Duration
	hasM := false
	for first := true; first || rest != ""; first = false {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil || parseUnit(term[2]) == 0 {
			return 0, fmt.Errorf("%q is not a duration such as 5s, 1h30m, 1d, 2w, 6mo, 1y", text)
		}
		rest = rest[len(term[0]):]

		unit := parseUnit(term[2])
		longest = max(longest, unit)
		hasM = hasM || term[2] == "m"
		if term[2] == "M" || (hasM && longest >= OneMonth) {
			return 0, MinutesOrMonths(text)
		}

		n, _ := strconv.ParseFloat(term[1], 64) // the pattern admits only numbers
		seconds := min(n*unit.Seconds(), float64((math.MaxInt64-total)/unit)*unit.Seconds())
		total += time.Duration(math.Round(1000*seconds)) * time.Millisecond
	}
	return total, nil
}

// MinutesOrMonths returns the error for a duration whose "m" is ambiguous.
func MinutesOrMonths(text string) error {
	return fmt.Errorf(`%q could mean minutes or months: write "min" or "mo"`, text)
}

// Period formats a duration like [Roughly], but in months or years if it is a whole number of them.
func Period(d time.Duration) string {
	switch {
	case d > 0 && d%OneYear == 0:
		return Count(int(d/OneYear), "year")
	case d > 0 && d%OneMonth == 0:
		return Count(int(d/OneMonth), "month")
	}
	return Roughly(d)
}
