//go:build linux

package appbackup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/backuptest"
	"coffer/backup/osfs"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/need"
	"coffer/test/testmount"
)

func TestBadExportMakesNoBackup(t *testing.T) {
	drive := newCloud()
	p, _ := firstPhone(t, drive, nil)
	before := p.status()

	for _, c := range []struct {
		export func(dir string) error
		code   Code
	}{
		{func(string) error { return fmt.Errorf("%w: of the app", ErrFull) }, ErrFailed},
		{func(string) error { return nil }, ErrInput},
		{func(dir string) error { return os.Mkdir(filepath.Join(dir, "empty"), 0o700) }, ErrInput},
		{func(dir string) error { return os.Symlink("/data/chat.db", filepath.Join(dir, "chat")) }, ErrInput},
	} {
		p.onExport = c.export
		wantCode(t, p.Run(t.Context()), c.code, "Export")
	}
	p.onExport = nil

	must(t, os.RemoveAll(p.config.Files))
	wantCode(t, p.Run(t.Context()), ErrInput, "Files")
	must(t, os.Symlink(p.config.StateDir, p.config.Files))
	wantCode(t, p.Run(t.Context()), ErrInput, "Files")

	if !reflect.DeepEqual(p.status(), before) || len(drive.named(backuptest.SnapshotDir)) != 1 {
		t.Error("there is a new backup")
	}
}

// makeUnreadable takes a lease on a file, so that even root cannot open it without blocking.
func makeUnreadable(t *testing.T, path string) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	t.Cleanup(func() { file.Close() })
	_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	must(t, err)
}

// The engine would take the unreadable file from the last backup, where it does not fit the other files.
func TestUnreadableExportMakesNoBackup(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	p.onExport = func(dir string) error {
		must(t, os.WriteFile(filepath.Join(dir, "chat"), []byte("tuesday"), 0o600))
		makeUnreadable(t, filepath.Join(dir, "chat"))
		return nil
	}
	wantCode(t, p.Run(t.Context()), ErrFailed, "export")
	if len(drive.named(backuptest.SnapshotDir)) != 1 {
		t.Error("there is a new backup")
	}
	nextPhone(t, drive, nil, key, "monday")
}

func TestBadFileLeavesRestStored(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(*testing.T, *phone)
		code  Code
	}{
		"unreadable": {func(t *testing.T, p *phone) { makeUnreadable(t, p.config.Files+"/bad.db") }, ErrFailed},
		"-wal":       {func(_ *testing.T, p *phone) { p.addFile("bad.db-wal", "log") }, ErrInput},
		"-shm":       {func(_ *testing.T, p *phone) { p.addFile("bad.db-shm", "") }, ErrInput},
		"-journal":   {func(_ *testing.T, p *phone) { p.addFile("bad.db-journal", "log") }, ErrInput},
	} {
		t.Run(name, func(t *testing.T) {
			drive := newCloud()
			p, key := firstPhone(t, drive, nil)
			before := p.status()
			p.addFile("bad.db", "SQLite format 3\x00"+strings.Repeat("x", 4080))
			p.addFile("second", "hill")
			c.spoil(t, p)

			opened := watchOpens(t, p.config.Files)
			wantCode(t, p.backUpChat("tuesday"), c.code, "bad.db")
			if c.code == ErrInput && strings.Contains(opened(), "bad.db") {
				t.Error("Run has opened the database, which ends the locks of the app")
			}
			missing := p.status().MissingFiles
			if !p.status().LastBackup.After(before.LastBackup) || !slices.Contains(missing, "bad.db") {
				t.Errorf("the status is %+v", p.status())
			}

			next := unlockedPhone(t, drive, nil, key)
			must(t, next.Restore(t.Context(), RestoreOptions{}))
			wantMissing(t, next, missing...)
			want := map[string]string{"photo": "beach", "second": "hill"}
			if next.chat != "tuesday" || !maps.Equal(next.files(), want) {
				t.Errorf("restored %q and %q", next.chat, next.files())
			}
		})
	}
}

