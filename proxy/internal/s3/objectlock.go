package s3

import (
	"encoding/xml"
	"net/http"
	"strings"
	"time"

	"coffer/proxy/internal/objectlock"
)

// maxRetentionYears is S3's limit of a default retention.
const maxRetentionYears = 100

// The errors of Object Lock.
var (
	ErrNoLockConfiguration = &Error{
		Code: "ObjectLockConfigurationNotFoundError", Status: 404,
		Message: "Object Lock configuration does not exist for this bucket.",
	}
	ErrNoObjectLock = &Error{
		Code: "NoSuchObjectLockConfiguration", Status: 404,
		Message: "The specified object does not have a ObjectLock configuration.",
	}
	ErrBucketState     = &Error{Code: "InvalidBucketState", Status: 409}
	errRetentionPeriod = &Error{Code: "InvalidRetentionPeriod", Status: 400}
)

// LockConfiguration is an ObjectLockConfiguration.
type LockConfiguration struct {
	XMLName xml.Name
	Enabled string          `xml:"ObjectLockEnabled"`
	Rule    *lockRule       `xml:"Rule"`
	Unknown unknownElements `xml:",any"`
}

type lockRule struct {
	Default struct {
		Mode    objectlock.Mode
		Days    *int
		Years   *int
		Unknown unknownElements `xml:",any"`
	} `xml:"DefaultRetention"`
}

// NewLockConfiguration returns the configuration of a bucket with Object Lock.
func NewLockConfiguration(d objectlock.Default) *LockConfiguration {
	c := &LockConfiguration{XMLName: xml.Name{Space: Namespace, Local: "ObjectLockConfiguration"}, Enabled: "Enabled"}
	if d.Mode != "" {
		c.Rule = new(lockRule)
		c.Rule.Default.Mode = d.Mode
		c.Rule.Default.Days = unlessZero(d.Days)
		c.Rule.Default.Years = unlessZero(d.Years)
	}
	return c
}

// Parse validates the document, and returns its default retention.
func (c *LockConfiguration) Parse() (d objectlock.Default, err error) {
	if c.Enabled != "Enabled" {
		return d, ErrMalformedXML
	}
	if err := c.Unknown.check(); err != nil || c.Rule == nil {
		return d, err
	}

	in := c.Rule.Default
	if !isMode(in.Mode) || (in.Days == nil) == (in.Years == nil) {
		return d, ErrMalformedXML
	}
	d = objectlock.Default{Mode: in.Mode, Days: valueOf(in.Days), Years: valueOf(in.Years)}
	if d.Days+d.Years < 1 || d.Years > maxRetentionYears || d.Days > 365*maxRetentionYears {
		return d, errRetentionPeriod.WithMessage("The default retention must be between 1 day and %d years.", maxRetentionYears)
	}
	return d, in.Unknown.check()
}

func isMode(m objectlock.Mode) bool { return m == objectlock.Governance || m == objectlock.Compliance }

func isHold(h objectlock.Hold) bool { return h == objectlock.On || h == objectlock.Off }

// Retention is the retention of a version. An empty document removes it.
type Retention struct {
	XMLName xml.Name
	Mode    objectlock.Mode
	Until   string          `xml:"RetainUntilDate"`
	Unknown unknownElements `xml:",any"`
}

// NewRetention returns the document for r.
func NewRetention(r objectlock.Retention) *Retention {
	return &Retention{XMLName: xml.Name{Space: Namespace, Local: "Retention"}, Mode: r.Mode, Until: r.Date()}
}

// Parse validates the document at the time now.
func (r *Retention) Parse(now time.Time) (objectlock.Retention, error) {
	if r.XMLName.Local != "Retention" {
		return objectlock.Retention{}, ErrMalformedXML
	}
	if err := r.Unknown.check(); err != nil {
		return objectlock.Retention{}, err
	}
	return parseRetention(r.Mode, r.Until, now, ErrMalformedXML)
}

// parseRetention reads a mode and a date, which may both be empty. It reports wrong syntax with the code of invalid.
func parseRetention(mode objectlock.Mode, date string, now time.Time, invalid *Error) (r objectlock.Retention, err error) {
	if mode == "" && date == "" {
		return r, nil
	}
	if !isMode(mode) || date == "" {
		return r, invalid.WithMessage("A retention needs both a date and the mode GOVERNANCE or COMPLIANCE.")
	}

	// A year with five digits could not be read back.
	until, err := time.Parse(time.RFC3339, date)
	if err != nil || until.UTC().Year() > 9999 {
		return r, invalid.WithMessage("The retain until date must be provided in ISO 8601 format.")
	}
	if !until.After(now) {
		return r, ErrInvalidArgument.WithMessage("The retain until date must be in the future.")
	}
	return objectlock.Retention{Mode: mode, Until: until.UTC().Truncate(time.Millisecond)}, nil
}

// LegalHold is the legal hold of a version.
type LegalHold struct {
	XMLName xml.Name
	Status  objectlock.Hold
}

// Check validates the document.
func (h *LegalHold) Check() error {
	if !isHold(h.Status) {
		return ErrMalformedXML
	}
	return nil
}

// ListedLock is the lock of an object in a listing with metadata, from which a backup learns that the lock has changed.
type ListedLock struct {
	Mode  string `xml:"X-Amz-Object-Lock-Mode,omitempty"`
	Until string `xml:"X-Amz-Object-Lock-Retain-Until-Date,omitempty"`
	Hold  string `xml:"X-Amz-Object-Lock-Legal-Hold,omitempty"`
}

// NewListedLock returns the lock in the headers of an object, or nil if there is none.
func NewListedLock(headers map[string]string) *ListedLock {
	l := ListedLock{Mode: headers[objectlock.ModeHeader], Until: headers[objectlock.UntilHeader], Hold: headers[objectlock.HoldHeader]}
	if l == (ListedLock{}) {
		return nil
	}
	return &l
}

// ReadLock reads the lock that the headers of a write request at the time now.
func ReadLock(h http.Header, now time.Time) (l objectlock.Lock, err error) {
	for name := range h {
		if strings.HasPrefix(name, "X-Amz-Object-Lock-") && !objectlock.IsHeader(strings.ToLower(name)) {
			return l, ErrNotImplemented.WithMessage("The header %s is not implemented.", name)
		}
	}

	l.Hold = objectlock.Hold(h.Get(objectlock.HoldHeader))
	if l.Hold != "" && !isHold(l.Hold) {
		return l, ErrInvalidArgument.WithMessage("Legal Hold must be either of 'ON' or 'OFF'.")
	}
	l.Retention, err = parseRetention(objectlock.Mode(h.Get(objectlock.ModeHeader)), h.Get(objectlock.UntilHeader), now, ErrInvalidArgument)
	return l, err
}
