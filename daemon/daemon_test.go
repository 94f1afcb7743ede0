package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"coffer/backup"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/daemon/internal/upkeep"
	"coffer/internal/config"
	"coffer/internal/disk"
	"coffer/internal/errhint"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/internal/udisks"
	"coffer/machine"
	"coffer/test/need"
	"coffer/upstream"
)

func init() { time.Local = time.UTC } // some texts contain times

// stubStore has the methods of a store other than Backup.
type stubStore struct {
	missing      atomic.Bool // its folder is missing
	unresponsive atomic.Bool // its share is unresponsive
	inspected    atomic.Int32
	unprotected  atomic.Int64
	holds        atomic.Int64 // counts the starts and ends of commands
}

func (s *stubStore) Held() (bool, time.Time) {
	if n := s.holds.Load(); n > 0 {
		return n%2 == 1, time.Unix((n+1)/2, 0)
	}
	return false, time.Time{}
}

func (s *stubStore) Open(context.Context) (*backup.Repo, error) {
	if s.missing.Load() {
		return nil, fmt.Errorf("/mnt/nas is not there: %w", disk.ErrNotMounted)
	}
	if s.unresponsive.Load() {
		return nil, upstream.ErrUnresponsive
	}
	return nil, nil
}

// BackupWithNewKey takes an hour.
func (s *stubStore) BackupWithNewKey(context.Context, config.Folder, machine.BackupOptions) (*snapshot.Snapshot, report.Report, error) {
	time.Sleep(time.Hour)
	return new(snapshot.Snapshot), report.Report{}, nil
}

func (s *stubStore) Unprotected() int64 { return s.unprotected.Load() }

func (s *stubStore) Protect(context.Context) { s.unprotected.Store(0) }

func (s *stubStore) ListedIDs() []string { return nil }

func (s *stubStore) LastComplete(context.Context, config.Folder) *snapshot.Snapshot { return nil }

func (s *stubStore) Rotating() bool { return false }

func (s *stubStore) CheckPrograms() string { s.inspected.Add(1); return "" }

func (s *stubStore) Explain(err error) error { return err }

// fakeRepo records the backups that it is asked for. A test sets how long they take and whether they fail.
type fakeRepo struct {
	stubStore
	mu              sync.Mutex
	starts          []time.Time
	folders         []string
	touched         [][]string // in the options of each backup, sorted
	running         map[string]int
	maxConcurrent   int // largest number of backups at the same time
	takes           map[string]time.Duration
	failure         error
	failed          []report.FileError
	differs         []string  // see [backup.Baseline]
	limited         bool      // in the options of the last backup
	lossSuspectedAt time.Time // in the options of the last backup
	lostPacks       int       // in the report of the next backup
}

func (r *fakeRepo) Backup(_ context.Context, f config.Folder, o machine.BackupOptions) (*snapshot.Snapshot, report.Report, error) {
	r.mu.Lock()
	if r.running == nil {
		r.running = make(map[string]int)
	}
	r.starts, r.folders = append(r.starts, time.Now()), append(r.folders, f.Name)
	r.lossSuspectedAt = o.LossSuspectedAt
	r.limited = o.KnownFull
	r.touched = append(r.touched, slices.Sorted(slices.Values(o.Touched)))
	r.running[f.Name]++
	if r.running[f.Name] > 1 {
		panic("two backups of one folder")
	}
	all := 0
	for _, n := range r.running {
		all += n
	}
	r.maxConcurrent = max(r.maxConcurrent, all)
	id := fmt.Sprintf("snapshot-%d", len(r.starts))
	takes, fault := r.takes[f.Name], r.failure
	result := report.Report{Failed: r.failed, LostPacks: r.lostPacks}
	r.lostPacks = 0
	if takes == 0 {
		takes = time.Second
	}
	r.mu.Unlock()
	defer r.set(func() { r.running[f.Name]-- })
	began := time.Now()
	o.Progress(report.Progress{Phase: "store", Files: 1})
	select {
	case <-o.Stop:
		r.set(func() { r.takes[f.Name] = max(takes-time.Since(began), time.Millisecond) }) // a checkpoint
		return nil, report.Report{}, report.ErrStopped
	case <-time.After(takes):
	}
	if fault != nil {
		return nil, report.Report{}, fault
	}
	o.Baseline.Changed = r.differs
	return &snapshot.Snapshot{ID: id, Stats: report.Statistics{Files: 3, Bytes: 84e9}}, result, nil
}

func (r *fakeRepo) set(fn func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn()
}

func (r *fakeRepo) runs() []time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]time.Time(nil), r.starts...)
}

// realRepo is a repository for folders with files.
type realRepo struct {
	stubStore
	open               func() (*backup.Repo, error)
	checkpointInterval time.Duration
}

func (r *realRepo) Backup(ctx context.Context, f config.Folder, o machine.BackupOptions) (*snapshot.Snapshot, report.Report, error) {
	o.Source, o.Path = f.Name, f.Path
	o.SkipUnchanged = false // tests examine the snapshot of each backup
	o.CheckpointInterval = r.checkpointInterval
	repo, err := r.open()
	if err != nil {
		return nil, report.Report{}, err
	}
	return repo.Backup(ctx, backup.BackupOptions{Input: o.Input, Request: o.Request, Progress: o.Progress})
}

// fixture is a service with fakes around it. The target "home" is always there. The target "usb" is a disk.
type fixture struct {
	*Daemon
	home, usb *fakeRepo
	disks     *fakeDisks
	notices   *recorder
	pings     *recorder
	setup     *setup
	stop      func()
}

// fakeDisks plays the mount table.
type fakeDisks struct {
	mu      sync.Mutex
	plugged []disk.Disk
	flushed int
	notify  func()
}

func (d *fakeDisks) list() ([]disk.Disk, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.plugged, nil
}

func (d *fakeDisks) plug(all ...disk.Disk) {
	// A tick at the same instant could start a backup before the disk's arrival asks for one. Then there would be two.
	synctest.Wait()

	d.mu.Lock()
	d.plugged = all
	notify := d.notify
	d.mu.Unlock()
	if notify != nil {
		notify()
	}
}

var usbDisk = disk.Disk{UUID: "1234-ABCD", Path: "/media/anna/Backup", Free: 15e11, Size: 2e12, External: true}

// recorder collects notices.
type recorder struct {
	mu  sync.Mutex
	all []string
}

func (r *recorder) notify(_ *notify.Notifier, _ context.Context, _ *config.Settings, x notify.Notice) {
	r.mu.Lock()
	defer r.mu.Unlock()
	line := string(x.Change) + ": " + x.Text
	for _, p := range x.Problems {
		line += p.ID + " "
	}
	r.all = append(r.all, strings.TrimSpace(line))
}

