// Package objectlock defines what S3 Object Lock protects, and which changes of a lock it allows. It does no I/O.
//
// A version's lock is stored among its headers, under the names that S3 gives them, so everything that preserves the headers
// preserves the lock.
package objectlock

import (
	"errors"
	"maps"
	"time"
)

// The headers of a lock.
const (
	ModeHeader  = "x-amz-object-lock-mode"
	UntilHeader = "x-amz-object-lock-retain-until-date"
	HoldHeader  = "x-amz-object-lock-legal-hold"
)

// timeFormat is how S3 writes the end of a retention.
const timeFormat = "2006-01-02T15:04:05.000Z"

// Errors for a deletion or change that a lock forbids.
var (
	ErrRetained = errors.New("the version is under retention")
	ErrHeld     = errors.New("the version is under a legal hold")
)

// Mode says who can end a retention early.
type Mode string

// The modes.
const (
	Governance Mode = "GOVERNANCE" // a client with the right to bypass it
	Compliance Mode = "COMPLIANCE" // no client
)

// Hold is the status of a legal hold. It is empty if a version has never had one.
type Hold string

// The statuses.
const (
	On  Hold = "ON"
	Off Hold = "OFF"
)

// Retention protects a version until a certain time. The zero value means none.
type Retention struct {
	Mode  Mode
	Until time.Time // in whole milliseconds
}

// Date returns r.Until as S3 writes it.
func (r Retention) Date() string { return r.Until.UTC().Format(timeFormat) }

// binds reports whether r restricts a client at the time now. bypass means that the client may and wants to bypass governance.
func (r Retention) binds(now time.Time, bypass bool) bool {
	return r.Mode != "" && r.Until.After(now) && (r.Mode != Governance || !bypass)
}

// CheckChange returns [ErrRetained] unless a client may replace r with next. Anybody may extend a retention, but changing its
// mode needs the same right as ending it, because governance must remain reversible.
func (r Retention) CheckChange(next Retention, now time.Time, bypass bool) error {
	extends := next.Mode == r.Mode && !next.Until.Before(r.Until)
	if r.binds(now, bypass) && !extends {
		return ErrRetained
	}
	return nil
}

// Lock is the retention and the legal hold of a version, which are independent of each other.
type Lock struct {
	Retention
	Hold Hold
}

// Of returns the lock in the headers of a version.
func Of(headers map[string]string) Lock {
	l := Lock{Mode: Mode(headers[ModeHeader]), Hold: Hold(headers[HoldHeader])}
	if l.Mode != "" {
		l.Until, _ = time.Parse(timeFormat, headers[UntilHeader]) // only [Lock.In] writes it, and the headers are authenticated
	}
	return l
}

// In returns headers with l in place of their own lock. It does not modify its argument.
func (l Lock) In(headers map[string]string) map[string]string {
	if l == (Lock{}) && Of(headers) == l {
		return headers
	}

	changed := make(map[string]string, len(headers)+3)
	maps.Copy(changed, headers)
	maps.DeleteFunc(changed, func(name, _ string) bool { return IsHeader(name) })
	if l.Mode != "" {
		changed[ModeHeader] = string(l.Mode)
		changed[UntilHeader] = l.Date()
	}
	if l.Hold != "" {
		changed[HoldHeader] = string(l.Hold)
	}
	return changed
}

// IsHeader reports whether a lower-case name is that of a header of a lock.
func IsHeader(name string) bool {
	return name == ModeHeader || name == UntilHeader || name == HoldHeader
}

// CheckDeletion returns an error if l protects its version from deletion. See [Retention.binds] for bypass.
func (l Lock) CheckDeletion(now time.Time, bypass bool) error {
	switch {
	case l.Hold == On:
		return ErrHeld
	case l.binds(now, bypass):
		return ErrRetained
	}
	return nil
}

// Default is the retention that a bucket gives to new versions. It has either Days or Years, and the zero value means none.
// Its encoding is part of the stored format.
type Default struct {
	Mode  Mode `cbor:"1,keyasint"`
	Days  int  `cbor:"2,keyasint,omitempty"`
	Years int  `cbor:"3,keyasint,omitempty"`
}

// From returns the retention of a version that is written at the given time.
func (d Default) From(written time.Time) Retention {
	if d.Mode == "" {
		return Retention{}
	}
	return Retention{Mode: d.Mode, Until: written.UTC().AddDate(d.Years, 0, d.Days).Truncate(time.Millisecond)}
}

// Extends reports whether d may replace old without the right to bypass governance. The rule is that of [Retention.CheckChange].
func (d Default) Extends(old Default, now time.Time) bool {
	return old.From(now).CheckChange(d.From(now), now, false) == nil
}