// watchOpens returns a function whose result contains the names of the files in dir that were opened.
func watchOpens(t *testing.T, dir string) func() string {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	_, err = unix.InotifyAddWatch(fd, dir, unix.IN_OPEN)
	must(t, err)

	return func() string {
		events := make([]byte, 1<<16)
		n, err := unix.Read(fd, events)
		must(t, err)
		return string(events[:n])
	}
}

func TestSnapshotHasNothingOfThisPhone(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	photo := filepath.Join(p.config.Files, "photo")
	must(t, os.Link(photo, filepath.Join(p.config.Files, "second")))
	must(t, os.Symlink("photo", filepath.Join(p.config.Files, "link")))
	must(t, p.backUpChat("tuesday"))

	must(t, p.do(t.Context(), On, func(c *call, ctx context.Context) error {
		must(t, c.openRepo())
		all, err := c.repo.Snapshots(ctx)
		must(t, err)
		s := all[len(all)-1]
		if s.Path != "/app" || tokenOf(s) != c.Token {
			t.Errorf("the snapshot has the path %q and the host %q", s.Path, s.Host)
		}

		files, err := c.repo.Store.Child(ctx, s.Root.Subtree, filesName)
		must(t, err)
		entries, err := c.repo.Store.Dir(ctx, files.Subtree)
		for _, e := range append(entries, files, s.Root) {
			if e.UID != osfs.UnknownID || e.GID != osfs.UnknownID || e.Flags&(tree.Linked|tree.Mounted) != 0 {
				t.Errorf("%q has an owner, a hard link or a mount", e.Name)
			}
		}
		return err
	}))

	next := nextPhone(t, drive, nil, key, "tuesday")
	if target, _ := os.Readlink(filepath.Join(next.config.Files, "link")); target != "photo" {
		t.Errorf("the link leads to %q", target)
	}
}

func TestLinkOutOfFilesIsReported(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	must(t, os.Symlink(t.TempDir(), filepath.Join(p.config.Files, "sdcard")))
	for range 2 {
		wantCode(t, p.backUpChat("tuesday"), ErrInput, "sdcard")
	}
	nextPhone(t, drive, nil, key, "tuesday")
}

// The video takes a second round in the backup, and a second pass in the restore.
func TestProgressDoesNotRestart(t *testing.T) {
	const size = int64(len("monday") + len("beach") + firstRoundBytes + 1)
	watch := func(p *phone, call func() error) {
		var last int64
		p.config.Progress = func(done, total int64) {
			if done < last || total != size {
				t.Errorf("%d of %d bytes follows %d of %d", done, total, last, size)
			}
			last = done
		}
		p.restart()
		if err := call(); err != nil || last != size {
			t.Errorf("the progress ends at %d of %d bytes: %v", last, size, err)
		}
	}

	drive := newCloud()
	old, key := firstPhone(t, drive, nil)
	old.addFile("video", randomText(firstRoundBytes+1))
	watch(old, func() error { return old.Run(t.Context()) })

	// The second attempt finds the files in place.
	p := unlockedPhone(t, drive, nil, key)
	for range 2 {
		watch(p, func() error { return p.Restore(t.Context(), RestoreOptions{}) })
		must(t, p.TurnOff(t.Context()))
		must(t, p.UnlockWithKey(t.Context(), key))
	}
}

// The scan leaves a folder before the readers have opened the files below it.
func TestManyFolders(t *testing.T) {
	need.Slow(t)
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	for i := range 300 {
		p.addFile(fmt.Sprintf("chats/%d/photo", i), randomText(20_000))
	}
	must(t, p.backUpChat("tuesday"))

	if next := nextPhone(t, drive, nil, key, "tuesday"); !maps.Equal(next.files(), p.files()) {
		t.Error("the restored files differ")
	}
}