func (r *recorder) ping(_ *notify.Notifier, _ context.Context, m notify.Monitor, failed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if failed {
		m.Folder += "/fail"
	}
	r.all = append(r.all, m.Folder)
}

// want compares the notices since the last call.
func (r *recorder) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if fmt.Sprintf("%q", r.all) != fmt.Sprintf("%q", want) {
		t.Errorf("notified %q, want %q", r.all, want)
	}
	r.all = nil
}

func testFolder(name string) folderPlan {
	return folderPlan{Name: name, Path: "/" + name, ScanOnly: true, Quiet: config.Duration(5 * time.Second),
		MaxWait: config.Duration(time.Minute), Scan: config.Duration(time.Hour)}
}

// setup describes a daemon and its work.
type setup struct {
	Config
	plan
}

// bareSetup is a daemon without work on the real system.
func bareSetup(state string) *setup {
	u := &config.Settings{StateDir: state, Targets: []config.Target{{URL: "https://"}},
		Notify: config.Notify{Remind: config.Interval(3 * 24 * time.Hour), Desktop: new(false)}}
	c := &setup{Machine: &machine.Machine{Settings: u, Log: zap.NewNop()}, Metrics: prometheus.NewRegistry(),
		Problems: func() problem.List { return nil }, system: realSystem}
	c.system.plan = func(*machine.Machine) plan { return c.plan }
	c.holdReason = func(context.Context, config.Power) string { return "" }
	return c
}

// startFixture runs a service until the test ends. Without change, only "home" is used.
func startFixture(t *testing.T, state string, change func(fixture, *setup), folders ...folderPlan) fixture {
	t.Helper()
	repo := func() *fakeRepo { return &fakeRepo{takes: make(map[string]time.Duration)} }
	b := fixture{home: repo(), usb: repo(), disks: &fakeDisks{}, notices: &recorder{}, pings: &recorder{}}
	c := bareSetup(state)
	c.plan = plan{folders: folders, targets: []targetPlan{{Name: "home", Kind: "folder"}}, stores: map[string]store{"home": b.home, "usb": b.usb}}
	b.setup, c.notify = c, b.notices.notify
	c.ping = b.pings.ping
	start := time.Now()
	c.system.clocks = func() clockReading { return clockReading{time.Now().Round(0), "boot", time.Since(start)} }
	c.system.disks = b.disks.list
	c.system.anyLocked = func() bool { return false }
	c.system.missing = func(string) bool { return false }
	c.system.flush = func(string) error {
		b.disks.mu.Lock()
		defer b.disks.mu.Unlock()
		b.disks.flushed++
		return nil
	}
	c.watchDisks = func(ctx context.Context, fn func()) error {
		b.disks.mu.Lock()
		b.disks.notify = fn
		b.disks.mu.Unlock()
		<-ctx.Done()
		return nil
	}
	if change != nil {
		change(b, c)
	}
	ctx, cancel := context.WithCancel(context.Background())
	b.Daemon = Start(ctx, c.Config)
	b.stop = sync.OnceFunc(func() {
		cancel()
		if err := b.Wait(); err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	t.Cleanup(b.stop)
	return b
}

// bothTargets adds the USB disk to the service.
func bothTargets(_ fixture, c *setup) {
	c.targets = append(c.targets, targetPlan{Name: "usb", Kind: "USB disk", Disk: usbDisk.UUID})
}

// change reports a changed file in the first folder, as the watcher does.
func (f fixture) change(path string) {
	f.current.Load().folders[0].changed(path, written)
}

// at returns the state of the first folder at a target.
func (f fixture) at(target int) BackupStatus { return f.Status().Targets[target].Backups[0] }

// wantRuns checks when backups began, in seconds after start.
func wantRuns(t *testing.T, r *fakeRepo, start time.Time, want ...float64) {
	t.Helper()
	synctest.Wait()
	var got []float64
	for _, at := range r.runs() {
		got = append(got, at.Sub(start).Seconds())
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("backups started after %v s, want %v", got, want)
	}
}

func wantHeadline(t *testing.T, b fixture, state, text string) {
	t.Helper()
	synctest.Wait()
	if h := b.Status().Headline; h.State != state || !strings.HasPrefix(h.String(), text) {
		t.Errorf("headline %q: %q, want %q: %q", h.State, h, state, text)
	}
}

// inBubble runs fn with a clock that jumps ahead while all goroutines wait (testing/synctest).
func inBubble(t *testing.T, fn func(t *testing.T, state string, start time.Time)) {
	state := t.TempDir()
	// Months pass in a test, and the service writes its state each hour, so use memory instead of a disk.
	if dir, err := os.MkdirTemp("/dev/shm", "coffer-test-"); err == nil {
		state = dir
		defer os.RemoveAll(dir)
	}

	// Without this variable, the service reads /etc/localtime in each minute of these months.
	t.Setenv("TZ", os.Getenv("TZ"))
	synctest.Test(t, func(t *testing.T) { fn(t, state, time.Now()) })
}

// advance moves the bubble's clock forward by d, and lets the service do what is due then. After a plain sleep, the test
// would race with every timer that fires at the same instant.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// TestTargetsAreIndependent: a slow first backup to one target delays neither the other target nor a small folder at the
// same target.
func TestTargetsAreIndependent(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			b.disks.plugged = []disk.Disk{usbDisk}
			b.usb.takes = map[string]time.Duration{"photos": 5 * time.Hour, "films": 5 * time.Hour}
		}, testFolder("photos"), testFolder("films"), testFolder("letters"))
		advance(time.Minute)
		st := b.Status()
		for _, f := range st.Targets[0].Backups {
			if f.Saved.IsZero() {
				t.Errorf("%s is not saved at the fast target", f.Folder)
			}
		}
		if letters := st.Targets[1].Backups[2]; letters.Saved.IsZero() {
			t.Errorf("letters wait for photos and videos: %+v", letters)
		}
		folders := b.current.Load().folders
		for range 600 {
			folders[2].changed("/letters/a", written)
			advance(2 * time.Minute)
			if saved := b.Status().Targets[1].Backups[2].Saved; time.Since(saved) > 2*time.Minute {
				t.Fatalf("letters wait since %v", saved)
			}
		}
		large := 0
		for _, f := range b.usb.folders {
			if f != "letters" {
				large++
			}
		}
		for _, f := range b.Status().Targets[1].Backups {
			if f.Saved.IsZero() {
				t.Errorf("%s never ended", f.Folder)
			}
		}
		if b.usb.maxConcurrent > backupSlots+1 || large > 50 { // each start reads the whole folder
			t.Errorf("photos and videos started %d times; %d backups at a time", large, b.usb.maxConcurrent)
		}
	})
}

