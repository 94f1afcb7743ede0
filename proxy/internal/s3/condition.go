package s3

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Entity is the state of an object that conditions refer to.
type Entity struct {
	ETag     string
	Modified time.Time
	Size     int64
}

// Quote returns an ETag as HTTP writes it.
func Quote(etag string) string { return `"` + etag + `"` }

// Unquote reads an ETag with or without quotes.
func Unquote(s string) string { return strings.Trim(strings.TrimSpace(s), `"`) }

// HTTPTime formats a time for the Last-Modified header.
func HTTPTime(t time.Time) string { return t.UTC().Format(http.TimeFormat) }

// etagIn reports whether an If-Match or If-None-Match header contains the ETag.
func etagIn(list, etag string) bool {
	for part := range strings.SplitSeq(list, ",") {
		part = strings.TrimPrefix(strings.TrimSpace(part), "W/")
		if part == "*" || Unquote(part) == etag {
			return true
		}
	}
	return false
}

// CheckRead checks the conditions of a GET or HEAD (RFC 9110, 13.2.2).
func CheckRead(h http.Header, e Entity) error { return checkConditions(h, "", e, ErrNotModified) }

// CheckCopySource checks the conditions on the source of a copy.
func CheckCopySource(h http.Header, e Entity) error {
	return checkConditions(h, "X-Amz-Copy-Source-", e, ErrPreconditionFailed)
}

// checkConditions evaluates HTTP preconditions such as If-Match against the object e. It prepends prefix to each header
// name. If If-None-Match or If-Modified-Since fails, it returns notModified.
func checkConditions(h http.Header, prefix string, e Entity, notModified *Error) error {
	same, given := isUnchanged(e, h.Get(prefix+"If-Match"), h.Get(prefix+"If-Unmodified-Since"))
	if given && !same {
		return ErrPreconditionFailed
	}

	same, given = isUnchanged(e, h.Get(prefix+"If-None-Match"), h.Get(prefix+"If-Modified-Since"))
	if given && same {
		return notModified
	}
	return nil
}

// isUnchanged reports whether the object e is still the one that the client knows. It compares the ETags if any are
// given, and otherwise the modification date. The second result is false if the client sent neither an ETag nor a valid
// date.
func isUnchanged(e Entity, etags, date string) (same, given bool) {
	if etags != "" {
		return etagIn(etags, e.ETag), true
	}
	since, err := http.ParseTime(date)
	if err != nil {
		return false, false
	}
	return !e.Modified.Truncate(time.Second).After(since), true
}

// RequestedRange returns the Range header of a GET, or "" if If-Range does not match, so that a resumed download cannot
// splice two different objects together (RFC 9110, 13.1.5).
func RequestedRange(h http.Header, e Entity) string {
	state := h.Get("If-Range")
	changed := state != "" && state != Quote(e.ETag) && state != HTTPTime(e.Modified)
	if changed {
		return ""
	}
	return h.Get("Range")
}

// WriteCondition restricts a write or deletion to a certain state of the existing object.
type WriteCondition struct {
	Match     string // If-Match
	NoneMatch string // If-None-Match
	Size      string // deletions only: bytes, decimal
	Modified  string // deletions only: Last-Modified, to the second
}

// ReadWriteCondition reads the conditions of a PUT, a copy or a completed upload.
func ReadWriteCondition(h http.Header) WriteCondition {
	return WriteCondition{Match: h.Get("If-Match"), NoneMatch: h.Get("If-None-Match")}
}

// IfAbsent reports whether the write must fail if an object exists.
func (c WriteCondition) IfAbsent() bool { return Unquote(c.NoneMatch) == "*" }

// Check compares the condition with the current object, which is nil if there is none.
func (c WriteCondition) Check(e *Entity) error {
	switch {
	case e == nil && c.Match != "":
		return ErrNoSuchKey
	case e == nil:
		return nil
	case c.NoneMatch != "" && (c.IfAbsent() || etagIn(c.NoneMatch, e.ETag)):
		return ErrPreconditionFailed
	case c.Match != "" && !etagIn(c.Match, e.ETag):
		return ErrPreconditionFailed
	case c.Size != "" && c.Size != strconv.FormatInt(e.Size, 10):
		return ErrPreconditionFailed
	case c.Modified != "" && !isTime(c.Modified, e.Modified):
		return ErrPreconditionFailed
	}
	return nil
}

// isTime reports whether s, a time in HTTP or XML format, equals t, ignoring fractions of a second.
func isTime(s string, t time.Time) bool {
	given, err := http.ParseTime(s)
	if err != nil {
		given, err = time.Parse(time.RFC3339, s)
	}
	return err == nil && given.Unix() == t.Unix()
}
