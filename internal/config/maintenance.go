package config

import (
	"cmp"
	"strings"
	"time"

	"coffer/internal/human"
)

// Keep is the retention policy. A snapshot is kept if it matches any rule or has a name.
type Keep struct {
	All     bool     `toml:"all,omitempty" json:"all"`         // keep every backup
	Within  Duration `toml:"within,omitempty" json:"within"`   // all backups that are at most this much older than the newest; default 2d
	Hourly  *int     `toml:"hourly,omitempty" json:"hourly"`   // the newest backup of each hour, for this number of days; see [Keep.HourlyDays]
	Daily   int      `toml:"daily,omitempty" json:"daily"`     // the newest backup of each day, for this number of days; default 30
	Weekly  int      `toml:"weekly,omitempty" json:"weekly"`   // the same for weeks; default 52
	Monthly int      `toml:"monthly,omitempty" json:"monthly"` // the same for months; default 1200, which means forever
}

// PromisedDays is how long the default policy and all presets keep a file after it was changed or deleted, provided
// that it was in the backups for an hour.
const PromisedDays = 30

// HourlyDays returns the number of days for which hourly backups are kept.
//
// It defaults to [PromisedDays], or to 0 if even daily backups are not kept that long.
func (k Keep) HourlyDays() int {
	switch {
	case k.Hourly != nil:
		return *k.Hourly
	case k.Daily >= PromisedDays:
		return PromisedDays
	}
	return 0
}

// KeepsPromise reports whether the retention policy keeps at least one backup per hour for [PromisedDays] days.
func (k Keep) KeepsPromise() bool { return k.All || k.HourlyDays() >= PromisedDays }

// KeepsLess reports whether any rule of k is shorter than in other, so that k may expire snapshots that other keeps.
func (k Keep) KeepsLess(other Keep) bool {
	if k.All || other.All {
		return !k.All
	}
	return k.Within < other.Within || k.HourlyDays() < other.HourlyDays() ||
		k.Daily < other.Daily || k.Weekly < other.Weekly || k.Monthly < other.Monthly
}

// Union returns the policy that keeps every snapshot that k or other keeps.
func (k Keep) Union(other Keep) Keep {
	switch {
	case !k.KeepsLess(other):
		return k
	case !other.KeepsLess(k):
		return other
	}
	return Keep{
		Within:  max(k.Within, other.Within),
		Hourly:  new(max(k.HourlyDays(), other.HourlyDays())),
		Daily:   max(k.Daily, other.Daily),
		Weekly:  max(k.Weekly, other.Weekly),
		Monthly: max(k.Monthly, other.Monthly),
	}
}

// complete validates the retention policy, and applies [Keep.OrDefault]. Field names in errors get the given prefix.
func (k *Keep) complete(d *document, at string) {
	counts := map[string]int{"hourly": k.HourlyDays(), "daily": k.Daily, "weekly": k.Weekly, "monthly": k.Monthly}
	for name, n := range counts {
		if n < 0 {
			d.fail(at+"keep."+name, "%d is not a number of backups", n)
		}
	}
	*k = k.OrDefault()
}

// OrDefault returns the policy that k means in a settings file, which is the default policy if no rule is set. A policy
// that sets only Hourly also gets the other defaults, or it would delete all older history.
func (k Keep) OrDefault() Keep {
	if k == (Keep{Hourly: k.Hourly}) {
		return KeepPresets[0].Keep.WithHourly(k.Hourly)
	}
	return k
}

// WithHourly returns k with another value for Hourly.
func (k Keep) WithHourly(days *int) Keep {
	k.Hourly = days
	return k
}

// KeepPreset is a [Keep] with a name.
type KeepPreset struct {
	Name string
	Keep Keep
}

// KeepPresets are the presets in the web UI. The first one is the default. All of them include hourly backups.
var KeepPresets = []KeepPreset{
	{"default", Keep{Within: Duration(2 * day), Daily: 30, Weekly: 52, Monthly: forever}},
	{"year", Keep{Within: Duration(2 * day), Daily: 30, Weekly: 52}},
	{"month", Keep{Within: Duration(2 * day), Daily: 30}},
	{"all", Keep{All: true}},
}

const forever = 1200 // months

// Describe is like [Keep.String], but also says if the history ends.
func (k Keep) Describe() string {
	if k.All || k.Monthly >= forever {
		return k.String()
	}
	return k.String() + ", and nothing older"
}

// String describes the policy, as in "everything for 2 days, then hourly for a month".
func (k Keep) String() string {
	if k.All {
		return "everything"
	}

	text := strings.Join(k.periods(), ", ")
	switch {
	case k.Within == 0:
		return text
	case text == "":
		return "everything for " + human.Period(time.Duration(k.Within))
	}
	return "everything for " + human.Period(time.Duration(k.Within)) + ", then " + text
}

// Longest describes the last period of the policy, such as "monthly for a year".
func (k Keep) Longest() string {
	periods := k.periods()
	if k.All || len(periods) == 0 {
		return k.String()
	}
	return periods[len(periods)-1]
}

// periods describes each interval at which the policy keeps snapshots, the shortest first.
func (k Keep) periods() []string {
	daily := k.Daily
	if daily <= k.HourlyDays() {
		daily = 0
	}

	rules := []struct {
		n           int
		each, unit  string
		month, year int // the values of n that mean a month and a year
	}{
		{k.HourlyDays(), "hourly", "day", 30, 365},
		{daily, "daily", "day", 30, 365},
		{k.Weekly, "weekly", "week", 4, 52},
		{k.Monthly, "monthly", "month", 1, 12},
	}
	var then []string
	for _, r := range rules {
		switch {
		case r.n == 0:
		case r.n == r.month:
			then = append(then, r.each+" for a month")
		case r.n == r.year:
			then = append(then, r.each+" for a year")
		case r.n == forever && r.unit == "month":
			then = append(then, r.each+" forever")
		default:
			then = append(then, r.each+" for "+human.Count(r.n, r.unit))
		}
	}
	return then
}

// Maintenance contains the intervals of the service's regular tasks for each target.
type Maintenance struct {
	Prune       Interval `toml:"prune,omitempty"`        // delete backups that [keep] does not keep, and free their space; default 1d
	Check       Interval `toml:"check,omitempty"`        // check that everything is there, and read a part of the data; default 1w
	RestoreTest Interval `toml:"restore_test,omitempty"` // restore a few files and compare them; default 1w
	Download    Budget   `toml:"download,omitempty"`     // how much the checks of one bucket, server or cloud drive read in a week; default 10GB
}

func (m *Maintenance) complete(d *document) {
	m.Prune = cmp.Or(m.Prune, Interval(day))
	m.Check = cmp.Or(m.Check, Interval(week))
	m.RestoreTest = cmp.Or(m.RestoreTest, Interval(week))
	m.Download = cmp.Or(m.Download, 10e9)

	for name, i := range map[string]Interval{"prune": m.Prune, "check": m.Check, "restore_test": m.RestoreTest} {
		if i > 0 && time.Duration(i) < time.Hour {
			d.fail("maintenance."+name, "%v is too short: use at least 1h", i)
		}
	}
}