// TestDisk: a backup starts when the disk is plugged in. The user is told to keep it plugged in, and then that it can
// be unplugged. A disk that is unplugged for too long is reported as late, not as failing.
func TestDisk(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) { bothTargets(b, c); c.targets = c.targets[1:] }, testFolder("docs"))
		b.usb.set(func() { b.usb.takes["docs"] = time.Minute })
		advance(time.Hour)
		wantRuns(t, b.usb, start)
		if st := b.Status().Targets[0]; st.Online || st.SafeToRemove || len(b.Status().Problems) > 0 {
			t.Errorf("unplugged: %+v", b.Status())
		}
		wantHeadline(t, b, "waiting", `Changes are waiting for "usb", not plugged in since today 00:01.`) // it was never plugged in
		b.disks.plug(usbDisk)
		advance(9 * time.Second)
		wantRuns(t, b.usb, start, 3600)
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`)
		if st := b.Status().Targets[0]; !st.Online || st.SafeToRemove || !st.Busy {
			t.Errorf("while it runs: %+v", st)
		}
		wantHeadline(t, b, "busy", "Backing up docs.")
		advance(time.Minute)
		b.notices.want(t, `news: Done. You can unplug "usb".`)
		b.disks.mu.Lock()
		flushed := b.disks.flushed
		b.disks.mu.Unlock()
		if st := b.Status().Targets[0]; !st.SafeToRemove || st.Free != usbDisk.Free || flushed == 0 {
			t.Errorf("when it is done: %+v, flushed %d times", st, flushed)
		}
		advance(90 * time.Minute) // the next hourly scan is not due yet; otherwise, it would wait for the disk
		b.notices.want(t)         // told only once until the disk is unplugged
		b.disks.plug()
		advance(time.Minute)
		wantHeadline(t, b, "ok", "Everything is backed up, ")
		for _, path := range []string{"/docs/a", "/docs/b", "/docs/a"} {
			b.change(path)
		}
		wantHeadline(t, b, "waiting", `2 files are waiting for "usb", not plugged in since today 02:31.`)
		advance(6 * 24 * time.Hour)
		b.notices.want(t)
		if len(b.Status().Problems) > 0 {
			t.Errorf("problems: %+v", b.Status().Problems)
		}
		advance(2 * 24 * time.Hour)
		b.notices.want(t, "problem: away:usb")
		b.disks.plug(usbDisk)
		advance(time.Second)
		wantHeadline(t, b, "waiting", "A backup is about to start.") // the changes are not saved yet
		advance(10 * time.Minute)
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`, "solved: away:usb", `news: Done. You can unplug "usb".`)
	})
}

func TestRecentChangeWaitsAfterDiskReturns(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) { bothTargets(b, c); c.targets = c.targets[1:] }, testFolder("docs"))
		b.usb.set(func() { b.usb.takes["docs"] = 3 * time.Second })
		b.disks.plug(usbDisk)
		advance(time.Minute)
		b.disks.plug()
		advance(time.Minute)

		b.change("/docs/a")
		advance(time.Second)
		b.disks.plug(usbDisk)
		advance(time.Second)
		wantHeadline(t, b, "waiting", "A backup is about to start.")
		advance(time.Minute)
		wantHeadline(t, b, "ok", "Everything is backed up, ")
	})
}

// A write to a pulled disk may fail before the service learns that the disk is gone.
func TestDiskReturnsAfterFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) { bothTargets(b, c); c.targets = c.targets[1:] }, testFolder("docs"))
		b.usb.set(func() { b.usb.failure = errors.New("transport endpoint is not connected") })
		b.disks.plug(usbDisk)
		advance(10 * time.Second)
		b.disks.plug()
		advance(10 * time.Second)
		if runs := b.usb.runs(); len(runs) != 1 {
			t.Fatalf("%d attempts before the disk returns, want 1", len(runs))
		}

		b.usb.set(func() { b.usb.failure = nil })
		b.disks.plug(usbDisk)
		advance(10 * time.Second)
		wantHeadline(t, b, "ok", "Everything is backed up, ")
	})
}

// TestSecondaryEntry: nobody waits for the first backup with a new key, but its disk is not safe to remove.
func TestSecondaryEntry(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			c.targets = []targetPlan{c.targets[1], {Name: "home", Disk: usbDisk.UUID, Primary: "usb"}}
		}, testFolder("docs"))
		advance(time.Minute)
		b.disks.plug(usbDisk)
		advance(time.Minute)
		if events, err := b.Backup(t.Context(), BackupRequest{}, nil); err != nil || len(events) != 1 {
			t.Errorf("%+v, %v", events, err)
		}
		wantHeadline(t, b, "ok", "Everything is backed up, ")
		if st := b.Status().Targets; len(st) != 1 || st[0].SafeToRemove || !strings.HasPrefix(st[0].RotationProgress, "backing up") {
			t.Errorf("%+v", st)
		}
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`)
		advance(time.Hour)
		b.notices.want(t, `news: Done. You can unplug "usb".`)
	})
}

// TestHeldDisk: a disk is not safe to remove while a command uses it. Afterwards, it is flushed first.
func TestHeldDisk(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, bothTargets, testFolder("docs"))
		advance(time.Minute)
		b.usb.holds.Add(1)
		b.disks.plug(usbDisk)
		advance(time.Minute)
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`)
		if st := b.Status().Targets[1]; st.SafeToRemove {
			t.Errorf("during the command: %+v", st)
		}
		b.usb.holds.Add(1)
		advance(time.Minute)
		b.notices.want(t, `news: Done. You can unplug "usb".`)
		before := b.disks.flushed
		b.usb.holds.Add(2) // a command that the service has not seen
		if st := b.Status().Targets[1]; !st.SafeToRemove || b.disks.flushed != before+1 {
			t.Errorf("after %d more flushes: %+v", b.disks.flushed-before, st)
		}
	})
}

// TestDiskBeforeBackup: after a restart, the disk is not safe to remove while the first backup waits.
func TestDiskBeforeBackup(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		if err := os.WriteFile(filepath.Join(state, "service.json"), []byte(`{"owed":{"docs":{"after":"x"}}}`), 0o600); err != nil {
			t.Fatal(err)
		}
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			b.disks.plugged = []disk.Disk{usbDisk}
			c.shell = func(context.Context, string, string, string) error { time.Sleep(time.Minute); return nil }
		}, testFolder("docs"))
		advance(30 * time.Second)
		if st := b.Status().Targets[1]; st.SafeToRemove || !st.Busy || len(b.usb.runs()) > 0 {
			t.Errorf("before the backup: %+v", st)
		}
		advance(time.Minute)
		if st := b.Status().Targets[1]; !st.SafeToRemove || st.Busy {
			t.Errorf("after the backup: %+v", st)
		}
	})
}