// iOS moves the folders of an app at each update.
func TestMovedFoldersUploadNothingAgain(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	p.addFile("video", randomText(1<<20))
	must(t, p.backUpChat("tuesday"))

	moved := fastTempDir(t)
	for _, dir := range []*string{&p.config.StateDir, &p.config.Files} {
		to := filepath.Join(moved, filepath.Base(*dir))
		must(t, os.Rename(*dir, to))
		*dir = to
	}
	var total int64
	p.config.Progress = func(_, all int64) { total = all }
	p.restart()

	before := drive.uploaded
	must(t, p.backUpChat("wednesday"))
	must(t, nextPhone(t, drive, nil, key, "wednesday").backUpChat("thursday"))
	if sent := drive.uploaded - before; sent > 1<<16 || total < 1<<20 {
		t.Errorf("%d bytes were sent, and Progress has got a total of %d", sent, total)
	}
}

// snapshots returns the snapshots that count, the oldest first.
func (p *phone) snapshots() (all []*snapshot.Snapshot) {
	must(p.t, p.do(p.t.Context(), anyState, func(c *call, ctx context.Context) (err error) {
		must(p.t, c.openRepo())
		all, err = c.repo.Snapshots(ctx)
		return err
	}))
	return all
}

// TestSixtyDays changes the phone after 20 days. On the next day, the user deletes a large video.
func TestSixtyDays(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		const videoSize = 3 << 20
		drive := newCloud()
		drive.listingLag = lagBy(50 * time.Minute)
		account := new(userAccount)
		p, key := firstPhone(t, drive, account)
		p.addFile("video", randomText(videoSize))

		var changed time.Time
		for today := 1; today <= 60; today++ {
			time.Sleep(day)
			if today == 20 {
				changed = time.Now()
				p = nextPhone(t, drive, account, key, p.chat)
				must(t, os.Remove(filepath.Join(p.config.Files, "video")))
			}
			must(t, p.backUpChat(fmt.Sprint("day ", today, randomText(2000))))

			switch today {
			case 49:
				old, err := restoredBefore(t, drive, key, changed)
				if err != nil || len(old.files()["video"]) != videoSize {
					t.Fatalf("day %d: the last backup of the old phone: %v", today, err)
				}
			case 51:
				_, err := restoredBefore(t, drive, key, changed)
				wantCode(t, err, ErrNoBackup)
			}
		}

		if size := drive.size(); size > videoSize/5 {
			t.Errorf("the drive still has %d bytes", size)
		}
		if kept := len(p.snapshots()); kept != 7 {
			t.Errorf("%d backups are kept for a week", kept)
		}
		t.Logf("the drive has %d bytes in %d objects", drive.size(), len(drive.named("")))
		time.Sleep(time.Hour)
		nextPhone(t, drive, account, key, p.chat)
	})
}

func TestDeletedFilesStayForAWeek(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		for i := range 20 {
			p.addFile(fmt.Sprintf("album/%d.jpg", i), fmt.Sprint("photo ", i))
		}
		must(t, p.backUpChat("all photos"))

		// A daily rule would keep only the last backup of this day.
		time.Sleep(time.Hour)
		lost := time.Now()
		must(t, os.RemoveAll(filepath.Join(p.config.Files, "album")))
		for today := range 8 {
			must(t, p.backUpChat("no photos"))
			if today == 6 {
				old, err := restoredBefore(t, drive, key, lost)
				if err != nil || len(old.files()) != 21 {
					t.Fatalf("restored %d files: %v", len(old.files()), err)
				}
			}
			time.Sleep(day)
		}

		_, err := restoredBefore(t, drive, key, lost)
		wantCode(t, err, ErrNoBackup)
		nextPhone(t, drive, nil, key, "no photos")
	})
}

