package s3

import (
	"crypto/rand"
	"encoding/xml"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"coffer/proxy/internal/lifecycle"
)

// S3's limits of a lifecycle configuration.
const (
	maxRules          = 1000
	maxRuleID         = 255  // characters
	maxRulePrefix     = 1024 // bytes
	maxKeepNoncurrent = 100
)

// ErrNoLifecycle means that a bucket has no lifecycle rules.
var ErrNoLifecycle = &Error{Code: "NoSuchLifecycleConfiguration", Status: 404, Message: "The lifecycle configuration does not exist."}

// Lifecycle is a LifecycleConfiguration.
type Lifecycle struct {
	XMLName xml.Name
	Rules   []lifecycleRule `xml:"Rule"`
	Unknown unknownElements `xml:",any"`
}

// unknownElements collects the children that a document type has no field for. Ignoring a condition could delete too much.
type unknownElements []struct{ XMLName xml.Name }

// check refuses the first element.
func (u unknownElements) check() error {
	if len(u) == 0 {
		return nil
	}
	switch name := u[0].XMLName.Local; name {
	case "Transition", "NoncurrentVersionTransition":
		return ErrNotImplemented.WithMessage("Transitions are not implemented, because the gateway has only one storage class.")
	case "ExpiredObjectAllVersions", "DelMarkerExpiration", "AllVersionsExpiration":
		return ErrNotImplemented.WithMessage("MinIO's extension %s is not implemented.", name)
	default:
		return ErrMalformedXML.WithMessage("The element %.64q is not allowed here.", name)
	}
}

// The children of a rule are slices, because encoding/xml would otherwise silently merge repeated elements.
type lifecycleRule struct {
	ID         string `xml:",omitempty"`
	Prefix     []string
	Filter     []ruleFilter
	Status     string
	Expiration []expiration
	Noncurrent []noncurrentExpiration `xml:"NoncurrentVersionExpiration"`
	Abort      []abortUpload          `xml:"AbortIncompleteMultipartUpload"`
	Unknown    unknownElements        `xml:",any"`
}

// ruleFilter is a Filter or an And element.
type ruleFilter struct {
	Prefix      []string
	Tags        []Tag   `xml:"Tag"`
	LargerThan  []int64 `xml:"ObjectSizeGreaterThan"`
	SmallerThan []int64 `xml:"ObjectSizeLessThan"`
	And         []ruleFilter
	Unknown     unknownElements `xml:",any"`
}

type expiration struct {
	Date    *string
	Days    *int
	Markers *bool           `xml:"ExpiredObjectDeleteMarker"`
	Unknown unknownElements `xml:",any"`
}

type noncurrentExpiration struct {
	Days    *int            `xml:"NoncurrentDays"`
	Keep    *int            `xml:"NewerNoncurrentVersions"`
	Unknown unknownElements `xml:",any"`
}

type abortUpload struct {
	Days    *int            `xml:"DaysAfterInitiation"`
	Unknown unknownElements `xml:",any"`
}

// Parse validates the document and returns its rules. Those without an ID get a random one.
func (l *Lifecycle) Parse() (lifecycle.Rules, error) {
	if err := l.Unknown.check(); err != nil {
		return nil, err
	}
	if len(l.Rules) == 0 {
		return nil, ErrMalformedXML.WithMessage("A lifecycle configuration needs at least one rule.")
	}
	if len(l.Rules) > maxRules {
		return nil, ErrInvalidRequest.WithMessage("A lifecycle configuration may have at most %d rules.", maxRules)
	}

	var rules lifecycle.Rules
	ids := make(map[string]bool)
	for _, in := range l.Rules {
		r, err := in.parse()
		if err != nil {
			return nil, err
		}
		if ids[r.ID] {
			return nil, ErrInvalidArgument.WithMessage("Rule ID must be unique. Found same ID for more than one rule.")
		}
		ids[r.ID] = true
		rules = append(rules, r)
	}
	return rules, nil
}

func (in *lifecycleRule) parse() (r lifecycle.Rule, err error) {
	if err := in.Unknown.check(); err != nil {
		return r, err
	}
	repeats := max(len(in.Prefix)+len(in.Filter), len(in.Expiration), len(in.Noncurrent), len(in.Abort)) > 1
	if repeats || (in.Status != "Enabled" && in.Status != "Disabled") {
		return r, ErrMalformedXML
	}
	if utf8.RuneCountInString(in.ID) > maxRuleID {
		return r, ErrInvalidArgument.WithMessage("The ID of a rule may have at most %d characters.", maxRuleID)
	}

	r = lifecycle.Rule{ID: in.ID, Disabled: in.Status == "Disabled"}
	if r.ID == "" {
		r.ID = rand.Text()
	}
	if r.Filter, err = in.parseFilter(); err != nil {
		return r, err
	}
	if r.Actions, err = in.parseActions(); err != nil {
		return r, err
	}
	return r, checkCombination(&r.Filter, &r.Actions)
}