// TestTaskBeforeUnplugging: a check that is due follows the backup at once. Until it ends, the disk is not safe to
// remove.
func TestTaskBeforeUnplugging(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		check := new(countingTask)
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			c.targets, c.tasks = c.targets[1:], []upkeep.Task{check.task("check", 24*time.Hour)}
		}, testFolder("docs"))
		advance(48*time.Hour + time.Second) // between two polls for tasks
		b.disks.plug(usbDisk)
		advance(5 * time.Second)
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`)
		if st := b.Status().Targets[0]; st.Saved.IsZero() || st.SafeToRemove {
			t.Errorf("between the backup and the check: %+v", st)
		}
		advance(pollInterval)
		b.notices.want(t, `news: Done. You can unplug "usb".`)
		if st := b.Status().Targets[0]; check.runs() != 1 || !st.SafeToRemove {
			t.Errorf("after %d checks: %+v", check.runs(), st)
		}
	})
}

// A disk is safe to remove while its task waits for the check of another target.
func TestUnplugWhileTaskWaits(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		task := new(countingTask).task("check", time.Hour)
		task.TryLock = func(string) (*machine.MaintenanceLock, error) { return nil, machine.ErrMaintenanceBusy }
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			c.targets = c.targets[1:]
			c.tasks = []upkeep.Task{task}
		}, testFolder("docs"))

		advance(2*time.Hour + time.Second)
		b.disks.plug(usbDisk)
		advance(5 * time.Second)
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`)

		advance(pollInterval)
		b.notices.want(t, `news: Done. You can unplug "usb".`)
		if st := b.Status().Targets[0]; !st.SafeToRemove {
			t.Errorf("%+v", st)
		}
	})
}

// TestNotRestored: after a recovery without the files, the folder is the problem, not the target.
func TestNotRestored(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		var back atomic.Bool
		b := startFixture(t, state, func(_ fixture, c *setup) { c.missing = func(string) bool { return !back.Load() } }, testFolder("docs"))
		advance(time.Second)
		wantHeadline(t, b, "problem", "docs is missing on this computer.")
		advance(5 * 24 * time.Hour)
		b.notices.want(t, "problem: missing:docs", "reminder: missing:docs")
		back.Store(true)
		advance(time.Minute)
		wantHeadline(t, b, "ok", "Everything is backed up, just now.")
	})
}

// TestOtherDisk: a new disk has the name of an old one. The status does not say that it contains backups.
func TestOtherDisk(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) { bothTargets(b, c); b.disks.plugged = []disk.Disk{usbDisk} }, testFolder("docs"))
		advance(time.Minute)
		b.setup.targets[1].Network = true
		b.Reconfigure(b.Machine())
		if b.at(1).Saved.IsZero() {
			t.Error("the backups of the disk are forgotten")
		}
		b.setup.targets[1].Disk = "5678-EF01"
		b.Reconfigure(b.Machine())
		if got := b.at(1); !got.Saved.IsZero() {
			t.Errorf("the new disk: %+v", got)
		}
	})
}

// TestCommandsOnce: the commands of a folder run once a night, not once for each target, and not again after a restart.
func TestCommandsOnce(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		wiki, ran := testFolder("wiki"), atomic.Int32{}
		wiki.Schedule, wiki.Before = []string{"03:00"}, "stop"
		for range 10 {
			b := startFixture(t, state, func(b fixture, c *setup) {
				bothTargets(b, c)
				b.disks.plugged = []disk.Disk{usbDisk}
				c.shell = func(context.Context, string, string, string) error { ran.Add(1); return nil }
			}, wiki)
			advance(24 * time.Hour)
			b.stop()
		}
		if n := ran.Load(); n != 11 {
			t.Errorf("ran %d times in 10 nights and at the start", n)
		}
	})
}

// No problem repeats a command that has failed, because it may contain a password.
func TestProblemsHideCommands(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		wiki := testFolder("wiki")
		wiki.Before = "stop -pcanary"
		wiki.After = "start -pcanary"
		fail := func(context.Context, string, string, string) error { return errors.New("exit status 1") }
		b := startFixture(t, state, func(_ fixture, c *setup) { c.shell = fail }, wiki)
		advance(2 * time.Hour)

		problems := fmt.Sprintf("%+v", b.Status().Problems)
		namesBoth := strings.Contains(problems, `"before"`) && strings.Contains(problems, `"after"`)
		if !namesBoth || strings.Contains(problems, "canary") {
			t.Error(problems)
		}
	})
}

// slowToStop takes half a minute for each backup, even if it is told to stop.
type slowToStop struct{ stubStore }

func (*slowToStop) Backup(
	context.Context, config.Folder, machine.BackupOptions,
) (*snapshot.Snapshot, report.Report, error) {
	time.Sleep(30 * time.Second)
	return new(snapshot.Snapshot), report.Report{}, nil
}

// The settings of a folder change during its backups. The slower old backup must not start the app while a new one
// reads its files.
func TestCommandsAcrossReload(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		wiki := testFolder("wiki")
		wiki.Before = "stop"
		wiki.After = "start"
		ran := new(recorder)
		b := startFixture(t, state, func(b fixture, c *setup) {
			c.targets = append(c.targets, targetPlan{Name: "usb", Kind: "bucket"})
			c.stores["usb"] = new(slowToStop)
			b.home.takes["wiki"] = time.Minute
			c.shell = func(_ context.Context, _, _, command string) error {
				ran.mu.Lock()
				defer ran.mu.Unlock()
				ran.all = append(ran.all, command)
				return nil
			}
		}, wiki)
		advance(10 * time.Second)

		wiki.Quiet *= 2
		b.setup.folders = []folderPlan{wiki}
		b.Reconfigure(b.Machine())
		advance(10 * time.Minute)
		ran.want(t, "stop", "start", "stop", "start")
	})
}

// TestStuck: a network share hangs, so the backup never ends. The user is told after a day.
func TestStuck(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) { b.home.takes["docs"] = 1000 * time.Hour }, testFolder("docs"))
		advance(23 * time.Hour)
		b.notices.want(t)
		wantHeadline(t, b, "busy", "Backing up docs.")
		advance(3 * time.Hour)
		b.notices.want(t, "problem: late:home")
		wantHeadline(t, b, "problem", `"home" is offline.`)
	})
}

