package machine

import (
	"fmt"
	"net/url"
	"path/filepath"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/machine/internal/bucket"
)

// ExpiredObject is an object that a lifecycle rule of the S3 gateway expires.
type ExpiredObject = bucket.Expired

func (m *Machine) expiryLog(name string) bucket.ExpiryLog {
	return bucket.ExpiryLog{Dir: filepath.Join(m.Settings.StateDir, "expired", url.QueryEscape(name))}
}

// RecordExpired keeps the next backup of a bucket from counting the given objects towards a mass deletion.
func (m *Machine) RecordExpired(name string, objects []ExpiredObject) error {
	if !m.Settings.BacksUpBucket(name) {
		return nil
	}
	if err := m.expiryLog(name).Add(objects, time.Now()); err != nil {
		return fmt.Errorf("recording expired objects: %w", err)
	}
	return nil
}

// expectExpired makes the backup o of a bucket expect the absence of the objects from [Machine.RecordExpired]. Call done once
// that backup is complete.
func (m *Machine) expectExpired(name string, o *backup.BackupOptions) (done func()) {
	log := m.expiryLog(name)
	started := time.Now()

	// Read the log only after the scan, and only if something is missing.
	read := sync.OnceValue(func() bucket.ExpiredSet {
		set, err := log.Read()
		if err != nil {
			m.Log.Warn("expired objects may be reported as a mass deletion", zap.Error(err))
		}
		return set
	})
	if o.Detector != nil {
		o.Detector.Expired = func(name string, size int64) bool { return read().Has(name, size) }
	}

	// Rules may empty a bucket. If a client does so instead, that still counts as a mass deletion.
	o.AllowUnmounted = o.AllowUnmounted || !log.IsEmpty()

	return func() {
		if err := log.Prune(started); err != nil {
			m.Log.Warn("cannot prune the record of expired objects", zap.Error(err))
		}
	}
}

// ExpiryHold returns why nothing may expire in any bucket, as a phrase such as "until you have dealt with the ransomware alert", or "".
// It reads only local state.
func (m *Machine) ExpiryHold() (reason string) {
	for _, f := range m.Settings.Folders {
		r, err := m.Journal().Read(f.Name)
		switch {
		case err != nil:
			return "while the record of alerts cannot be read"
		case r.Alert != nil:
			return "until you have dealt with the ransomware alert"
		}
	}
	return ""
}

// BucketWarnings returns the open ransomware alert of a bucket, which may be nil, and its mass deletions of the past week. It reads only
// local state.
func (m *Machine) BucketWarnings(name string) (*change.Alert, []change.Deletion) {
	for _, f := range m.Settings.Folders {
		if f.Bucket == name {
			r := m.journalRecord(f)
			return r.Alert, r.Deletions(time.Now())
		}
	}
	return nil, nil
}

// BucketHasAlert reports whether [Machine.BucketWarnings] finds anything.
func (m *Machine) BucketHasAlert(name string) bool {
	alert, deletions := m.BucketWarnings(name)
	return alert != nil || len(deletions) > 0
}
