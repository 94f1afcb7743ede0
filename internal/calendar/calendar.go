// Package calendar converts between local dates and instants, and parses schedules such as "02:30", "Sat 12:00",
// "Mon..Fri 20:15" and "Mon,Thu 06:00".
package calendar

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"time"
)

// Entry is a time of day on selected weekdays.
type Entry struct {
	Days         [7]bool // by time.Weekday
	Hour, Minute int
}

// Schedule is a list of entries.
type Schedule []Entry

var days = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

// Parse parses each text as one entry.
func Parse(texts []string) (Schedule, error) {
	var s Schedule
	for _, text := range texts {
		e, err := parse(text)
		if err != nil {
			return nil, err
		}
		s = append(s, e)
	}
	return s, nil
}

// parse reads a time of day, which may follow a list of weekdays or ranges, as in "Mon,Thu..Sat 06:00".
func parse(text string) (e Entry, err error) {
	wrong := fmt.Errorf(`%q is not a time such as "02:30", "Sat 12:00", "Mon..Fri 20:15"`, text)
	fields := Words(text)
	if len(fields) == 0 || len(fields) > 2 {
		return e, wrong
	}

	at, ok := ParseClock(fields[len(fields)-1])
	if !ok || at.Start%time.Minute != 0 {
		return e, wrong
	}
	e.Hour, e.Minute = int(at.Start/time.Hour), int(at.Start%time.Hour/time.Minute)

	if len(fields) == 1 {
		e.Days = [7]bool{true, true, true, true, true, true, true}
		return e, nil
	}

	for part := range strings.SplitSeq(fields[0], ",") {
		from, to, span := strings.Cut(part, "..")
		first, last := ParseWeekday(from), ParseWeekday(to)
		if !span {
			last = first
		}
		if first < 0 || last < 0 {
			return e, wrong
		}

		// A range may cross the end of the week, as in Fri..Mon.
		for d := first; ; d = (d + 1) % 7 {
			e.Days[d] = true
			if d == last {
				break
			}
		}
	}
	return e, nil
}

// ParseWeekday returns the number of a weekday given its full or abbreviated name, or -1.
func ParseWeekday(name string) int {
	name = strings.ToLower(name)
	for i, short := range days {
		if name == short || name == strings.ToLower(time.Weekday(i).String()) {
			return i
		}
	}
	return -1
}

// Next returns the first scheduled time after t, in t's time zone, or the zero time if the schedule is empty.
func (s Schedule) Next(t time.Time) (next time.Time) {
	for _, e := range s {
		// Check eight days, because today's time may have passed and not recur for a week.
		for d := range 8 {
			day := Day(t).AddDate(0, 0, d)
			at := At(day, time.Duration(e.Hour)*time.Hour+time.Duration(e.Minute)*time.Minute, t.Location())
			earliest := next.IsZero() || at.Before(next)
			if e.Days[day.Weekday()] && at.After(t) && earliest {
				next = at
			}
		}
	}
	return next
}

// Day returns the date of t in its time zone, as midnight in UTC. All such days have 24 hours, so they can be added
// and compared.
func Day(t time.Time) time.Time { return wallClock(t).Truncate(24 * time.Hour) }

// At combines a date and a time of day into an instant in the given zone. The date must come from [Day]. The time is a
// wall-clock reading, such as 18h30m; 24h means the next midnight.
//
// If daylight saving repeats the time, At picks the first occurrence. A skipped time moves forward, for example from
// 02:30 to 03:30.
func At(day time.Time, clock time.Duration, zone *time.Location) time.Time {
	want := day.Add(clock)

	// withOffsetAt converts want using the UTC offset in effect at want+near.
	withOffsetAt := func(near time.Duration) time.Time {
		_, offset := want.Add(near).In(zone).Zone()
		return want.Add(-time.Duration(offset) * time.Second).In(zone)
	}

	// The offset may change on this day. Prefer the offset from before the change, unless only the later offset gives
	// the wanted time.
	before, after := withOffsetAt(-24*time.Hour), withOffsetAt(24*time.Hour)
	if !wallClock(before).Equal(want) && wallClock(after).Equal(want) {
		return after
	}
	return before
}

// wallClock returns the UTC time that has the same wall clock reading as t.
func wallClock(t time.Time) time.Time {
	_, offset := t.Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

// Now returns the current time in [Zone].
func Now() time.Time { return time.Now().In(Zone()) }

// Zone returns the machine's current time zone. [time.Local] is fixed at process start, so it goes stale in a
// long-running service when the user travels.
func Zone() *time.Location {
	if now := readZone(); !bytes.Equal(now, firstZone) {
		if zone, err := time.LoadLocationFromTZData("Local", now); err == nil {
			return zone
		}
	}
	return time.Local
}

var firstZone = readZone()

// readZone returns the contents of the local time zone file, which is $TZ if set and /etc/localtime otherwise. It
// returns nil if $TZ is not an absolute path or the file cannot be read.
func readZone() []byte {
	file, set := os.LookupEnv("TZ")
	if !set {
		file = "/etc/localtime"
	}
	file = strings.TrimPrefix(file, ":")
	if !strings.HasPrefix(file, "/") {
		return nil
	}

	content, _ := os.ReadFile(file)
	return content
}
