// Package lifecycle decides what the lifecycle rules of a bucket expire, and when. It does no I/O.
//
// As in S3, a period of days ends at the following midnight UTC, and the earliest of several rules wins.
package lifecycle

import (
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"coffer/internal/human"
)

// TagsHeader is the header that holds the tags of a version, as a URL query.
const TagsHeader = "x-amz-tagging"

// Rule is a lifecycle rule and its history. FORMAT.md specifies the encoding.
type Rule struct {
	ID       string  `cbor:"1,keyasint"`
	Disabled bool    `cbor:"2,keyasint,omitempty"`
	Filter   Filter  `cbor:"3,keyasint"`
	Actions  Actions `cbor:"4,keyasint"`
	History  History `cbor:"5,keyasint"`
}

// Filter selects the versions that meet all of its conditions.
type Filter struct {
	Prefix      string `cbor:"1,keyasint,omitempty"`
	Tags        []Tag  `cbor:"2,keyasint,omitempty"`
	LargerThan  *int64 `cbor:"3,keyasint,omitempty"` // in bytes
	SmallerThan *int64 `cbor:"4,keyasint,omitempty"`
	Syntax      Syntax `cbor:"5,keyasint,omitempty"`
}

// Tag is a tag that a version must have.
type Tag struct {
	Key   string `cbor:"1,keyasint"`
	Value string `cbor:"2,keyasint,omitempty"`
}

// Syntax records how a client has written a filter, because tools such as OpenTofu expect to read back the same document.
type Syntax int

// The ways to write a filter.
const (
	InFilter     Syntax = iota // a Filter element that is empty, or has one condition other than a prefix
	FilterPrefix               // a Filter element with a prefix, which may be empty
	InAnd                      // a Filter element with an And element
	RulePrefix                 // the deprecated Prefix element of the rule
)

// Actions says what a rule expires. Zero values mean that it has no such action.
type Actions struct {
	Days           int    `cbor:"1,keyasint,omitempty"` // a current version expires this long after it was written
	Date           *int64 `cbor:"2,keyasint,omitempty"` // or from this time on, in seconds since 1970
	Markers        *bool  `cbor:"3,keyasint,omitempty"` // if true, a delete marker expires once it is a key's only version
	NoncurrentDays int    `cbor:"4,keyasint,omitempty"` // an old version expires this long after its successor was written
	KeepNoncurrent int    `cbor:"5,keyasint,omitempty"` // unless it is among this many newest ones
	UploadDays     int    `cbor:"6,keyasint,omitempty"` // an unfinished upload is aborted this long after its start
}

// History records where a rule comes from and what it has done. It starts anew whenever the rule changes.
type History struct {
	Set       int64  `cbor:"1,keyasint"`           // when, in ns since 1970
	AccessKey string `cbor:"2,keyasint,omitempty"` // the ID of the key that set it

	// HasRun means that the rule has finished its first run, which is the first one that expires objects older than the rule.
	// An earlier run does not count, or a rule with tomorrow's date could empty a bucket in its second run.
	HasRun bool `cbor:"3,keyasint,omitempty"`
}

// Same reports whether two rules have the same effect.
func (r Rule) Same(other Rule) bool {
	r.Filter.Syntax = other.Filter.Syntax
	return r.Disabled == other.Disabled && reflect.DeepEqual(r.Actions, other.Actions) && reflect.DeepEqual(r.Filter, other.Filter)
}

// Rules is the lifecycle configuration of a bucket.
type Rules []Rule

// Succeed gives each rule the history of its equivalent in old, or else the history fresh. Many applications send their rules at
// each start, which is no change.
func (rules Rules) Succeed(old Rules, fresh History) {
	for i := range rules {
		rules[i].History = fresh
		if j := slices.IndexFunc(old, rules[i].Same); j >= 0 {
			rules[i].History = old[j].History
		}
	}
}

// Enabled returns the rules that are in effect.
func (rules Rules) Enabled() Rules {
	return slices.DeleteFunc(slices.Clone(rules), func(r Rule) bool { return r.Disabled })
}

// coversKey reports whether r is in effect for a key.
func (r *Rule) coversKey(key string) bool {
	return !r.Disabled && strings.HasPrefix(key, r.Filter.Prefix)
}

// matches reports whether v meets the conditions of f other than the prefix.
func (f *Filter) matches(v *Version) bool {
	tooSmall := f.LargerThan != nil && v.Size <= *f.LargerThan
	tooLarge := f.SmallerThan != nil && v.Size >= *f.SmallerThan
	if tooSmall || tooLarge {
		return false
	}
	if len(f.Tags) == 0 {
		return true
	}

	tags, _ := url.ParseQuery(v.Tags) // the gateway has encoded them
	return !slices.ContainsFunc(f.Tags, func(t Tag) bool { return !slices.Contains(tags[t.Key], t.Value) })
}

// ExpiresObjects reports whether r expires current versions.
func (r Rule) ExpiresObjects() bool { return r.Actions.Days > 0 || r.Actions.Date != nil }

func (a *Actions) expiresNoncurrent() bool { return a.NoncurrentDays > 0 || a.KeepNoncurrent > 0 }

func (a *Actions) expiresMarkers() bool { return a.Markers != nil && *a.Markers }

// String describes what r deletes, as in `objects after 30 days (prefix "logs/")`.
func (r Rule) String() string {
	var what []string
	a := r.Actions
	if a.Days > 0 {
		what = append(what, "objects after "+human.Count(a.Days, "day"))
	}
	if a.Date != nil {
		what = append(what, "all objects from "+time.Unix(*a.Date, 0).UTC().Format(time.DateOnly)+" on")
	}
	if a.expiresNoncurrent() {
		old := "old versions"
		if a.KeepNoncurrent > 0 {
			old += fmt.Sprint(" beyond the newest ", a.KeepNoncurrent)
		}
		what = append(what, old+" after "+human.Count(max(a.NoncurrentDays, 1), "day"))
	}
	if a.expiresMarkers() {
		what = append(what, "unused delete markers")
	}
	if a.UploadDays > 0 {
		what = append(what, "unfinished uploads after "+human.Count(a.UploadDays, "day"))
	}
	if len(what) == 0 {
		return "nothing"
	}
	return human.And(what) + r.Filter.describe()
}

// describe returns the conditions in parentheses after a space, or "" if there are none.
func (f *Filter) describe() string {
	var conditions []string
	if f.Prefix != "" {
		conditions = append(conditions, fmt.Sprintf("prefix %q", f.Prefix))
	}
	for _, t := range f.Tags {
		conditions = append(conditions, fmt.Sprintf("tag %q", t.Key+"="+t.Value))
	}
	if f.LargerThan != nil {
		conditions = append(conditions, "above "+human.Size(*f.LargerThan))
	}
	if f.SmallerThan != nil {
		conditions = append(conditions, "below "+human.Size(*f.SmallerThan))
	}
	if len(conditions) == 0 {
		return ""
	}
	return " (" + strings.Join(conditions, ", ") + ")"
}
