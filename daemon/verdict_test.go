package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/apps"
	"coffer/test/need"
)

// wantLevel checks the level of the headline and of the metric.
func wantLevel(t *testing.T, b fixture, want Level) {
	t.Helper()
	synctest.Wait()
	if h := b.Status().Headline; h.Level() != want {
		t.Errorf("%s %v has level %d, want %d", h.Symbol(), h, h.Level(), want)
	}

	families, err := b.setup.Metrics.(*prometheus.Registry).Gather()
	if err != nil {
		t.Fatal(err)
	}
	metric := -1.0
	for _, f := range families {
		if f.GetName() == "verdict" {
			metric = f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	if metric != float64(want) {
		t.Errorf("the metric is %v, want %d", metric, want)
	}
}

// backUp backs up folders, or all folders, and waits for the end.
func (f fixture) backUp(t *testing.T, folders ...string) []Event {
	t.Helper()
	last, err := f.Backup(t.Context(), BackupRequest{Folders: folders}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return last
}

func nightly(name string) folderPlan {
	f := testFolder(name)
	f.Schedule = []string{"03:00"}
	return f
}

// One of two targets fails, and takes longer to fail than the other one takes to succeed. The monitor gets no
// ping, and after an hour gets "/fail".
func TestOneTargetFails(t *testing.T) {
	for name, spoil := range map[string]func(*fakeRepo){
		"error":   func(r *fakeRepo) { r.set(func() { r.failure = errors.New("no route to host") }) },
		"missing": func(r *fakeRepo) { r.missing.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, state string, _ time.Time) {
				b := startFixture(t, state, func(b fixture, c *setup) {
					c.targets = append(c.targets, targetPlan{Name: "usb", Kind: "folder"})
					b.usb.takes["docs"] = 3 * time.Second
				}, testFolder("docs"))
				advance(10 * time.Minute)
				wantLevel(t, b, Good)
				b.pings.want(t, "docs")

				spoil(b.usb)
				b.change("/docs/a")
				advance(30 * time.Minute)
				wantLevel(t, b, Pending)
				b.pings.want(t)

				advance(32 * time.Minute)
				wantLevel(t, b, Bad)
				if got := b.pings.all; len(got) == 0 || got[0] != "docs/fail" {
					t.Errorf("pings after an hour: %q", got)
				}
			})
		})
	}
}

// A failed dump is bad at once, and is tried again before the next night. The monitor of another folder is not told.
func TestFailedDump(t *testing.T) {
	for _, failure := range []error{fmt.Errorf("%w, because pg_dump failed", apps.ErrNoOutput), &backup.ShrunkError{Last: new(snapshot.Snapshot)}} {
		inBubble(t, func(t *testing.T, state string, _ time.Time) {
			b := startFixture(t, state, func(b fixture, _ *setup) { b.home.takes["docs"] = 2 * time.Second }, nightly("db"), nightly("docs"))
			advance(10 * time.Minute)
			b.pings.want(t, "db", "docs")

			b.home.set(func() { b.home.failure = failure })
			b.backUp(t, "db")
			wantLevel(t, b, Bad)
			b.pings.want(t, "db/fail")

			b.home.set(func() { b.home.failure = nil })
			b.backUp(t, "docs")
			b.pings.want(t, "docs")

			advance(2 * minRetryDelay)
			wantLevel(t, b, Good)
			b.pings.want(t, "db")
		})
	}
}

// If a dump is the only folder, its failure is still not blamed on the target.
func TestOnlyDumpFails(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) { b.home.failure = apps.ErrNoOutput }, nightly("db"))
		advance(2 * time.Second)
		wantHeadline(t, b, "problem", "db is not backed up: nothing was saved.")

		advance(2 * time.Hour)
		b.notices.want(t, "problem: failing:db")
	})
}

func TestUnreadableFilesAreProblem(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) { b.home.failed = make([]report.FileError, 2) }, testFolder("docs"))
		advance(2 * time.Second)
		wantHeadline(t, b, "problem", "2 files in docs cannot be read.")
		b.pings.want(t, "docs/fail")
	})
}

func TestOverdueChangesArePending(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var onBattery atomic.Bool
		b := startFixture(t, state, func(_ fixture, c *setup) {
			c.targets[0].Network = true
			c.holdReason = func(context.Context, config.Power) string {
				if onBattery.Load() {
					return "on battery, 12 %"
				}
				return ""
			}
		}, testFolder("docs"))
		advance(10 * time.Minute)
		onBattery.Store(true)
		advance(10 * time.Minute)
		wantLevel(t, b, Good)

		b.change("/docs/a")
		advance(30 * time.Minute)
		wantLevel(t, b, Pending)
	})
}

// While the only target is held, nothing tells whether a folder without events has changed.
func TestHeldScanIsPending(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var hold atomic.Value
		hold.Store("")
		remote := func(_ fixture, c *setup) {
			c.targets[0].Network = true
			c.holdReason = func(context.Context, config.Power) string { return hold.Load().(string) }
		}
		b := startFixture(t, state, remote, testFolder("docs"))
		advance(10 * time.Minute)

		hold.Store("metered network")
		advance(2 * time.Hour)
		wantHeadline(t, b, "waiting", "Backups on hold: metered network.")

		b.stop()
		b = startFixture(t, state, remote, testFolder("docs"))
		wantLevel(t, b, Pending)

		hold.Store("")
		advance(time.Minute)
		wantLevel(t, b, Good)
	})
}

