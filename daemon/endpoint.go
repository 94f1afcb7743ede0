package daemon

import (
	"time"

	"coffer/internal/human"
)

// The states of an [EndpointHealth].
const (
	EndpointStarting = "starting"
	EndpointWorking  = "working"
	EndpointFailing  = "failing"
)

// EndpointHealth is the state of the S3 endpoint, derived from its most recent requests.
type EndpointHealth struct {
	State     string    `json:"state"`               // "starting", "working" or "failing"
	Error     string    `json:"error,omitempty"`     // why it fails
	LastWrite time.Time `json:"last_write,omitzero"` // when an S3 client last stored something; absent after a restart

	Target  string         `json:"target,omitempty"`  // the target that stores its objects
	Buckets []BucketStatus `json:"buckets,omitempty"` // sorted by name
	Bytes   int64          `json:"bytes,omitempty"`   // of its objects, old versions and unfinished uploads at the target
	Counted bool           `json:"counted"`           // false: it has just started, so Bytes and the buckets' amounts are still 0
}

// String returns a human-readable state, such as "works, last write 2 minutes ago".
func (h EndpointHealth) String() string {
	switch {
	case h.State == EndpointFailing:
		return "is not working: " + h.Error
	case h.State == EndpointStarting:
		return "is starting"
	case h.LastWrite.IsZero():
		return "works"
	}
	return "works, last write " + human.Ago(h.LastWrite, time.Now())
}