func (in *lifecycleRule) parseFilter() (lifecycle.Filter, error) {
	if len(in.Filter) == 0 {
		return (&ruleFilter{Prefix: in.Prefix}).parse(lifecycle.RulePrefix)
	}

	f := &in.Filter[0]
	if err := f.Unknown.check(); err != nil {
		return lifecycle.Filter{}, err
	}
	switch conditions := len(f.Prefix) + len(f.Tags) + len(f.LargerThan) + len(f.SmallerThan) + len(f.And); {
	case conditions > 1:
		return lifecycle.Filter{}, ErrMalformedXML.WithMessage("A filter with several conditions needs an And element.")
	case len(f.And) == 1:
		return f.And[0].parse(lifecycle.InAnd)
	case len(f.Prefix) == 1:
		return f.parse(lifecycle.FilterPrefix)
	}
	return f.parse(lifecycle.InFilter)
}

// parse converts the conditions in f, which must not be nested any further.
func (f *ruleFilter) parse(syntax lifecycle.Syntax) (lifecycle.Filter, error) {
	out := lifecycle.Filter{Syntax: syntax, LargerThan: first(f.LargerThan), SmallerThan: first(f.SmallerThan)}
	if err := f.Unknown.check(); err != nil {
		return out, err
	}
	if len(f.And) > 0 || max(len(f.Prefix), len(f.LargerThan), len(f.SmallerThan)) > 1 {
		return out, ErrMalformedXML
	}

	out.Prefix = valueOf(first(f.Prefix))
	if len(out.Prefix) > maxRulePrefix {
		return out, ErrInvalidRequest.WithMessage("The prefix of a rule may have at most %d bytes.", maxRulePrefix)
	}
	if valueOf(out.LargerThan) < 0 || (out.SmallerThan != nil && *out.SmallerThan <= valueOf(out.LargerThan)) {
		return out, ErrInvalidRequest.WithMessage("ObjectSizeGreaterThan must not be negative, and ObjectSizeLessThan must exceed it.")
	}

	if _, err := (Tagging{Set: TagSet{Tags: f.Tags}}).Encode(MaxObjectTags); err != nil {
		return out, err
	}
	for _, t := range f.Tags {
		out.Tags = append(out.Tags, lifecycle.Tag(t))
	}
	return out, nil
}

func (in *lifecycleRule) parseActions() (a lifecycle.Actions, err error) {
	if e := first(in.Expiration); e != nil {
		if err := e.parse(&a); err != nil {
			return a, err
		}
	}
	if n := first(in.Noncurrent); n != nil {
		if err := n.parse(&a); err != nil {
			return a, err
		}
	}
	if u := first(in.Abort); u != nil {
		if err := u.Unknown.check(); err != nil {
			return a, err
		}
		if a.UploadDays, err = positive("DaysAfterInitiation", new(valueOf(u.Days)), math.MaxInt32); err != nil {
			return a, err
		}
	}

	if a == (lifecycle.Actions{}) {
		return a, ErrInvalidRequest.WithMessage("At least one action needs to be specified in a rule.")
	}
	return a, nil
}

func (e *expiration) parse(a *lifecycle.Actions) (err error) {
	if err := e.Unknown.check(); err != nil {
		return err
	}

	// SDKs often send a false ExpiredObjectDeleteMarker along with the days, which has no effect.
	hasTime := e.Days != nil || e.Date != nil
	if (e.Days != nil && e.Date != nil) || (hasTime && valueOf(e.Markers)) || (!hasTime && e.Markers == nil) {
		return ErrMalformedXML.WithMessage("An expiration needs exactly one of Days, Date and ExpiredObjectDeleteMarker.")
	}
	a.Markers = e.Markers
	if e.Date == nil {
		a.Days, err = positive("Days", e.Days, math.MaxInt32)
		return err
	}

	date, err := time.Parse(time.RFC3339, *e.Date)
	if err != nil {
		return ErrMalformedXML.WithMessage("'Date' must be in ISO 8601 format.")
	}
	if date.Unix() < 0 || !date.Equal(date.Truncate(lifecycle.Day)) {
		return ErrInvalidArgument.WithMessage("'Date' must be at midnight GMT, and not before 1970.")
	}
	a.Date = new(date.Unix())
	return nil
}