// TestMissingFolder: the folder of a target is missing, for example because a network share is not connected. The
// headline reports the target, and the backup starts when the folder is back.
func TestMissingFolder(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		gone := &b.home.missing
		advance(time.Minute)
		wantHeadline(t, b, "ok", "Everything is backed up")
		gone.Store(true)
		advance(minProbeInterval)
		wantHeadline(t, b, "waiting", `The folder of "home" is missing.`) // before the next backup
		gone.Store(false)
		advance(pollInterval + 2*time.Second)
		wantHeadline(t, b, "ok", "Everything is backed up")
		gone.Store(true)
		last, err := b.Backup(t.Context(), BackupRequest{}, nil)
		if err != nil || last[0].Kind != Stopped || !strings.Contains(last[0].Hint.String(), "If the folder was deleted: coffer target remove home") {
			t.Errorf("backup to a missing folder: %+v, %v", last, err)
		}
		b.change("/docs/a")
		advance(time.Minute)
		wantHeadline(t, b, "waiting", `The folder of "home" is missing.`)
		if st := b.Status().Targets[0]; st.Online || st.AvailabilityText() != "folder is missing" || st.Backups[0].Failures > 0 {
			t.Errorf("while it is gone: %+v", st)
		}
		b.notices.want(t)
		advance(2 * time.Hour)
		b.notices.want(t, "problem: late:home")
		wantHeadline(t, b, "problem", `The folder of "home" is missing. Nothing has reached it since today `)
		gone.Store(false)
		back := time.Now()
		advance(pollInterval + 2*time.Second)
		wantHeadline(t, b, "ok", "Everything is backed up")
		if saved := b.at(0).Saved; saved.Before(back) {
			t.Errorf("saved %v, back since %v", saved, back)
		}
	})
}

// The status reports an unresponsive share, even if no backup is due. Backups continue when the share is back.
func TestUnresponsiveShare(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		advance(time.Minute)
		b.home.unresponsive.Store(true)
		advance(2 * problemCheckInterval)
		wantHeadline(t, b, "waiting", `"home" is offline`)

		b.change("/docs/a")
		advance(2 * time.Hour)
		wantHeadline(t, b, "problem", `"home" is offline. Nothing has reached it since`)

		b.home.unresponsive.Store(false)
		advance(2 * problemCheckInterval)
		wantHeadline(t, b, "ok", "Everything is backed up")
	})
}

// A backup that a person asks for compares the packs with the index, as it does without the service.
func TestManualBackupComparesPacks(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		advance(time.Minute)

		asked := time.Now()
		if _, err := b.Backup(t.Context(), BackupRequest{}, nil); err != nil {
			t.Fatal(err)
		}
		b.change("/docs/a")
		advance(10 * time.Minute)
		b.home.set(func() {
			if !b.home.lossSuspectedAt.Equal(asked) {
				t.Errorf("the target is doubted until %v, want %v", b.home.lossSuspectedAt, asked)
			}
		})
	})
}

// TestMount plugs in a disk that no desktop mounts. The service mounts it, once, or says how to do it.
func TestMount(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		device, refusal, mounts := "", error(nil), 0
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			c.targets = c.targets[1:]
			c.system.device = func(string) string { return device }
			c.system.mount = func(context.Context, string) error {
				if mounts++; refusal == nil {
					b.disks.plug(usbDisk)
				}
				return refusal
			}
		}, testFolder("docs"))
		synctest.Wait()
		refusal, device = errors.New("not authorized"), "/dev/sdb1"
		b.disks.plug()
		advance(time.Minute)
		wantHeadline(t, b, "waiting", `Changes are waiting for "usb", which is not mounted.`)
		if h := b.Status().Headline; !strings.HasPrefix(h.Hint.String(), "Mount it: ") || !strings.HasSuffix(h.Hint[0].String(), " /dev/sdb1") {
			t.Errorf("hint %q", h.Hint)
		}
		device = ""
		b.disks.plug()
		refusal, device = nil, "/dev/sdb1"
		b.disks.plug()
		advance(time.Minute)
		wantHeadline(t, b, "ok", "Everything is backed up")
		b.disks.plug() // unmounted, but not unplugged
		advance(time.Minute)
		if st := b.Status().Targets[0]; mounts != 2 || st.Online || st.MountCommand != "" {
			t.Errorf("mounted %d times: %+v", mounts, st)
		}
	})
}

// Eject pauses only the backups to its disk, and they continue if the disk stays in use.
func TestEject(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			b.disks.plug(usbDisk)
			b.home.takes["docs"], b.usb.takes["docs"] = time.Hour, time.Hour
			c.eject = func(context.Context, string) error { return udisks.ErrBusy }
		}, testFolder("docs"))
		advance(10 * time.Minute)

		ejected := make(chan error, 1)
		go func() { ejected <- b.Eject(t.Context(), "usb") }()
		advance(ejectTimeout / 2)
		if home, usb := b.at(0), b.at(1); b.Status().Paused || home.State != "running" || usb.State == "running" {
			t.Errorf("while ejecting: %+v and %+v", home, usb)
		}
		if err := <-ejected; !errors.Is(err, udisks.ErrBusy) {
			t.Errorf("got %v, want a busy disk", err)
		}

		advance(10 * time.Minute)
		if home, usb := len(b.home.runs()), len(b.usb.runs()); home != 1 || usb != 2 {
			t.Errorf("%d backups to the folder and %d to the disk, want 1 and 2", home, usb)
		}
	})
}

// TestDiskUnplugged: unplugging a disk during a backup is not a failure. If another target is up to date, the user is
// told after a month that the disk is missing.
func TestDiskUnplugged(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, bothTargets, testFolder("docs"))
		advance(time.Minute)
		b.usb.set(func() { b.usb.takes["docs"] = time.Hour })
		b.disks.plug(usbDisk)
		advance(time.Minute)
		b.disks.plug()
		synctest.Wait()
		if s := b.at(1); s.Failures != 0 || s.State != "waiting" || s.Reason != ReasonOffline {
			t.Errorf("got %+v", s)
		}
		b.notices.want(t, `news: Backing up to "usb". Keep it plugged in.`)
		wantHeadline(t, b, "ok", "Everything is backed up, ")
		advance(29 * 24 * time.Hour)
		b.notices.want(t)
		advance(3 * 24 * time.Hour)
		b.notices.want(t, "problem: away:usb")
		advance(26 * 24 * time.Hour)
		b.notices.want(t) // one reminder a month is enough
		advance(3 * 24 * time.Hour)
		b.notices.want(t, "reminder: away:usb")
	})
}

