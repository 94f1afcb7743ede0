package s3

import (
	"errors"
	"net/http"
	"testing"
	"time"
)

// headers makes a header from pairs of names and values.
func headers(pairs ...string) http.Header {
	h := make(http.Header)
	for i := 0; i < len(pairs); i += 2 {
		h.Add(pairs[i], pairs[i+1])
	}
	return h
}

// stored was modified within a second, whereas HTTP dates have only whole seconds.
var stored = Entity{ETag: "abc", Size: 5, Modified: time.Date(2026, 1, 2, 3, 4, 5, 600_000_000, time.UTC)}

const (
	secondBefore = "Fri, 02 Jan 2026 03:04:04 GMT"
	sameSecond   = "Fri, 02 Jan 2026 03:04:05 GMT"
)

func TestReadConditions(t *testing.T) {
	for _, c := range []struct {
		header []string
		want   error
	}{
		{nil, nil},
		{[]string{"If-Match", `"other", "abc"`}, nil},
		{[]string{"If-Match", `"other"`}, ErrPreconditionFailed},
		{[]string{"If-None-Match", `W/"abc"`}, ErrNotModified},
		{[]string{"If-None-Match", `"other"`}, nil},
		{[]string{"If-Unmodified-Since", sameSecond}, nil},
		{[]string{"If-Unmodified-Since", secondBefore}, ErrPreconditionFailed},
		{[]string{"If-Unmodified-Since", "no date"}, nil},
		{[]string{"If-Modified-Since", sameSecond}, ErrNotModified},
		{[]string{"If-Modified-Since", secondBefore}, nil},

		// ETags take precedence over dates (RFC 9110, 13.2.2).
		{[]string{"If-Match", `"abc"`, "If-Unmodified-Since", secondBefore}, nil},
		{[]string{"If-None-Match", `"other"`, "If-Modified-Since", sameSecond}, nil},
	} {
		if err := CheckRead(headers(c.header...), stored); !errors.Is(err, c.want) {
			t.Errorf("%q: got %v, want %v", c.header, err, c.want)
		}

		// A copy has its own headers, and cannot answer "not modified".
		source := make(http.Header)
		for name, values := range headers(c.header...) {
			source["X-Amz-Copy-Source-"+name] = values
		}
		if c.want != nil {
			c.want = ErrPreconditionFailed
		}
		if err := CheckCopySource(source, stored); !errors.Is(err, c.want) {
			t.Errorf("%q: got %v, want %v", source, err, c.want)
		}
	}
}

func TestWriteConditions(t *testing.T) {
	for _, c := range []struct {
		condition          WriteCondition
		existing, noObject error
	}{
		{WriteCondition{}, nil, nil},
		{WriteCondition{NoneMatch: "*"}, ErrPreconditionFailed, nil},
		{WriteCondition{NoneMatch: `"*"`}, ErrPreconditionFailed, nil},
		{WriteCondition{NoneMatch: `"abc"`}, ErrPreconditionFailed, nil},
		{WriteCondition{NoneMatch: `"other"`}, nil, nil},
		{WriteCondition{Match: "*"}, nil, ErrNoSuchKey},
		{WriteCondition{Match: `"abc"`}, nil, ErrNoSuchKey},
		{WriteCondition{Match: `"other"`}, ErrPreconditionFailed, ErrNoSuchKey},
		{WriteCondition{Size: "5"}, nil, nil},
		{WriteCondition{Size: "6"}, ErrPreconditionFailed, nil},
		{WriteCondition{Modified: sameSecond}, nil, nil},
		{WriteCondition{Modified: "2026-01-02T03:04:05.000Z"}, nil, nil},
		{WriteCondition{Modified: secondBefore}, ErrPreconditionFailed, nil},
		{WriteCondition{Modified: "no date"}, ErrPreconditionFailed, nil},
	} {
		if err := c.condition.Check(&stored); !errors.Is(err, c.existing) {
			t.Errorf("%+v: got %v, want %v", c.condition, err, c.existing)
		}
		if err := c.condition.Check(nil); !errors.Is(err, c.noObject) {
			t.Errorf("%+v without an object: got %v, want %v", c.condition, err, c.noObject)
		}
	}
}

func TestRangeOfChangedObjectIsIgnored(t *testing.T) {
	const part = "bytes=1-2"
	for state, want := range map[string]string{"": part, `"abc"`: part, sameSecond: part, `"other"`: "", secondBefore: ""} {
		if got := RequestedRange(headers("Range", part, "If-Range", state), stored); got != want {
			t.Errorf("If-Range %q: got %q, want %q", state, got, want)
		}
	}
}