func TestMaintenanceRepairsDamage(t *testing.T) {
	for name, c := range map[string]struct {
		folder string
		spoil  func(*cloud, cloudObject)
		days   int
	}{
		"damaged pack":     {backuptest.PackDir, (*cloud).damage, 31},
		"lost pack":        {backuptest.PackDir, (*cloud).lose, 1},
		"damaged index":    {backuptest.IndexDir, (*cloud).damage, 31},
		"damaged snapshot": {backuptest.SnapshotDir, (*cloud).damage, 1},
		"lost snapshot":    {backuptest.SnapshotDir, (*cloud).lose, 1},
		"damaged profile":  {"key.json", (*cloud).damage, 1},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "lost pack" {
				need.Slow(t)
			}
			withFakeClock(t, func(t *testing.T) {
				drive := newCloud()
				p := newPhone(t, drive, nil)
				p.addFile("photo", "beach")
				p.addFile("video", randomText(100_000))
				key := p.turnOn()
				must(t, p.backUpChat("monday"))

				// The first check is over, so only the next one, or a sign in the listing, reveals the damage.
				time.Sleep(day)
				must(t, p.backUpChat("tuesday"))
				c.spoil(drive, drive.named(c.folder)[0])

				// Only the loss of an older backup is reported, and only once.
				reports := 0
				for today := range c.days {
					time.Sleep(day)
					if err := p.backUpChat(fmt.Sprint("day ", today)); err != nil {
						wantCode(t, err, ErrDamaged, "older backups")
						reports++
					}
				}
				if reports > 1 || name == "lost snapshot" && reports == 0 {
					t.Errorf("%d runs have reported the damage", reports)
				}
				if next := nextPhone(t, drive.copy(), nil, key, p.chat); !maps.Equal(next.files(), p.files()) {
					t.Error("the restored files differ")
				}

				time.Sleep(day)
				must(t, p.backUpChat("later"))
			})
		})
	}
}

// Only an older snapshot has the video. Each letter is a night, whose listing is short (s) or complete (c).
func TestOnlyLastingLossIsGivenUp(t *testing.T) {
	cases := map[string]bool{"scccc": false, "sssc": false, "sccsc": false, "ssss": true}
	if need.Short(t) {
		cases = map[string]bool{"sssc": false}
	}
	for nights, givenUp := range cases {
		withFakeClock(t, func(t *testing.T) {
			drive := newCloud()
			p, key := firstPhone(t, drive, nil)
			p.addFile("video", randomText(100_000))
			must(t, p.backUpChat("monday"))
			want := p.files()
			must(t, os.Remove(filepath.Join(p.config.Files, "video")))
			deleted := time.Now().Add(time.Hour)

			for i, night := range nights {
				time.Sleep(day)
				if night == 's' {
					lacksVideo := func(o cloudObject) bool { return o.Size < 100_000 }
					drive.omit(slices.DeleteFunc(drive.named(backuptest.PackDir), lacksVideo)...)
				}
				if err := p.backUpChat("later"); i == 0 || night == 's' && err != nil {
					wantCode(t, err, ErrDamaged)
				} else {
					must(t, err)
				}
				drive.omit()
			}

			old, err := restoredBefore(t, drive, key, deleted)
			must(t, err)
			if givenUp {
				wantMissing(t, old, "video")
			} else {
				wantFiles(t, old, want)
			}
		})
	}
}

// A deleted photo shares its pack with one that stays.
func TestCompactionWaitsForMonthOrFullDrive(t *testing.T) {
	need.Slow(t)
	for _, full := range []bool{false, true} {
		withFakeClock(t, func(t *testing.T) {
			drive := newCloud()
			p, key := firstPhone(t, drive, nil)
			p.addFile("deleted", randomText(200_000))
			p.addFile("kept", randomText(50_000))
			must(t, p.backUpChat("monday"))
			must(t, os.Remove(filepath.Join(p.config.Files, "deleted")))
			compactedAfter := func(runs int, pause time.Duration) bool {
				for range runs {
					time.Sleep(pause)
					if err := p.backUpChat("later"); err != nil {
						wantCode(t, err, ErrFull)
					}
				}
				return drive.named(backuptest.PackDir)[0].Size < 200_000
			}

			if compactedAfter(7, 3*day) {
				t.Error("the pack was compacted within three weeks")
			}
			if full {
				drive.setFreeSpace(0)
			} else {
				time.Sleep(12 * day)
			}
			if !compactedAfter(3, day) {
				t.Errorf("the deleted photo is still stored; full: %v", full)
			}
			wantFiles(t, nextPhone(t, drive, nil, key, "later"), p.files())
		})
	}
}