// On Windows and macOS, a backup notices an unplugged disk before the system reports it.
func TestDiskUnpluggedWithoutEvent(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) {
			bothTargets(b, c)
			b.disks.plugged = []disk.Disk{usbDisk}
			b.usb.failure = disk.ErrNotMounted
		}, testFolder("docs"))
		synctest.Wait()

		b.disks.mu.Lock()
		b.disks.plugged = nil
		b.disks.mu.Unlock()
		advance(10 * time.Second)
		wantRuns(t, b.usb, start, 0)
	})
}

// TestFailures: the delay before the next attempt doubles up to an hour. The user is told after an hour. Backups to the
// other target continue.
func TestFailures(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, c *setup) {
			c.targets = append(c.targets, targetPlan{Name: "usb", Kind: "bucket"})
			b.usb.set(func() { b.usb.failure = errors.New("no route to host") })
		}, testFolder("docs"))
		advance(50 * time.Minute)
		b.notices.want(t)
		wantHeadline(t, b, "waiting", `docs is waiting for "usb".`)
		advance(23 * time.Hour)
		b.notices.want(t, "problem: failing:usb")
		wantHeadline(t, b, "problem", `Nothing has reached "usb": no route to host.`)
		runs := b.usb.runs()
		if n := len(runs); n < 22 || n > 40 {
			t.Errorf("%d attempts in a day", n)
		}
		for i := 1; i < len(runs); i++ {
			want := min(time.Minute<<min(i-1, 10), time.Hour)
			if gap := runs[i].Sub(runs[i-1]) - time.Second; gap < want*3/4 || gap > want*5/4 {
				t.Errorf("attempt %d after %v, want about %v", i+1, gap, want)
			}
		}
		if s := b.at(0); s.Failures != 0 || time.Since(s.Saved) > 2*time.Hour {
			t.Errorf("the other target: %+v", s)
		}
		b.usb.set(func() { b.usb.failure = nil })
		advance(80 * time.Minute)
		b.notices.want(t, "solved: failing:usb")
		b.usb.set(func() {
			b.usb.failure = errhint.With(upstream.ErrDenied, "Enter a new one.")
		})
		advance(70 * time.Minute)
		h := b.Status().Headline
		if h.State != "problem" || b.Status().Problems[0].Cause != "access" || h.Hint.String() != "Enter a new one." {
			t.Errorf("a refused key is shown at once: %+v", h)
		}
	})
}

// A failure is no problem during the first hour. Until then, the headline says why the backup waits.
func TestFirstFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) {
			b.home.set(func() { b.home.failure = errors.New("the folder is gone") })
		}, testFolder("docs"))
		advance(20 * time.Minute)
		if h := b.Status().Headline; h.State != "waiting" || h.Text != "Your latest changes are not backed up" || h.Hint.String() != "The last backup failed: the folder is gone." {
			t.Errorf("got %+v", h)
		}
	})
}

// TestPause: a pause stops running backups. During the pause, a backup starts only if the user asks for it.
func TestPause(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) { b.home.takes["docs"] = time.Hour }, testFolder("docs"))
		advance(100 * time.Second)
		b.Pause(2 * time.Hour)
		synctest.Wait()
		b.home.set(func() { b.home.takes["docs"] = time.Second })
		b.change("/docs/a")
		advance(100 * time.Second) // 200
		if last, err := b.Backup(t.Context(), BackupRequest{Folders: []string{"docs"}}, nil); err != nil || last[0].Kind != Saved {
			t.Errorf("got %v, %v", last, err)
		}
		b.change("/docs/a") // 201
		advance(time.Hour)
		wantRuns(t, b.home, start, 0, 200)
		wantHeadline(t, b, "paused", "Paused until "+start.Add(7300*time.Second).Local().Format("15:04")+", your latest changes are not backed up.")
		advance(time.Hour)
		wantRuns(t, b.home, start, 0, 200, 7300)
		b.Pause(0)
		advance(48 * time.Hour)
		wantRuns(t, b.home, start, 0, 200, 7300)
		b.Resume()
		advance(time.Minute)
		if n := len(b.home.runs()); n != 4 {
			t.Errorf("%d backups, want 4: it did not catch up", n)
		}
	})
}

// TestPauseClockWasAhead: a pause of two hours does not last for years after the clock was corrected, with or without a
// restart. It includes the time that the machine sleeps.
func TestPauseClockWasAhead(t *testing.T) {
	need.Slow(t)
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		clock := newMachineClock()
		clock.wall = 3 * 365 * 24 * time.Hour
		set := func(_ fixture, c *setup) { c.system.clocks = clock.read }
		b := startFixture(t, state, set)
		synctest.Wait()
		b.Pause(2 * time.Hour)
		clock.set(func() { clock.wall, clock.slept = 0, 30*time.Minute })
		if left := b.pauseLeft(); left != 90*time.Minute {
			t.Errorf("%v are left", left)
		}
		b.stop()
		clock.set(func() { clock.boot, clock.awake, clock.slept = "second", time.Now(), 0 })
		b = startFixture(t, state, set)
		advance(time.Minute)
		if left := b.pauseLeft(); left != 89*time.Minute || !b.Status().PausedUntil.Equal(time.Now().Add(left)) {
			t.Errorf("after a restart, %v are left: %+v", left, b.Status())
		}
		b.Pause(0)
		b.stop()
		b = startFixture(t, state, set)
		advance(400 * 24 * time.Hour)
		if st := b.Status(); !st.Paused || !st.PausedUntil.IsZero() {
			t.Errorf("a pause without end: %+v", st)
		}
	})
}

// TestHold: backups over the network wait on a low battery, and those to a disk do not.
func TestHold(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		var mu sync.Mutex
		hold := ""
		set := func(why string) { mu.Lock(); hold = why; mu.Unlock() }
		b := startFixture(t, state, func(b fixture, c *setup) {
			c.targets = append(c.targets, targetPlan{Name: "usb", Network: true})
			c.holdReason = func(context.Context, config.Power) string { mu.Lock(); defer mu.Unlock(); return hold }
			b.usb.set(func() { b.usb.takes["docs"] = time.Hour })
		}, testFolder("docs"))
		advance(time.Minute)
		set("on battery, 12 %")
		advance(time.Minute)
		if s := b.at(1); s.Reason != ReasonHeld || s.Failures != 0 {
			t.Errorf("got %+v", s)
		}
		b.change("/docs/a")
		advance(3 * time.Hour)
		if n := len(b.home.runs()); n < 4 {
			t.Errorf("%d backups to the folder", n)
		}
		set("")
		advance(time.Minute)
		if n := len(b.usb.runs()); n != 2 {
			t.Errorf("%d backups over the network, want 2", n)
		}
	})
}

