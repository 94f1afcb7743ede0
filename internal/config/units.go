package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Duration is a [time.Duration] that can also be written in days or weeks: "5s", "1h30m", "1d" or "2w". It is never
// negative.
type Duration time.Duration

const (
	day  = 24 * time.Hour
	week = 7 * day
)

func (d Duration) String() string {
	if d > 0 && time.Duration(d)%day == 0 {
		return fmt.Sprintf("%dd", time.Duration(d)/day)
	}
	return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(time.Duration(d).String())
}

func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func (d *Duration) UnmarshalText(text []byte) error {
	v, err := time.ParseDuration(string(text))
	for suffix, unit := range map[string]time.Duration{"d": day, "w": week} {
		if digits, ok := strings.CutSuffix(string(text), suffix); ok {
			var n uint64
			n, err = strconv.ParseUint(digits, 10, 32)
			v = time.Duration(min(n, uint64(math.MaxInt64/unit))) * unit
		}
	}
	if *d = Duration(v); err != nil || v < 0 {
		return fmt.Errorf("%q is not a duration such as 5s, 1h30m, 1d", text)
	}
	return nil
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
	err := (*Duration)(i).UnmarshalText(text)
	if string(text) == "never" || err == nil && *i == 0 {
		*i, err = never, nil
	}
	return err
}

// Size is a number of bytes, such as "512", "16MiB" or "2GB". KiB, MiB, GiB and TiB are powers of
// 1024; KB, MB, GB and TB are powers of 1000.
type Size int64

// String returns an exact value, with a unit if possible.
func (s Size) String() string {
	for _, text := range []string{humanize.IBytes(uint64(s)), humanize.Bytes(uint64(s))} {
		if n, _ := humanize.ParseBytes(text); Size(n) == s {
			return strings.NewReplacer(".0 ", "", " ", "").Replace(text)
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

func (s *Size) UnmarshalText(text []byte) error {
	n, err := humanize.ParseBytes(string(text))
	if *s = Size(n); err != nil || *s < 0 || strings.Contains(string(text), ",") { // it would read "1,5GB" as 15 GB
		return fmt.Errorf("%q is not a size such as 512, 16MiB, 2GB", text)
	}
	return nil
}

// Budget is a [Size] that is not 0. In the settings, 0 would look like a missing value, and select the default.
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
	if !ok || strings.HasSuffix(size, "b") || (*Size)(r).UnmarshalText([]byte(size)) != nil { // "Mb/s" would mean bits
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
	t, err := time.Parse("15:04", string(text))
	if *c = Clock(time.Duration(t.Hour()*60+t.Minute()) * time.Minute); string(text) == "24:00" {
		*c = Clock(day)
	} else if err != nil {
		return fmt.Errorf("%q is not a time of day such as 08:00", text)
	}
	return nil
}
