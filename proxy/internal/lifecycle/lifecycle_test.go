package lifecycle

import (
	"slices"
	"testing"
	"time"
)

// at returns a time in January 2014, from which Amazon's examples are.
func at(day, hour int) time.Time { return time.Date(2014, 1, day, hour, 0, 0, 0, time.UTC) }

func TestObjectDeadline(t *testing.T) {
	days := func(n int, f Filter) Rule { return Rule{Filter: f, Actions: Actions{Days: n}} }
	v := Version{Modified: at(15, 10), Size: 100, Tags: "a=1&b=&c=x+y"}
	for name, tt := range map[string]struct {
		rules Rules
		want  time.Time
	}{
		"rounded up to midnight": {Rules{days(3, Filter{})}, at(19, 0)},
		"the earliest rule":      {Rules{days(9, Filter{}), days(1, Filter{Prefix: "logs/"}), days(5, Filter{})}, at(17, 0)},
		"a date":                 {Rules{{Actions: Actions{Date: new(at(2, 0).Unix())}}}, at(2, 0)},
		"all conditions":         {Rules{days(1, Filter{Prefix: "l", Tags: []Tag{{"b", ""}, {"c", "x y"}}, LargerThan: new(int64(99))})}, at(17, 0)},
		"disabled":               {Rules{{Disabled: true, Actions: Actions{Days: 1}}}, time.Time{}},
		"other prefix":           {Rules{days(1, Filter{Prefix: "logs/b"})}, time.Time{}},
		"one tag differs":        {Rules{days(1, Filter{Tags: []Tag{{"a", "1"}, {"b", "2"}}})}, time.Time{}},
		"an absent tag":          {Rules{days(1, Filter{Tags: []Tag{{"d", ""}}})}, time.Time{}},
		"not larger":             {Rules{days(1, Filter{LargerThan: new(int64(100))})}, time.Time{}},
		"not smaller":            {Rules{days(1, Filter{SmallerThan: new(int64(100))})}, time.Time{}},
		"only old versions":      {Rules{{Actions: Actions{NoncurrentDays: 1, UploadDays: 1}}}, time.Time{}},
	} {
		if got := tt.rules.ObjectDeadline("logs/a", v).Time; !got.Equal(tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestJudge(t *testing.T) {
	object := func(day int) Version { return Version{Modified: at(day, 11)} }
	marker := func(day int) Version { return Version{Modified: at(day, 11), DeleteMarker: true} }
	locked := Version{Modified: at(1, 11), Locked: true}
	for name, tt := range map[string]struct {
		actions  Actions
		versions []Version
		current  bool
		remove   []int
	}{
		"due at midnight":              {Actions{Days: 5}, []Version{object(2), object(1)}, true, nil},
		"a day early":                  {Actions{Days: 6}, []Version{object(2)}, false, nil},
		"a lock allows a marker":       {Actions{Days: 1}, []Version{locked}, true, nil},
		"already hidden":               {Actions{Days: 1, Markers: new(true)}, []Version{marker(2), object(1)}, false, nil},
		"old since its successor":      {Actions{NoncurrentDays: 5}, []Version{object(3), object(2), object(1)}, false, []int{2}},
		"old but locked":               {Actions{NoncurrentDays: 1}, []Version{object(3), locked, object(1)}, false, []int{2}},
		"an old marker":                {Actions{NoncurrentDays: 1}, []Version{object(3), marker(2)}, false, []int{1}},
		"markers are no kept versions": {Actions{KeepNoncurrent: 1}, []Version{object(4), marker(3), object(2), object(1)}, false, []int{3}},
		"kept, and then too young":     {Actions{KeepNoncurrent: 1, NoncurrentDays: 3}, []Version{object(7), object(6), object(1)}, false, nil},
		"a lone marker":                {Actions{Markers: new(true)}, []Version{marker(7)}, false, []int{0}},
		"a lone marker without a rule": {Actions{Markers: new(false), NoncurrentDays: 1}, []Version{marker(1)}, false, nil},
		"a lone marker by its age":     {Actions{Days: 5}, []Version{marker(2)}, false, []int{0}},
		"a young lone marker":          {Actions{Days: 5}, []Version{marker(3)}, false, nil},
	} {
		got := Rules{{Actions: tt.actions}}.Judge("key", tt.versions, at(8, 0))
		if got.Current != tt.current || !slices.Equal(got.Remove, tt.remove) {
			t.Errorf("%s: current %v, remove %v", name, got.Current, got.Remove)
		}
	}
}

func TestFirstRun(t *testing.T) {
	rule := func(set int, hasRun bool) Rule {
		return Rule{Actions: Actions{Days: 1}, History: History{Set: at(set, 0).UnixNano(), HasRun: hasRun}}
	}
	for name, tt := range map[string]struct {
		rules Rules
		want  int
	}{
		"a new rule":               {Rules{rule(7, false)}, 1},
		"it has run":               {Rules{rule(7, true)}, 0},
		"older than the object":    {Rules{rule(1, false)}, 0},
		"another rule has run too": {Rules{rule(7, false), rule(6, true)}, 0},
	} {
		if got := tt.rules.Judge("key", []Version{{Modified: at(2, 0)}}, at(8, 0)); !got.Current || len(got.FirstRunOf) != tt.want {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestOnlyChangeRestartsHistory(t *testing.T) {
	earlier, fresh := History{Set: 1, AccessKey: "app", HasRun: true}, History{Set: 2, AccessKey: "other"}
	rules := Rules{
		{ID: "renamed", Filter: Filter{Prefix: "a", Syntax: InAnd}, Actions: Actions{Days: 30}},
		{ID: "id", Filter: Filter{Prefix: "a"}, Actions: Actions{Days: 1}},
		{ID: "wider", Actions: Actions{Days: 30}},
	}
	rules.Succeed(Rules{{ID: "id", Filter: Filter{Prefix: "a"}, Actions: Actions{Days: 30}, History: earlier}}, fresh)
	if rules[0].History != earlier || rules[1].History != fresh || rules[2].History != fresh {
		t.Errorf("got %#v", rules)
	}
}

func TestClock(t *testing.T) {
	const decade = 3650 * Day
	wall := at(1, 0)
	c := Clock{Millis: wall.UnixMilli()}
	run := func(jump, duration, wantLag time.Duration) {
		t.Helper()
		wall = wall.Add(jump)
		for range duration / time.Minute {
			wall = wall.Add(time.Minute)
			c = c.Advance(wall, time.Minute)
		}
		if lag := wall.Sub(c.Time()); lag != wantLag {
			t.Fatalf("the clock is %v behind, want %v", lag, wantLag)
		}
	}

	run(0, time.Hour, 0)
	run(decade, Day, decade)     // a jump is ignored for a day,
	run(-decade, time.Minute, 0) // and forgotten once it is corrected
	run(-Day, time.Minute, 0)

	// A harmless jump does not vouch for a later one.
	run(time.Hour, 23*time.Hour, time.Hour)
	run(decade, 24*time.Hour, decade)
	run(0, 2*time.Hour, 0)

	// A computer that runs for eight hours a day falls behind, but no further than this.
	for range 100 {
		wall = wall.Add(16 * time.Hour)
		for range 8 {
			wall = wall.Add(time.Hour)
			c = c.Advance(wall, time.Hour)
		}
		if lag := wall.Sub(c.Time()); lag > 5*Day {
			t.Fatalf("the clock is %v behind", lag)
		}
	}
}

func TestClockOfLaptop(t *testing.T) {
	wall := at(1, 0)
	c := Clock{Millis: wall.UnixMilli()}
	use := func(days int, wantDoubt bool) {
		t.Helper()
		for range days {
			wall = wall.Add(23 * time.Hour)
			for range 60 {
				wall = wall.Add(time.Minute)
				c = c.Advance(wall, time.Minute)
				if c.IsDoubtful() != wantDoubt {
					t.Fatalf("doubtful: %v, with a lag of %v", c.IsDoubtful(), wall.Sub(c.Time()))
				}
			}
		}
	}

	// An hour a day and a vacation cause no warning, and the rules keep up.
	use(100, false)
	wall = wall.Add(21 * Day)
	use(100, false)
	if lag := wall.Sub(c.Time()); lag > 48*Day {
		t.Fatalf("the clock is %v behind", lag)
	}

	// A wrong year is reported and ignored until it is corrected.
	wall = wall.Add(365 * Day)
	use(23, true)
	wall = wall.Add(-365 * Day)
	if c.Time().After(wall) {
		t.Fatalf("the clock shows %v at %v", c.Time(), wall)
	}
	use(100, false)
}