// TestSleep: after the machine slept, folders are scanned soon.
func TestSleep(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		clock := newMachineClock()
		b := startFixture(t, state, func(_ fixture, c *setup) { c.system.clocks = clock.read }, testFolder("docs"))
		advance(10 * time.Minute)
		clock.set(func() { clock.slept = 8 * time.Hour })
		advance(31 * time.Second)
		if n := len(b.home.runs()); n != 2 {
			t.Errorf("%d scans, want 2: at the start and after sleep", n)
		}
	})
}

// TestState: failures and pauses survive kill -9. The test restores an earlier state file to simulate the kill.
func TestState(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		advance(time.Minute)
		long := strings.Repeat("é", 5<<20) // a hostile server sends this error, which must not make the state unreadable
		b.home.set(func() { b.home.failure = errors.New("full: " + long) })
		b.change("/docs/a")
		advance(4 * time.Minute)
		b.Pause(time.Hour)
		failures := b.at(0).Failures
		file := filepath.Join(state, "service.json")
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		b.stop() // writes again
		if err := os.WriteFile(file, data, 0o600); err != nil {
			t.Fatal(err)
		}
		again := startFixture(t, state, nil, testFolder("docs"))
		synctest.Wait()
		if s := again.at(0); !again.Status().Paused || s.Failures != failures || failures == 0 || !strings.HasPrefix(s.Error, "full") || s.Snapshot != "snapshot-1" {
			t.Errorf("got %+v", s)
		}
		advance(90 * time.Minute) // after the pause, and before the next scan, whose time is random
		if s := again.at(0); s.Failures != 0 || s.State != "idle" {
			t.Errorf("it did not catch up: %+v", s)
		}
	})
}

// FuzzState: no state file stops the service.
func FuzzState(f *testing.F) {
	for _, text := range []string{"", "{", `{"targets":{"home":null}}`, `{"targets":{"home":{"folders":{"docs":{"failures":1,"retry_at":"2036-01-01T00:00:00Z"}}}}}`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		inBubble(t, func(t *testing.T, state string, start time.Time) {
			if err := os.WriteFile(filepath.Join(state, "service.json"), data, 0o600); err != nil {
				t.Fatal(err)
			}
			b := startFixture(t, state, nil, testFolder("docs"))
			advance(3 * time.Hour)
			if b.Status(); !b.Status().Paused && len(b.home.runs()) == 0 {
				t.Error("nothing was backed up")
			}
		})
	})
}

// TestBackupNow: a requested backup begins after the request, so it contains every
// earlier change.
func TestBackupNow(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, bothTargets, testFolder("docs"), testFolder("pics"))
		b.home.set(func() { b.home.takes["docs"] = 10 * time.Second })
		advance(time.Minute)
		b.change("/docs/a") // docs runs from 65 to 75
		advance(7 * time.Second)
		var notified []string
		last, err := b.Backup(t.Context(), BackupRequest{Folders: []string{"docs", "docs"}}, func(e Event) { notified = append(notified, string(e.Kind)) })
		if err != nil || len(last) != 1 || last[0].Kind != Saved || last[0].Snapshot != "snapshot-4" {
			t.Errorf("got %+v, %v", last, err)
		}
		if got := time.Since(start).Seconds(); got != 85 {
			t.Errorf("ended after %v s, want 85", got)
		}
		if want := "[started progress saved]"; fmt.Sprint(notified) != want {
			t.Errorf("notified of %v, want %v", notified, want)
		}
		if _, err := b.Backup(t.Context(), BackupRequest{Folders: []string{"nope"}}, nil); !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want %v", err, ErrUnknown)
		}
		b.home.set(func() { b.home.failure = errors.New("full") })
		last, err = b.Backup(t.Context(), BackupRequest{}, nil)
		if err != nil || len(last) != 2 || last[0].Kind != Failed || last[0].Error != "full" {
			t.Errorf("got %+v, %v", last, err)
		}
		b.home.set(func() { b.home.failure = nil })
		if _, err = b.Backup(t.Context(), BackupRequest{}, nil); err != nil {
			t.Error(err)
		}
		b.change("/docs/a") // a requested backup does not wait for the delay after a failure
		advance(30 * time.Second)
		if st := b.at(0); st.State != "idle" || st.Waiting != 0 {
			t.Errorf("after a success: %+v", st)
		}
	})
}

// A backup that reads all files again counts as running, and does not make room for other folders.
func TestRereadRunsToItsEnd(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"), testFolder("pics"), testFolder("films"))
		advance(time.Minute)
		b.home.set(func() { b.home.takes["docs"], b.home.takes["pics"] = 5*time.Minute, 5*time.Minute })
		before := len(b.home.runs())

		go func() {
			time.Sleep(time.Minute)
			if !b.Busy() {
				t.Error("the service says that no backup runs")
			}
			b.change("/films/a")
		}()
		if _, err := b.Backup(t.Context(), BackupRequest{Folders: []string{"docs", "pics"}, Reread: true}, nil); err != nil {
			t.Fatal(err)
		}

		advance(time.Minute)
		if got := len(b.home.runs()) - before; got != 3 {
			t.Errorf("%d backups ran, want one of each folder", got)
		}
	})
}

// TestReload: unchanged folders and targets continue without interruption.
func TestReload(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, start time.Time) {
		b := startFixture(t, state, func(b fixture, _ *setup) { b.home.takes["docs"], b.home.takes["pics"] = time.Minute, time.Minute }, testFolder("docs"), testFolder("pics"))
		advance(10 * time.Second)
		asked := make(chan []Event, 1)
		go func() {
			last, _ := b.Backup(t.Context(), BackupRequest{Folders: []string{"pics"}}, nil)
			asked <- last
		}()
		synctest.Wait()
		b.setup.folders = []folderPlan{testFolder("new"), testFolder("docs")}
		b.Reconfigure(b.Machine())
		synctest.Wait()
		if got := b.Status().Targets[0].Backups; len(got) != 2 || got[0].Folder != "new" || got[0].State != "running" || got[1].State != "running" {
			t.Errorf("got %+v", got)
		}
		if last := <-asked; len(last) != 1 || last[0].Kind != Stopped {
			t.Errorf("the request for the folder that is gone: %+v", last)
		}
		advance(time.Minute)
		if s := b.Status().Targets[0].Backups[1]; !s.Saved.Equal(start) {
			t.Errorf("docs was disturbed: %+v", s)
		}
	})
}

