package daemon

import (
	"fmt"
	"time"

	"coffer/internal/human"
)

// The states of an [EndpointHealth].
const (
	EndpointStarting   = "starting"   // it is opening its port and its index, or waiting for its predecessor to stop
	EndpointRebuilding = "rebuilding" // it refuses some or all requests until its index has caught up with the target
	EndpointWorking    = "working"
	EndpointStandby    = "standby" // it refuses requests because another computer's gateway uses the target
	EndpointFailing    = "failing"
)

// EndpointStates lists all states of an [EndpointHealth].
var EndpointStates = []string{EndpointStarting, EndpointRebuilding, EndpointWorking, EndpointStandby, EndpointFailing}

// EndpointHealth is the state of the S3 gateway, derived from its most recent requests.
type EndpointHealth struct {
	State     string    `json:"state"`               // "starting", "rebuilding", "working", "standby" or "failing"
	Error     string    `json:"error,omitempty"`     // why it fails or is on standby
	LastWrite time.Time `json:"last_write,omitzero"` // when an S3 client last stored something; absent after a restart
	ReadOnly  bool      `json:"read_only,omitempty"` // it refuses writes while its objects are being moved

	Target  string         `json:"target,omitempty"`  // the target that stores its objects
	Buckets []BucketStatus `json:"buckets,omitempty"` // sorted by name
	Bytes   int64          `json:"bytes,omitempty"`   // of its objects, old versions and unfinished uploads at the target
	Counted bool           `json:"counted"`           // false: it has just started, so Bytes and the buckets' amounts are still 0

	Owner       string               `json:"owner,omitempty"`       // on standby: the computer whose gateway uses the target
	Rebuild     *EndpointRebuild     `json:"rebuild,omitempty"`     // only while it is rebuilding
	Certificate *EndpointCertificate `json:"certificate,omitempty"` // absent without TLS
}

// EndpointRebuild is the progress of rebuilding the S3 gateway's index. It counts the versions of objects.
type EndpointRebuild struct {
	Done  int64 `json:"done"`
	Total int64 `json:"total"` // an estimate, which is never 0 or less than Done
}

// String returns the progress in a form such as "12% of about 100,000 objects". It stops at 99%, because the buckets' settings
// are read after the objects.
func (r EndpointRebuild) String() string {
	return fmt.Sprintf("%d%% of about %s", min(100*r.Done/r.Total, 99), human.Count(r.Total, "object"))
}

// EndpointCertificate describes the TLS certificate that the S3 gateway serves.
type EndpointCertificate struct {
	Host    string    `json:"host,omitempty"` // the name or IP address to give to clients; absent if it covers none that coffer knows
	Expires time.Time `json:"expires"`        // the earliest expiry in its chain
}

// String returns a human-readable state, such as "works, last write 2 minutes ago".
func (h EndpointHealth) String() string {
	switch {
	case h.State == EndpointFailing:
		return "is not working: " + h.Error
	case h.State == EndpointStandby:
		return "is on standby: " + h.Error
	case h.Rebuild != nil:
		return "is rebuilding its index: " + h.Rebuild.String()
	case h.State == EndpointStarting:
		return "is starting"
	case h.LastWrite.IsZero():
		return "works"
	}
	return "works, last write " + human.Ago(h.LastWrite, time.Now())
}

// Traffic describes the requests of S3 clients since the gateway has started. It is kept only in memory.
type Traffic struct {
	Since    time.Time
	Hours    []TrafficHour        // the last 24, which end with the current one
	LastUsed map[string]time.Time // by access key
	Refused  map[string]int64     // by existing bucket; see [TrafficHour.Refused]
}

// TrafficHour counts the requests of one hour.
type TrafficHour struct {
	Start          time.Time
	Requests       int64 // with a valid signature
	Failed         int64 // of those, through no fault of the client
	Refused        int64 // for lack of a valid signature or of a right
	Received, Sent int64 // bytes

	CacheHits, CacheMisses int64 // downloads; both are 0 without a cache
}
