package machine

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/change"
	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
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

// expectExpired makes the backup o of the bucket f expect the absence of the objects from [Machine.RecordExpired], or of any objects
// if f allows deletions. Call done once that backup is complete.
func (m *Machine) expectExpired(f config.Folder, o *backup.BackupOptions) (done func()) {
	log := m.expiryLog(f.Bucket)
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
		o.Detector.Expired = func(name string, size int64) bool { return f.AllowDeletions || read().Has(name, size) }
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

// bucketRecord returns the journal's record of a bucket, and false if the bucket is not backed up.
func (m *Machine) bucketRecord(name string) (change.Record, bool) {
	i := slices.IndexFunc(m.Settings.Folders, func(f config.Folder) bool { return f.Bucket == name })
	if i < 0 {
		return change.Record{}, false
	}
	return m.journalRecord(m.Settings.Folders[i]), true
}

// BucketHasAlert reports whether the backups of a bucket have found ransomware, a mass deletion in the past week, or no objects at all.
// It reads only local state.
func (m *Machine) BucketHasAlert(name string) bool {
	r, backedUp := m.bucketRecord(name)
	return backedUp && (r.Alert != nil || len(r.Deletions(time.Now())) > 0 || m.isUnexpectedlyEmpty(name))
}

// DismissBucketDeletions ends all causes of [Machine.BucketHasAlert]. It fails if one of them is a ransomware alert.
func (m *Machine) DismissBucketDeletions(name string) error {
	r, _ := m.bucketRecord(name)
	if r.Alert != nil {
		return errhint.Do(fmt.Errorf("the bucket %q has an open ransomware alert", name), "Resolve it first", action.ShowStatus)
	}
	for _, d := range r.Deletions(time.Now()) {
		if _, err := m.Journal().DismissDeletion(d.Source, d.Before.ID); err != nil {
			return fmt.Errorf("dismissing the deletion in %s: %w", d.Path, err)
		}
	}
	if !m.isUnexpectedlyEmpty(name) {
		return nil
	}

	// Removing the marker would not do, because the next backup would bring it back.
	return os.MkdirAll(m.emptiedAnswer(name), 0o700)
}

// isUnexpectedlyEmpty reports whether a bucket has an [Machine.emptiedMarker] that the owner has not answered.
func (m *Machine) isUnexpectedlyEmpty(name string) bool {
	return disk.Exists(m.emptiedMarker(name)) && !disk.Exists(m.emptiedAnswer(name))
}

// emptiedAnswer returns the path of the owner's answer to the [Machine.emptiedMarker], with which it is removed.
func (m *Machine) emptiedAnswer(name string) string {
	return filepath.Join(m.emptiedMarker(name), "answered")
}

// emptiedMarker returns the path of a marker that exists while the backups of a bucket fail because it has become empty. They then
// record no mass deletion, although it is the largest possible one.
func (m *Machine) emptiedMarker(name string) string {
	return filepath.Join(m.Settings.StateDir, "emptied", url.QueryEscape(name))
}

// recordEmptied creates or removes the [Machine.emptiedMarker].
func (m *Machine) recordEmptied(name string, emptied bool) {
	var err error
	if emptied {
		err = os.MkdirAll(m.emptiedMarker(name), 0o700)
	} else {
		err = os.RemoveAll(m.emptiedMarker(name))
	}
	if err != nil {
		m.Log.Warn("cannot record whether a bucket has been emptied", zap.String("bucket", name), zap.Error(err))
	}
}
