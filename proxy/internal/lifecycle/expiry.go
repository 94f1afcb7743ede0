package lifecycle

import "time"

// Day is the unit of all periods.
const Day = 24 * time.Hour

// Version is what rules need to know about a version of a key.
type Version struct {
	Modified     time.Time
	Size         int64
	Tags         string // as a URL query
	DeleteMarker bool
	Locked       bool // Object Lock forbids its deletion
}

// Deadline is the time at which something expires, and the ID of the rule that says so. The zero value means never.
type Deadline struct {
	Time   time.Time
	RuleID string
}

// lower replaces d if the rule r gives an earlier time.
func (d *Deadline) lower(t time.Time, r *Rule) {
	if d.Time.IsZero() || t.Before(d.Time) {
		*d = Deadline{Time: t, RuleID: r.ID}
	}
}

// after returns the first midnight UTC that is more than the given number of days after t.
func after(t time.Time, days int) time.Time { return t.UTC().Truncate(Day).AddDate(0, 0, days+1) }

// currentDue returns when r, which covers the key, expires the current version v. It returns false if it never does.
func (r *Rule) currentDue(v *Version) (time.Time, bool) {
	switch {
	case !r.ExpiresObjects() || !r.Filter.matches(v):
		return time.Time{}, false
	case r.Actions.Date != nil:
		return time.Unix(*r.Actions.Date, 0).UTC(), true
	}
	return after(v.Modified, r.Actions.Days), true
}

// ObjectDeadline returns when v, the current version of a key, expires.
func (rules Rules) ObjectDeadline(key string, v Version) (d Deadline) {
	for i := range rules {
		r := &rules[i]
		if !r.coversKey(key) {
			continue
		}
		if due, ok := r.currentDue(&v); ok {
			d.lower(due, r)
		}
	}
	return d
}

// UploadDeadline returns when an unfinished upload is aborted.
func (rules Rules) UploadDeadline(key string, started time.Time) (d Deadline) {
	for i := range rules {
		if r := &rules[i]; r.coversKey(key) && r.Actions.UploadDays > 0 {
			d.lower(after(started, r.Actions.UploadDays), r)
		}
	}
	return d
}

// Verdict says what has expired of one key.
type Verdict struct {
	// Current means that the object has expired. In a versioned bucket, this only adds a delete marker, so a lock does not prevent it.
	Current bool

	// FirstRunOf lists the rules that expire the object in their first run (see [History.HasRun]). It is empty if the expiry is
	// routine, because one of the rules has run before or is older than the object.
	FirstRunOf Rules

	// Remove holds the positions of the old versions, or of the lone delete marker, that are to be deleted permanently.
	Remove []int
}

// IsZero reports whether nothing has expired.
func (v *Verdict) IsZero() bool { return !v.Current && len(v.Remove) == 0 }

// Judge returns what has expired at the time now, given all versions of a key from the newest to the oldest.
func (rules Rules) Judge(key string, versions []Version, now time.Time) (verdict Verdict) {
	if len(versions) == 0 {
		return verdict
	}

	current := &versions[0]
	expired := make([]bool, len(versions))
	routine := false
	for i := range rules {
		r := &rules[i]
		if !r.coversKey(key) {
			continue
		}
		r.markNoncurrent(versions, now, expired)

		due, expires := r.currentDue(current)
		isDue := expires && !now.Before(due)
		switch {
		case current.DeleteMarker && len(versions) == 1:
			expired[0] = expired[0] || isDue || (r.Actions.expiresMarkers() && r.Filter.matches(current))
		case !current.DeleteMarker && isDue:
			verdict.Current = true
			verdict.FirstRunOf = append(verdict.FirstRunOf, *r)
			routine = routine || r.History.HasRun || current.Modified.UnixNano() > r.History.Set
		}
	}

	if routine {
		verdict.FirstRunOf = nil
	}
	for i, isExpired := range expired {
		if isExpired && !versions[i].Locked {
			verdict.Remove = append(verdict.Remove, i)
		}
	}
	return verdict
}

// markNoncurrent sets expired[i] for each old version that r expires. Only real versions that the filter selects count towards
// those that r keeps.
func (r *Rule) markNoncurrent(versions []Version, now time.Time, expired []bool) {
	if !r.Actions.expiresNoncurrent() {
		return
	}

	newer := 0
	for i := 1; i < len(versions); i++ {
		v, successor := &versions[i], &versions[i-1]
		if !r.Filter.matches(v) {
			continue
		}
		if newer >= r.Actions.KeepNoncurrent && !now.Before(after(successor.Modified, r.Actions.NoncurrentDays)) {
			expired[i] = true
		}
		if !v.DeleteMarker {
			newer++
		}
	}
}