func (n *noncurrentExpiration) parse(a *lifecycle.Actions) (err error) {
	if err := n.Unknown.check(); err != nil {
		return err
	}
	if n.Days == nil && n.Keep == nil {
		return ErrMalformedXML
	}
	if a.NoncurrentDays, err = positive("NoncurrentDays", n.Days, math.MaxInt32); err != nil {
		return err
	}
	a.KeepNoncurrent, err = positive("NewerNoncurrentVersions", n.Keep, maxKeepNoncurrent)
	return err
}

// checkCombination refuses conditions that delete markers and unfinished uploads cannot meet.
func checkCombination(f *lifecycle.Filter, a *lifecycle.Actions) error {
	onlyPrefix := len(f.Tags) == 0 && f.LargerThan == nil && f.SmallerThan == nil
	switch {
	case onlyPrefix:
		return nil
	case a.UploadDays > 0:
		return ErrInvalidRequest.WithMessage("AbortIncompleteMultipartUpload cannot be specified with tags or object sizes.")
	case valueOf(a.Markers):
		return ErrInvalidRequest.WithMessage("ExpiredObjectDeleteMarker cannot be specified with tags or object sizes.")
	}
	return nil
}

// positive returns the value of an optional element, which must be between 1 and limit, or 0 if it is absent.
func positive(element string, n *int, limit int) (int, error) {
	if n != nil && (*n < 1 || *n > limit) {
		return 0, ErrInvalidArgument.WithMessage("'%s' must be an integer between 1 and %d.", element, limit)
	}
	return valueOf(n), nil
}

// NewLifecycle returns the document for rules, in the form in which the client has sent them.
func NewLifecycle(rules lifecycle.Rules) *Lifecycle {
	l := &Lifecycle{XMLName: xml.Name{Space: Namespace, Local: "LifecycleConfiguration"}}
	for _, r := range rules {
		out := lifecycleRule{ID: r.ID, Status: "Enabled"}
		if r.Disabled {
			out.Status = "Disabled"
		}
		out.setFilter(&r.Filter)
		out.setActions(&r.Actions)
		l.Rules = append(l.Rules, out)
	}
	return l
}

func (in *lifecycleRule) setFilter(f *lifecycle.Filter) {
	conditions := ruleFilter{LargerThan: listOf(f.LargerThan), SmallerThan: listOf(f.SmallerThan)}
	if f.Prefix != "" || f.Syntax == lifecycle.FilterPrefix {
		conditions.Prefix = []string{f.Prefix}
	}
	for _, t := range f.Tags {
		conditions.Tags = append(conditions.Tags, Tag(t))
	}

	switch f.Syntax {
	case lifecycle.RulePrefix:
		in.Prefix = []string{f.Prefix}
	case lifecycle.InAnd:
		in.Filter = []ruleFilter{{And: []ruleFilter{conditions}}}
	default:
		in.Filter = []ruleFilter{conditions}
	}
}

func (in *lifecycleRule) setActions(a *lifecycle.Actions) {
	e := expiration{Days: unlessZero(a.Days), Markers: a.Markers}
	if a.Date != nil {
		e.Date = new(time.Unix(*a.Date, 0).UTC().Format(time.RFC3339))
	}
	if e.Days != nil || e.Date != nil || e.Markers != nil {
		in.Expiration = []expiration{e}
	}
	if a.NoncurrentDays > 0 || a.KeepNoncurrent > 0 {
		in.Noncurrent = []noncurrentExpiration{{Days: unlessZero(a.NoncurrentDays), Keep: unlessZero(a.KeepNoncurrent)}}
	}
	if a.UploadDays > 0 {
		in.Abort = []abortUpload{{Days: &a.UploadDays}}
	}
}

// ExpirationHeader returns the value of x-amz-expiration.
func ExpirationHeader(d lifecycle.Deadline) string {
	return fmt.Sprintf(`expiry-date="%s", rule-id="%s"`, HTTPTime(d.Time), EscapePath(d.RuleID))
}

// first returns the first element of a list, or nil.
func first[T any](list []T) *T {
	if len(list) == 0 {
		return nil
	}
	return &list[0]
}

// listOf is the inverse of [first].
func listOf[T any](p *T) []T {
	if p == nil {
		return nil
	}
	return []T{*p}
}

// valueOf returns *p, or the zero value if p is nil.
func valueOf[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// unlessZero is the inverse of [valueOf].
func unlessZero(n int) *int {
	if n == 0 {
		return nil
	}
	return &n
}
