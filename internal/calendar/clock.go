package calendar

import (
	"regexp"
	"strings"
	"time"
)

// Clock is a time of day as someone has written it.
type Clock struct {
	Start     time.Duration // since midnight
	Precision time.Duration // a minute, a second, or a nanosecond if the seconds have a fraction
}

// meridiem matches "am" or "pm" after a digit, in any of its spellings.
var meridiem = regexp.MustCompile(`(\d) ?([ap])\.?m\b\.?`)

// Words splits text into lower-case words, such that a time of day like "3 P.M." is one word.
func Words(text string) []string {
	text = strings.Join(strings.Fields(strings.ToLower(text)), " ")
	return strings.Fields(meridiem.ReplaceAllString(text, "${1}${2}m"))
}

// ParseClock parses a time of day, such as "18:40", "18:40:05", "3pm" or "3:15 PM". A bare number is not one.
func ParseClock(text string) (c Clock, ok bool) {
	text = strings.Join(Words(text), " ")
	for _, layout := range []string{"15:04", "15:04:05", "3pm", "3:04pm", "3:04:05pm"} {
		at, err := time.Parse(layout, text)
		if err != nil {
			continue
		}

		c = Clock{Start: at.Sub(at.Truncate(24 * time.Hour)), Precision: time.Minute}
		if at.Nanosecond() != 0 {
			c.Precision = time.Nanosecond
		} else if strings.Contains(layout, ":05") {
			c.Precision = time.Second
		}
		return c, true
	}
	return c, false
}
