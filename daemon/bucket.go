package daemon

import (
	"fmt"
	"strconv"
	"time"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/human"
)

// BucketStatus describes a bucket of the S3 gateway. With very many objects, the amounts can be some minutes old.
type BucketStatus struct {
	Name        string    `json:"name"`
	BackedUp    bool      `json:"backed_up"`              // the settings have a backup for it
	PublicReads bool      `json:"public_reads,omitempty"` // its owner allows clients to publish objects
	ObjectLock  bool      `json:"object_lock,omitempty"`  // its clients can lock versions
	Objects     Amount    `json:"objects"`                // the current versions, which are what a backup copies
	OldVersions Amount    `json:"old_versions"`           // only in a versioned bucket
	Uploads     Amount    `json:"unfinished_uploads"`     // multipart uploads that are neither completed nor aborted
	LastWrite   time.Time `json:"last_write,omitzero"`    // of the newest version that still exists
}

// Amount is a number of objects, versions or uploads, and their size.
type Amount struct {
	Count int64 `json:"count"`
	Bytes int64 `json:"bytes"` // of their content
}

// Describe returns a phrase such as "20 MB in 3 objects" for the unit "object".
func (a Amount) Describe(unit string) string {
	return human.Size(a.Bytes) + " in " + human.Count(a.Count, unit)
}

func (a *Amount) add(other Amount) {
	a.Count += other.Count
	a.Bytes += other.Bytes
}

// Total returns the sums of the amounts in all buckets.
func (h EndpointHealth) Total() (total BucketStatus) {
	for _, b := range h.Buckets {
		total.Objects.add(b.Objects)
		total.OldVersions.add(b.OldVersions)
		total.Uploads.add(b.Uploads)
	}
	return total
}

// Contents describes what the buckets hold, such as "20 MB in 3 objects and 5 MB in 1 unfinished upload". It returns "" if
// they are empty or have not been counted yet.
func (h EndpointHealth) Contents() string {
	var parts []string
	add := func(a Amount, unit string) {
		if a.Count > 0 {
			parts = append(parts, a.Describe(unit))
		}
	}

	total := h.Total()
	add(total.Objects, "object")
	add(total.OldVersions, "old version")
	add(total.Uploads, "unfinished upload")
	return human.And(parts)
}

// BackupAdvice says which buckets have no backup, and how to add one. It is empty if there is no such bucket. A backup
// that the user has declined is not a problem, because a bucket may hold a cache or another program's backups.
func (h EndpointHealth) BackupAdvice() advice.Hint {
	var names []string
	for _, b := range h.Buckets {
		if !b.BackedUp {
			names = append(names, b.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	subject := fmt.Sprintf("The bucket %q is", names[0])
	if others := len(names) - 1; others > 0 {
		subject = fmt.Sprintf("The bucket %q and %s are", names[0], human.Count(others, "other"))
	}
	return advice.Do(subject+" not backed up. To change this", action.BackUpBucket.For(names[0]))
}

// PublicNotice says which buckets allow public reads. It returns "" if there are none.
func (h EndpointHealth) PublicNotice() string {
	var names []string
	for _, b := range h.Buckets {
		if b.PublicReads {
			names = append(names, strconv.Quote(b.Name))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("Public reads are allowed in %s.", human.And(names))
}