// Each night's task ends before it has copied the photos of all four packs.
func TestCompactionSurvivesShortTasks(t *testing.T) {
	need.Slow(t)
	defer func(step int64) { compactionStep = step }(compactionStep)
	compactionStep = 300_000

	// The later exports take hardly any space, but are no sharp drop, which would keep the last snapshot from before.
	later := strings.Repeat("later", 40_000)

	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, drive, nil)
		for i := range 4 {
			p.addFile(fmt.Sprint(i), randomText(50_000))
			must(t, p.backUpChat(randomText(200_000)))
			time.Sleep(time.Hour)
		}

		// The next check will be the first one after these snapshots have expired.
		time.Sleep(day)
		must(t, p.backUpChat(later))
		time.Sleep(10 * day)
		must(t, p.backUpChat(later))

		metered := &meteredDrive{cloud: drive}
		p.switchTo(metered)
		drive.setFault(func(int) error {
			if metered.up.Load() > 150_000 {
				return ErrDenied
			}
			return nil
		})
		time.Sleep(checkInterval)
		for range 8 {
			time.Sleep(day)
			metered.up.Store(0)
			if err := p.backUpChat(later); err != nil {
				wantCode(t, err, ErrDenied)
			}
		}
		must(t, p.backUpChat(later))
		if size := drive.named(backuptest.PackDir)[0].Size; size > 200_000 {
			t.Errorf("a pack of %d bytes is left", size)
		}
	})
}

// reportingDrive implements [SpaceReporter].
type reportingDrive struct{ *cloud }

func (d reportingDrive) Free(context.Context) (int64, error) {
	if d.limit() == 0 {
		return math.MaxInt64, nil
	}
	return d.limit() - d.size(), nil
}

func TestCompactionLeavesHalfOfFreeSpace(t *testing.T) {
	need.Slow(t)
	defer func(step int64) { compactionStep = step }(compactionStep)
	compactionStep = 300_000

	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, reportingDrive{drive}, nil)
		for i := range 12 {
			p.addFile(fmt.Sprint(i), randomText(100_000))
			must(t, p.backUpChat(randomText(50_000)))
			time.Sleep(time.Hour)
		}
		for _, pause := range []time.Duration{day, 10 * day, day, day, day} {
			time.Sleep(pause)
			must(t, p.backUpChat("later"))
		}

		const free = 1_000_000
		drive.setFreeSpace(free)
		before := drive.size()
		time.Sleep(compactionInterval)
		must(t, p.backUpChat("later"))
		if copied := drive.size() - before; copied < free/4 || copied > free/2 {
			t.Errorf("the compaction has taken %d of %d free bytes", copied, free)
		}
	})
}

// denyingDrive refuses to store tombstones, so no backup can be forgotten.
type denyingDrive struct{ *cloud }

func (d denyingDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	if strings.Contains(name, backuptest.TombstoneDir) {
		return "", ErrDenied
	}
	return d.cloud.Put(ctx, name, data)
}

func TestFailedMaintenanceReportsLoss(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, drive, nil)
		first := drive.named(backuptest.SnapshotDir)[0]
		for _, chat := range []string{"second", "third", "fourth"} {
			time.Sleep(time.Minute)
			must(t, p.backUpChat(chat))
		}
		drive.lose(first)

		time.Sleep(day)
		p.config.Drive = denyingDrive{drive}
		p.restart()
		wantCode(t, p.backUpChat("tuesday"), ErrDamaged, "older backups")

		// The next run continues maintenance.
		wantCode(t, p.backUpChat("later"), ErrDenied)
	})
}

