package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"coffer/internal/human"
)

// Policies are the retention policies of all sources of a machine.
type Policies struct {
	Keep                    // of the sources that have none of their own
	Sources map[string]Keep `json:"sources,omitempty"` // by [Folder.Name]
}

// Policies returns the retention policies in s, which must be complete.
func (s *Settings) Policies() Policies {
	p := Policies{Keep: s.Keep}
	for _, f := range s.Folders {
		if f.HasOwnKeep() && !s.IgnoresKeep() {
			p = p.With(f.Name, f.Keep)
		}
	}
	return p
}

// HasOwnKeep reports whether f has a retention policy that replaces [Settings.Keep].
func (f *Folder) HasOwnKeep() bool { return f.Keep != Keep{} }

// For returns the policy of the named source.
func (p Policies) For(source string) Keep {
	if own, ok := p.Sources[source]; ok {
		return own
	}
	return p.Keep
}

// With returns a copy of p in which the named source has the policy k.
func (p Policies) With(source string, k Keep) Policies {
	sources := make(map[string]Keep, len(p.Sources)+1)
	maps.Copy(sources, p.Sources)
	sources[source] = k
	return Policies{Keep: p.Keep, Sources: sources}
}

// Union returns the policies that keep every snapshot that p or previous keeps. A source that has its own policy only in
// previous loses it if it keeps nothing more than the common one.
func (p Policies) Union(previous Policies) Policies {
	union := Policies{Keep: p.Keep.Union(previous.Keep)}
	sources := make(map[string]Keep)
	for source, own := range p.Sources {
		sources[source] = own.Union(previous.For(source))
	}
	for source, former := range previous.Sources {
		if _, hasOwn := p.Sources[source]; !hasOwn && union.Keep.KeepsLess(former) {
			sources[source] = union.Keep.Union(former)
		}
	}

	if len(sources) > 0 {
		union.Sources = sources
	}
	return union
}

// Reduction is a change to a retention policy that may expire snapshots which the former policy keeps.
type Reduction struct {
	Source   string // "" for [Settings.Keep]
	From, To Keep
}

// Reductions returns the policies in s that keep less than those in force, the common one first.
func (s *Settings) Reductions(inForce Policies) []Reduction {
	wanted := s.Policies()
	all := []Reduction{{From: inForce.Keep, To: wanted.Keep}}
	for _, f := range s.Folders {
		if _, hadOwn := inForce.Sources[f.Name]; hadOwn || f.HasOwnKeep() {
			all = append(all, Reduction{Source: f.Name, From: inForce.For(f.Name), To: wanted.For(f.Name)})
		}
	}
	return slices.DeleteFunc(all, func(r Reduction) bool { return !r.To.KeepsLess(r.From) })
}

// ParseKeep parses the short form of a source's policy: "all", "default" for none of its own, or the time for which deleted and
// overwritten files stay restorable.
func ParseKeep(text string) (Keep, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "all":
		return Keep{All: true}, nil
	case "default":
		return Keep{}, nil
	}

	period, err := human.ParseDuration(text)
	switch {
	case err != nil:
		return Keep{}, fmt.Errorf(`%w, nor "all" or "default"`, err)
	case mayBeMonths(text):
		return Keep{}, human.MinutesOrMonths(text)
	case period < time.Hour:
		return Keep{}, fmt.Errorf("%s is too short: use at least 1h", text)
	}

	// Like the default policy, thin the snapshots out as they age. Within alone would not do even for a short period: after a
	// quiet week, it expires the only snapshot of a file as soon as the next one records its deletion.
	recent := min(Duration(period), KeepPresets[0].Keep.Within)
	days := int((period-1)/day) + 1
	return Keep{Within: recent, Hourly: new(min(days, PromisedDays)), Daily: days}, nil
}
