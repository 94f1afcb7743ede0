package daemon

import (
	"slices"
	"time"
)

// The S3 gateway runs in this process and reports every change, so a bucket is watched like a folder. Its changed keys are not
// debounced one by one, because a snapshot with only some of them would show a state that the bucket has never had. One partial
// scan saves them all, MaxWait after the first. A bucket without changes costs nothing until its next full scan.

// idleScansPerDay limits the full scans of unchanged buckets for each target, each of which costs about 40 requests.
const idleScansPerDay = 8

// watchesBucket reports whether f is a bucket whose changes the gateway reports.
func (f *folder) watchesBucket() bool { return f.config.Bucket != "" && !f.config.ScanOnly }

// ObjectChanged records that the object with the given key has been written or deleted, and does not block. An empty key
// stands for any change to the bucket, and an empty bucket for all buckets.
func (d *Daemon) ObjectChanged(bucket, key string) {
	for _, j := range d.current.Load().jobs {
		f := j.folder
		switch {
		case !f.watchesBucket(), bucket != "" && bucket != f.config.Bucket:
		case key == "":
			j.changed(unknownPath, written, 0)
		default:
			j.changed(f.config.Path+"/"+key, written, 0)
		}
	}
}

// changedMeanwhile returns the number of keys that have changed since the running backup of a bucket began.
func (j *job) changedMeanwhile() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	count := int64(len(j.changes.pending))
	if _, isPending := j.changes.pending[unknownPath]; isPending {
		count--
	}
	return count
}

// scanInterval returns the longest time until the next full scan after a successful backup, and whether that backup plans one
// at all. full says that it was a full scan itself, and complete that it could read everything.
func (f *folder) scanInterval(now time.Time, full, complete bool) (_ time.Duration, plans bool) {
	const day = 24 * time.Hour
	interval := time.Duration(f.config.Scan)
	switch {
	case !f.watchesBucket():
		return jitter(interval, 10), full
	case !complete:
		// No event tells when an object can be read again.
		return jitter(min(interval, time.Duration(f.config.MaxWait)), 10), true
	case !full || interval < day:
		return jitter(interval, 10), true
	}

	var buckets []string
	for _, other := range f.daemon.current.Load().folders {
		if other.watchesBucket() {
			buckets = append(buckets, other.config.Name)
		}
	}
	const turn = day / idleScansPerDay
	round := turn * time.Duration(len(buckets))
	if round <= interval {
		return jitter(interval, 10), true
	}

	// Many buckets take turns at fixed times, because a restart scans them all at once and would keep them in step. One that
	// changes makes a partial backup, which brings its full scan forward.
	slices.Sort(buckets)
	place, _ := slices.BinarySearch(buckets, f.config.Name)
	offset := turn * time.Duration(place)
	earliest := now.Add(turn / 2)
	return earliest.Add(-offset).Truncate(round).Add(offset + round).Sub(now), true
}

// confirmUnchanged renews the time of a bucket's last backup every MaxWait for as long as the bucket has not changed, just as
// a scan that finds nothing would. The status and monitors therefore do not take a quiet bucket for a neglected one. It must be
// called between backups, while none is due, and returns when to call it again.
func (j *job) confirmUnchanged(now time.Time) time.Duration {
	interval := time.Duration(j.folder.config.MaxWait)
	clock := j.daemon.clock()
	j.mu.Lock()
	defer j.mu.Unlock()

	r := &j.record
	if len(j.changes.pending) > 0 || r.Saved.IsZero() || r.Failures > 0 {
		return interval
	}
	if age := now.Sub(r.Saved); age < interval {
		return interval - age
	}
	r.Saved = now.Round(0)
	r.Clock = &clock
	return interval
}