func TestSecondLossIsReported(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, drive, nil)
		time.Sleep(time.Hour)
		must(t, p.backUpChat("second"))
		older := drive.named(backuptest.SnapshotDir)
		time.Sleep(time.Hour)
		must(t, p.backUpChat("third"))

		for _, object := range older[:2] {
			drive.lose(object)
			time.Sleep(day)
			wantCode(t, p.backUpChat("a day later"), ErrDamaged, "older backups")
		}
	})
}

func TestFullDriveIsCleaned(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, drive, nil)
		for range 4 {
			must(t, p.backUpChat(randomText(200_000)))
		}
		drive.setFreeSpace(100_000)

		large := randomText(400_000)
		wantCode(t, p.backUpChat(large), ErrFull)
		var err error
		for range 5 {
			time.Sleep(day)
			err = p.backUpChat(large)
		}
		must(t, err)
	})
}

func TestRollback(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	account := new(userAccount)
	old, key := firstPhone(t, drive, account)
	monday := drive.copy()
	must(t, old.backUpChat("tuesday"))

	// A drive that hides all backups must not look like one that never had any.
	for _, o := range drive.named(backuptest.SnapshotDir) {
		drive.lose(o)
	}
	wantCode(t, unlockedPhone(t, drive, account, key).Restore(ctx, RestoreOptions{}), ErrDamaged)

	drive.rollBackTo(monday)
	p := unlockedPhone(t, drive, account, key)
	wantCode(t, p.Restore(ctx, RestoreOptions{}), ErrDamaged)
	wantCode(t, p.Restore(ctx, RestoreOptions{Before: old.status().LastBackup}), ErrDamaged)
	must(t, p.Restore(ctx, RestoreOptions{AcceptDamage: true}))
	if p.chat != "monday" {
		t.Errorf("restored %q", p.chat)
	}
	must(t, p.backUpChat("wednesday"))
	nextPhone(t, drive, account, key, "wednesday")
}

func TestRestoreBefore(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	account := new(userAccount)
	p, key := firstPhone(t, drive, account)
	monday := p.status().LastBackup
	must(t, p.backUpChat("wiped"))
	wiped := p.status().LastBackup

	must(t, p.TurnOff(ctx))
	must(t, p.UnlockWithKey(ctx, key))
	wantCode(t, p.Restore(ctx, RestoreOptions{Before: monday}), ErrNoBackup)
	must(t, p.Restore(ctx, RestoreOptions{Before: wiped}))
	if !p.status().LastBackup.Equal(monday) {
		t.Errorf("Status shows %v, want %v", p.status().LastBackup, monday)
	}
	must(t, p.Run(ctx))
	nextPhone(t, drive, account, key, "monday")
}

