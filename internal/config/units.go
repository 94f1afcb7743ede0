package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"coffer/internal/calendar"
	"coffer/internal/human"
)

// Duration is a [time.Duration] that is written as [human.ParseDuration] accepts it. It is never negative.
type Duration time.Duration

const (
	day  = human.OneDay
	week = human.OneWeek
)

func (d Duration) String() string {
	switch d := time.Duration(d); {
	case d > 0 && d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	case d > 0 && d%human.OneMonth == 0:
		return fmt.Sprintf("%dmo", d/human.OneMonth)
	}

	// Drop the zeros at the end: "1h0m0s" becomes "1h".
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(time.Duration(d).String())
}

// MarshalText spells out minutes where they could be taken for months.
func (d Duration) MarshalText() ([]byte, error) {
	text := d.String()
	if mayBeMonths(text) {
		text += "in"
	}
	return []byte(text), nil
}

func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := human.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}

// Interval is a [Duration] or "never", which is negative.
type Interval time.Duration

const never Interval = -1

func (i Interval) String() string {
	if i < 0 {
		return "never"
	}
	return Duration(i).String()
}

func (i Interval) MarshalText() ([]byte, error) { return []byte(i.String()), nil }

func (i *Interval) UnmarshalText(text []byte) error {
	if strings.EqualFold(strings.TrimSpace(string(text)), "never") {
		*i = never
		return nil
	}

	if err := (*Duration)(i).UnmarshalText(text); err != nil {
		return err
	}
	if *i == 0 {
		*i = never
	}
	return nil
}

// Size is a number of bytes, such as "512B", "16MiB" or "2GB". KiB, MiB, GiB and TiB are powers of
// 1024; KB, MB, GB and TB are powers of 1000.
type Size int64

// String returns an exact value, with a unit if possible.
func (s Size) String() string {
	// The library rounds, so use its output only if it parses back to the same size.
	for _, text := range []string{humanize.IBytes(uint64(s)), humanize.Bytes(uint64(s))} {
		if n, _ := humanize.ParseBytes(text); Size(n) == s {
			return strings.NewReplacer(".0 ", "", " ", "").Replace(text)
		}
	}
	return strconv.FormatInt(int64(s), 10) + "B"
}

func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

func (s *Size) UnmarshalText(text []byte) error {
	// The library would read "1,5GB" as 15 GB.
	hasComma := strings.Contains(string(text), ",")
	n, err := humanize.ParseBytes(string(text))
	if err != nil || n > math.MaxInt64 || hasComma {
		return fmt.Errorf("%q is not a size such as 512B, 16MiB, 2GB", text)
	}
	*s = Size(n)
	return nil
}

// Budget is a nonzero [Size]. Zero is rejected because it would be mistaken for an unset value and select the
// default.
type Budget Size

func (b Budget) MarshalText() ([]byte, error) { return Size(b).MarshalText() }

func (b *Budget) UnmarshalText(text []byte) error {
	if err := (*Size)(b).UnmarshalText(text); err != nil {
		return err
	}
	if *b == 0 {
		return fmt.Errorf("%q is too small: to download almost nothing, write \"1MB\"", text)
	}
	return nil
}

// Rate is a number of bytes per second, such as "2MiB/s".
type Rate int64

func (r Rate) MarshalText() ([]byte, error) { return []byte(Size(r).String() + "/s"), nil }

func (r *Rate) UnmarshalText(text []byte) error {
	size, ok := strings.CutSuffix(string(text), "/s")
	meansBits := strings.HasSuffix(size, "b") // as in "Mb/s"
	if !ok || meansBits || (*Size)(r).UnmarshalText([]byte(size)) != nil {
		return fmt.Errorf("%q is not a rate such as 500KB/s, 2MiB/s", text)
	}
	return nil
}

// Clock is a time of day from "00:00" to "24:00", as the time since midnight.
type Clock time.Duration

func (c Clock) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%02d:%02d", time.Duration(c)/time.Hour, time.Duration(c)/time.Minute%60), nil
}

func (c *Clock) UnmarshalText(text []byte) error {
	if string(text) == "24:00" {
		*c = Clock(day)
		return nil
	}

	at, ok := calendar.ParseClock(string(text))
	if !ok || at.Start%time.Minute != 0 {
		return fmt.Errorf("%q is not a time of day such as 08:00", text)
	}
	*c = Clock(at.Start)
	return nil
}