// New settings may end a job after a request has chosen it. The request still gets an answer.
func TestRequestToEndedJob(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil, testFolder("docs"))
		chosen := b.current.Load().jobs[0]
		b.setup.folders = nil
		b.Reconfigure(b.Machine())
		advance(time.Minute)

		done := make(chan Event, 1)
		chosen.enqueue(request{done: done})
		if len(done) == 0 || (<-done).Kind != Stopped {
			t.Error("the request is not refused")
		}
	})
}

// Without folders, the headline recommends "coffer add". The service has settings already, so "coffer setup" would
// fail.
func TestNoFolders(t *testing.T) {
	if h := Verdict(new(Status)); h.State != "empty" || !strings.Contains(h.Hint.String(), "coffer add") {
		t.Errorf("got %+v", h)
	}
}

// A busy database is a problem only if its last consistent backup is older than a day.
func TestBusyProblem(t *testing.T) {
	now := time.Now()
	for version, want := range map[time.Time]string{now.Add(-time.Hour): "", now.Add(-25 * time.Hour): "Its last consistent backup is from", {}: "may be damaged"} {
		got := folderProblems(new(Status), &FolderStatus{Path: "/srv", busy: report.BusyDatabase{Path: "/srv/app/db", Version: version}}, now)
		if (len(got) == 0) != (want == "") || want != "" && !(strings.Contains(got[0].Text, want) && strings.HasSuffix(got[0].Hint.String(), "coffer exclude --folder /srv /app")) {
			t.Errorf("%v: %+v", version, got)
		}
	}
}

// TestBackupDeliversEventsInOrder: a slow client gets the events of each backup in order.
func TestBackupDeliversEventsInOrder(t *testing.T) {
	b := startFixture(t, t.TempDir(), shortBackups, testFolder("docs"), testFolder("pics"))
	for range 10 {
		begun := make(map[string]bool)
		_, err := b.Backup(t.Context(), BackupRequest{}, func(e Event) {
			if len(begun) == 0 {
				time.Sleep(50 * time.Millisecond)
			}
			begun[e.Folder] = begun[e.Folder] || e.Kind == Started
			if e.Kind == Saved && !begun[e.Folder] {
				t.Errorf("%s has ended and never started", e.Folder)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// shortBackups makes backups short, for tests in real time.
func shortBackups(b fixture, _ *setup) {
	b.home.takes["docs"], b.home.takes["pics"] = time.Millisecond, time.Millisecond
}

// TestWallClock: the time of a backup has no monotonic reading, or the service would not notice that the clock was set.
func TestWallClock(t *testing.T) {
	b := startFixture(t, t.TempDir(), shortBackups, testFolder("docs"))
	_, err := b.Backup(t.Context(), BackupRequest{}, nil)
	if at := b.at(0).Saved; err != nil || at != at.Round(0) {
		t.Errorf("got %v, %v", at, err)
	}
}

// TestStateDiskFull: the status says that the state cannot be written, and the service writes it as soon as it can.
func TestStateDiskFull(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		b := startFixture(t, state, nil)
		rename(t, state, state+".away")
		b.Pause(time.Hour)
		if p := b.Status().Problems; len(p) != 1 || p[0].ID != "state" {
			t.Errorf("got %+v", p)
		}
		rename(t, state+".away", state)
		advance(2 * problemCheckInterval)
		if st := newDaemon(t.Context(), bareSetup(state).Config).Status(); !st.Paused || len(b.Status().Problems) > 0 {
			t.Errorf("got %+v", st)
		}
	})
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func rename(t *testing.T, from, to string) {
	t.Helper()
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

func TestFailedPendingCommandIsProblem(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		pendingCmd := []byte(`{"owed":{"docs":{"after":"owed"}}}`)
		if err := os.WriteFile(filepath.Join(state, "service.json"), pendingCmd, 0o600); err != nil {
			t.Fatal(err)
		}
		docs := testFolder("docs")
		docs.After = "next"
		shell := func(_ context.Context, _, _, command string) error {
			if command == "owed" {
				return errors.New("the server does not start")
			}
			advance(time.Minute)
			return nil
		}
		b := startFixture(t, state, func(_ fixture, c *setup) { c.shell = shell }, docs)
		reported := func() bool {
			return slices.ContainsFunc(b.Status().Problems, func(p problem.Problem) bool { return p.Kind == "command" })
		}

		advance(time.Second)
		if !reported() {
			t.Error("the failure is not reported")
		}
		advance(10 * time.Minute)
		if reported() {
			t.Error("the problem stays after the command has succeeded")
		}
	})
}

func TestStopWaitsForPendingCommand(t *testing.T) {
	inBubble(t, func(t *testing.T, state string, _ time.Time) {
		pendingCmd := []byte(`{"owed":{"docs":{"after":"owed"}}}`)
		if err := os.WriteFile(filepath.Join(state, "service.json"), pendingCmd, 0o600); err != nil {
			t.Fatal(err)
		}
		finished := false
		shell := func(ctx context.Context, _, _, _ string) error {
			advance(time.Minute)
			finished = ctx.Err() == nil
			return ctx.Err()
		}

		startFixture(t, state, func(_ fixture, c *setup) { c.shell = shell }, testFolder("docs")).stop()
		if !finished {
			t.Error("the stop has interrupted the command")
		}
	})
}

// A folder whose commands may be forged is not backed up, and neither of its commands runs.
func TestUnapprovedCommandsDoNotRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		docs := testFolder("docs")
		docs.Before = "before"
		docs.After = "after"
		docs.Unapproved = true
		f := startFixture(t, t.TempDir(), func(_ fixture, c *setup) {
			c.shell = func(_ context.Context, _, _, command string) error {
				t.Errorf("%q ran", command)
				return nil
			}
		}, docs)
		advance(time.Minute)
		wantRuns(t, f.home, time.Now())
	})
}

// Data that one backup finds missing may belong to any folder, so all are saved again, and the user is told.
func TestLostPacksCauseNewBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFixture(t, t.TempDir(), nil, testFolder("docs"), testFolder("photos"))
		advance(10 * time.Minute)
		before := len(f.home.runs())
		f.home.set(func() { f.home.lostPacks = 1 })
		f.change("/docs/letter")
		advance(10 * time.Minute)

		synctest.Wait()
		if !slices.Contains(f.home.folders[before:], "photos") || !strings.Contains(fmt.Sprint(f.notices.all), "has lost data") {
			t.Errorf("the backups were %q, and the notices %q", f.home.folders, f.notices.all)
		}
	})
}