// A journey with a metered network does not shorten the time that a disk may stay offline.
func TestHeldScanRaisesNoAlarm(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var hold atomic.Value
		hold.Store("")
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			b.disks.plugged = []disk.Disk{usbDisk}
			c.targets[0].Network = true
			c.holdReason = func(context.Context, config.Power) string { return hold.Load().(string) }
		}, testFolder("docs"))
		advance(10 * time.Minute)
		b.disks.plug()
		advance(offlineGrace + 24*time.Hour)
		wantLevel(t, b, Good)

		hold.Store("metered network")
		advance(2 * time.Hour)
		wantLevel(t, b, Pending)
	})
}

// A hold delays a folder with a schedule only from the time of its next backup.
func TestHoldBeforeSchedule(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var hold atomic.Value
		hold.Store("")
		b := startFixture(t, state, func(_ fixture, c *setup) {
			c.targets[0].Network = true
			c.holdReason = func(context.Context, config.Power) string { return hold.Load().(string) }
		}, nightly("db"))
		advance(10 * time.Minute)
		advance(time.Until(b.at(0).Next) + 10*time.Minute)

		hold.Store("metered network")
		advance(12 * time.Hour)
		wantLevel(t, b, Good)

		advance(13 * time.Hour)
		wantHeadline(t, b, "waiting", "Backups on hold: metered network.")

		hold.Store("")
		advance(time.Minute)
		wantLevel(t, b, Good)
	})
}

// On Windows, a mail program locks its files all day. The status is then pending rather than good or bad.
func TestLockedFilesArePending(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		locked := []report.FileError{report.NewFileError("mail.pst", report.ErrInUse)}
		b := startFixture(t, state, func(b fixture, _ *setup) { b.home.failed = locked }, testFolder("docs"))
		advance(2 * time.Second)
		wantHeadline(t, b, "waiting", "Waiting for 1 file in use by other programs.")
		b.pings.want(t)
	})
}

// An urgent problem is announced right after the backup that has found it, and comes before all other problems.
func TestUrgentProblem(t *testing.T) {
	need.Slow(t)
	for once, later := range map[bool][]string{
		true:  nil,
		false: {"reminder: ransomware:docs", "solved: ransomware:docs"},
	} {
		inBubble(t, func(t *testing.T, state string, _ time.Time) {
			var open atomic.Bool
			b := startFixture(t, state, func(_ fixture, c *setup) {
				c.Machine.Settings.Notify.After = config.Duration(10 * time.Minute)
				c.Problems = func() problem.List {
					if !open.Load() {
						return nil
					}
					return problem.List{
						{Kind: "other", Text: "Something else.", After: never},
						{Kind: "ransomware", Folder: "docs", Text: "Files are gone.", Urgent: true, Once: once},
					}
				}
			}, testFolder("docs"))
			advance(10 * time.Second)
			b.pings.want(t, "docs")

			open.Store(true)
			b.backUp(t)
			b.notices.want(t, "problem: ransomware:docs")
			b.pings.want(t, "docs/fail")
			wantHeadline(t, b, "problem", "Files are gone.")

			advance(4 * 24 * time.Hour)
			open.Store(false)
			advance(time.Hour)
			b.notices.want(t, later...)
		})
	}
}

// listingRepo is a fakeRepo whose listing contains its last backup.
type listingRepo struct {
	*fakeRepo
	listed []string
}

func (r *listingRepo) Backup(ctx context.Context, f config.Folder, o machine.BackupOptions) (*snapshot.Snapshot, report.Report, error) {
	s, report, err := r.fakeRepo.Backup(ctx, f, o)
	if err == nil {
		r.set(func() { r.listed = []string{s.ID} })
	}
	return s, report, err
}

func (r *listingRepo) ListedIDs() (ids []string) {
	r.set(func() { ids = r.listed })
	return ids
}

// A folder whose last backup has left the listing is pending, and is saved again without waiting for its schedule.
func TestBackupLeavesListing(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		repo := new(listingRepo)
		b := startFixture(t, state, func(b fixture, c *setup) {
			repo.fakeRepo = b.home
			c.stores["home"] = repo
		}, nightly("docs"))
		advance(10 * time.Second)
		wantLevel(t, b, Good)

		repo.set(func() { repo.listed = nil })
		wantLevel(t, b, Pending)

		advance(10 * time.Minute)
		wantLevel(t, b, Good)
		wantRuns(t, b.home, start, 0, 10)
	})
}

// unconfirmedRepo stores each backup, but cannot confirm it.
type unconfirmedRepo struct{ stubStore }

func (*unconfirmedRepo) Backup(context.Context, config.Folder, machine.BackupOptions) (*snapshot.Snapshot, report.Report, error) {
	return &snapshot.Snapshot{ID: "stored"}, report.Report{}, snapshot.ErrUnconfirmed
}

func TestUnconfirmedBackupFails(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(_ fixture, c *setup) { c.stores["home"] = new(unconfirmedRepo) }, testFolder("docs"))
		if last := b.backUp(t); last[0].Kind != Failed {
			t.Errorf("got %+v", last)
		}
		wantLevel(t, b, Pending)

		advance(2 * time.Hour)
		wantLevel(t, b, Bad)
	})
}

// A new monitor gets the verdict at once, and not only after the next backup.
func TestNewMonitor(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, nightly("docs"))
		advance(10 * time.Minute)
		b.pings.want(t, "docs")

		docs := nightly("docs")
		docs.PingFile = "new"
		b.setup.folders = []folderPlan{docs}
		b.Reconfigure(b.Machine())
		advance(time.Minute)
		b.pings.want(t, "docs")
	})
}
