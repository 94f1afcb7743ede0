package daemon

import (
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/internal/config"
)

func testBucket(name string) folderPlan {
	return folderPlan{Name: "/s3/" + name, Path: "/s3/" + name, Bucket: name, Quiet: config.Duration(5 * time.Second),
		MaxWait: config.Duration(5 * time.Minute), Scan: config.Duration(24 * time.Hour)}
}

func TestBucketIsBackedUpAfterChanges(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, nil, testBucket("app"))
		advance(time.Hour)
		wantRuns(t, b.home, start, 0)
		if age := time.Since(b.at(0).Saved); age > 5*time.Minute {
			t.Errorf("the backup of a quiet bucket seems %v old", age)
		}

		// One backup takes all keys, however new or busy they are.
		b.ObjectChanged("other", "x")
		b.ObjectChanged("app", "first")
		advance(299 * time.Second)
		b.ObjectChanged("app", "first")
		b.ObjectChanged("app", "a/last")
		if saved := b.at(0).Saved; saved.After(start.Add(time.Hour)) {
			t.Errorf("unsaved changes count as backed up at %v", saved)
		}
		advance(time.Hour)
		wantRuns(t, b.home, start, 0, 3900)
		if got := b.home.touched[1]; !slices.Equal(got, []string{"/s3/app/a/last", "/s3/app/first"}) {
			t.Errorf("the backup visits %q", got)
		}

		// A new index needs a full scan, which is repeated for as long as an object is unreadable.
		b.home.set(func() { b.home.failed = []report.FileError{{Path: "/s3/app/first"}} })
		b.ObjectChanged("", "")
		advance(6 * time.Minute)
		b.home.set(func() { b.home.failed = nil })
		advance(20 * time.Hour)
		if full := b.home.backupsOf(""); len(full) != 3 {
			t.Errorf("full scans at %v", full)
		}
		advance(8 * time.Hour)
		if full := b.home.backupsOf(""); len(full) != 4 {
			t.Errorf("after a day, full scans at %v", full)
		}
	})
}

// The restore of a deleted bucket starts its backups, which have to wait for it.
func TestBusyBucketIsNoFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testBucket("app"))
		advance(time.Hour)
		b.home.set(func() { b.home.failure = backup.ErrBusy })
		b.ObjectChanged("app", "key")
		advance(20 * time.Minute)
		if st, attempts := b.at(0), len(b.home.runs())-1; st.Failures > 0 || st.Error != "" || attempts < 2 || attempts > 5 {
			t.Errorf("after %d attempts, the status is %+v", attempts, st)
		}

		restored := time.Now()
		if b.at(0).Saved.After(restored.Add(-20 * time.Minute)) {
			t.Error("the postponed backup counts as saved")
		}
		b.home.set(func() { b.home.failure = nil })
		advance(20 * time.Minute)
		if runs := b.home.runs(); runs[len(runs)-1].Before(restored) {
			t.Error("the backup is not repeated")
		}
		wantHeadline(t, b, "ok", "Everything is backed up")
	})
}

// Without a known change, only the postponed scan can tell whether the backup is current.
func TestPostponedScanIsNoSuccess(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testBucket("app"))
		advance(time.Hour)
		b.home.set(func() { b.home.failure = backup.ErrBusy })
		advance(48 * time.Hour)
		if h := b.Status().Headline; h.State != "waiting" {
			t.Errorf("the headline is %q", h)
		}

		b.home.set(func() { b.home.failure = nil })
		advance(2 * maxRetryDelay)
		wantHeadline(t, b, "ok", "Everything is backed up")
	})
}

func TestIdleBucketsTakeTurns(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var buckets []folderPlan
		for i := range 3 * idleScansPerDay {
			buckets = append(buckets, testBucket(fmt.Sprint(i)))
		}
		b := startFixture(t, state, nil, buckets...)
		advance(2 * time.Hour)
		scans := len(b.home.backupsOf(""))
		runs := len(b.home.runs())

		for day := range 3 {
			advance(24 * time.Hour)
			total := len(b.home.backupsOf(""))
			if total-scans != idleScansPerDay {
				t.Errorf("%d full scans on day %d", total-scans, day)
			}
			scans = total
		}
		wantHeadline(t, b, "ok", "Everything is backed up")
		var scanned []string
		b.home.set(func() { scanned = slices.Clone(b.home.folders[runs:]) })
		if distinct := slices.Compact(slices.Sorted(slices.Values(scanned))); len(distinct) != len(buckets) {
			t.Errorf("only %q have had their turn", distinct)
		}

		// A bucket that changes does not wait for its next turn.
		last := scanned[len(scanned)-1]
		b.ObjectChanged(path.Base(last), "key")
		advance(30 * time.Hour)
		b.home.set(func() { scanned = slices.Clone(b.home.folders[runs+len(scanned):]) })
		if own := slices.DeleteFunc(scanned, func(name string) bool { return name != last }); len(own) != 2 {
			t.Errorf("%d backups of the changed bucket, want a partial and a full one", len(own))
		}
	})
}