func TestAcceptDamage(t *testing.T) {
	ctx := t.Context()
	accept := RestoreOptions{AcceptDamage: true}
	intact := newCloud()
	old, key := firstPhone(t, intact, nil)
	old.addFile("video", randomText(200_000))
	must(t, old.backUpChat("tuesday"))
	tuesday := old.snapshots()[1]
	must(t, old.backUpChat(randomText(400_000)))
	newest := old.snapshots()[2]

	damaged := func(o cloudObject) *phone {
		drive := intact.copy()
		drive.damage(o)
		return unlockedPhone(t, drive, nil, key)
	}

	t.Run("file", func(t *testing.T) {
		p := damaged(intact.named(backuptest.PackDir)[1])
		wantCode(t, p.Restore(ctx, RestoreOptions{}), ErrDamaged, "video")
		must(t, p.Restore(ctx, accept))
		if p.chat != old.chat || !maps.Equal(p.files(), map[string]string{"photo": "beach"}) {
			t.Errorf("restored %d files", len(p.files()))
		}
	})
	t.Run("export", func(t *testing.T) {
		p := damaged(intact.named(backuptest.PackDir)[0])
		wantCode(t, p.Restore(ctx, accept), ErrDamaged, "export")
		must(t, p.Restore(ctx, RestoreOptions{Before: newest.Time}))
	})
	t.Run("newest snapshot", func(t *testing.T) {
		p := damaged(intact.named(newest.ID)[0])
		wantCode(t, p.Restore(ctx, RestoreOptions{}), ErrDamaged)
		must(t, p.Restore(ctx, accept))
		if p.chat != "tuesday" {
			t.Errorf("restored %.20q", p.chat)
		}
	})
	t.Run("older snapshot", func(t *testing.T) {
		must(t, damaged(intact.named(tuesday.ID)[0]).Restore(ctx, RestoreOptions{}))
	})
	t.Run("full phone", func(t *testing.T) {
		need.Mounts(t)
		p := unlockedPhone(t, intact.copy(), nil, key)
		must(t, testmount.Mount("tmpfs", p.config.Files, "tmpfs", 0, "size=64k"))
		defer func() { must(t, testmount.Unmount(p.config.Files, 0)) }()
		wantCode(t, p.Restore(ctx, accept), ErrFailed, "no space")
	})
	t.Run("no Files", func(t *testing.T) {
		p := unlockedPhone(t, intact.copy(), nil, key)
		p.config.Files = ""
		p.restart()
		wantCode(t, p.Restore(ctx, accept), ErrInput)
	})
}

func TestImportComesLast(t *testing.T) {
	drive := newCloud()
	account := new(userAccount)
	old, key := firstPhone(t, drive, account)
	manifest := account.manifest
	p := unlockedPhone(t, drive, account, key)
	must(t, os.Remove(p.config.Files))

	p.onImport = func() error {
		if p.files()["photo"] != "beach" || len(drive.named(tokensFolder)) != 2 || account.manifest == manifest {
			t.Error("the files, the fencing token or the manifest are missing")
		}
		return errors.Join(os.WriteFile(filepath.Join(p.path(exportDir), "chat"), []byte("spoiled"), 0o600), io.EOF)
	}
	wantCode(t, p.Restore(t.Context(), RestoreOptions{}), ErrFailed, "Import")
	wantCode(t, old.backUpChat("old phone"), ErrNotOwner)

	p.onImport = nil
	must(t, p.Restore(t.Context(), RestoreOptions{}))
	if p.chat != "monday" {
		t.Errorf("restored %q", p.chat)
	}
}

func TestFolderIsNeitherDatabaseNorLog(t *testing.T) {
	p, _ := firstPhone(t, newCloud(), nil)
	for _, name := range []string{"travel", "travel-journal/monday", "work/plan", "work-journal"} {
		p.addFile(name, "text")
	}
	must(t, p.backUpChat("tuesday"))
}

// The backup of a newer app is no damage, so AcceptDamage does not fall back to an older one.
func TestNewerBackup(t *testing.T) {
	need.Slow(t)
	novelties := []backuptest.FormatChange{backuptest.ReadVersion, backuptest.EntryFlag, backuptest.TombstoneFormat}
	for _, novelty := range novelties {
		drive := newCloud()
		old, key := firstPhone(t, drive, nil)
		last := old.snapshots()[0]
		must(t, old.do(t.Context(), anyState, func(c *call, ctx context.Context) error {
			must(t, c.openRepo())
			_, err := backuptest.WriteNewer(ctx, c.repo, last, novelty)
			return err
		}))

		p := unlockedPhone(t, drive.copy(), nil, key)
		wantCode(t, p.Restore(t.Context(), RestoreOptions{AcceptDamage: true}), ErrOutdated, "newer coffer")
		old.makeMaintenanceDue()
		wantCode(t, old.backUpChat("tuesday"), ErrOutdated, "newer coffer")
	}
}
