//go:build linux

package appbackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"coffer/backup/backuptest"
	"coffer/backup/snapshot"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

// ticketWatcher is an account that calls asked when the vault needs a ticket.
type ticketWatcher struct {
	*userAccount
	asked func()
}

func (w ticketWatcher) Ticket(ctx context.Context, vault, owner string) (string, error) {
	w.asked()
	return w.userAccount.Ticket(ctx, vault, owner)
}

// The user remembers the password at the last try, and the drive fails at this moment. There is no eleventh try.
func TestLastTryIsNotLost(t *testing.T) {
	ctx := t.Context()
	_, drive, account := passwordPhone(t, newAppServer(t, 1))
	signOut := func() { drive.setFault(func(int) error { return ErrDenied }) }
	p := newPhone(t, drive, account)
	for left := 9; left > 0; left-- {
		wantTriesLeft(t, p, left)
	}
	p.config.Account = ticketWatcher{account, signOut}
	p.restart()
	must(t, p.UnlockWithPassword(ctx, password))

	drive.setFault(nil)
	p.config.Account = account
	p.restart()
	must(t, p.Restore(ctx, RestoreOptions{}))

	// After a backup that has succeeded, the password must work again.
	must(t, p.backUpChat("tuesday"))
	must(t, newPhone(t, drive, account).UnlockWithPassword(ctx, password))
}

// The system returns the app and StateDir to an earlier day, and the device key stays.
func TestRolledBackStateStopsBackups(t *testing.T) {
	drive := newCloud()
	account := new(userAccount)
	p, key := firstPhone(t, drive, account)
	monday := filepath.Join(t.TempDir(), "state")
	copyLiveFolder(t, p.config.StateDir, monday)
	must(t, p.backUpChat("tuesday"))

	p.config.StateDir = monday
	p.restart()
	wantCode(t, p.backUpChat("monday"), ErrNotOwner, "copy")
	wantCode(t, p.Delete(t.Context(), p.find().ID), ErrNotOwner, "copy")
	nextPhone(t, drive, account, key, "tuesday")
}

// watchedDrive calls reading before each Get of a pack.
type watchedDrive struct {
	*cloud
	reading func()
}

func (d watchedDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	for _, o := range d.named(backuptest.PackDir) {
		if o.ID == id {
			d.reading()
		}
	}
	return d.cloud.Get(ctx, id, offset, length)
}

func TestBackupDuringRestore(t *testing.T) {
	drive := newCloud()
	old, key := firstPhone(t, drive, nil)
	var once sync.Once
	var oldErr error
	backUp := func() { once.Do(func() { oldErr = old.backUpChat("tuesday") }) }

	p := unlockedPhone(t, watchedDrive{drive, backUp}, nil, key)
	wantCode(t, p.Restore(t.Context(), RestoreOptions{}), ErrBusy)
	must(t, oldErr)
	must(t, p.Restore(t.Context(), RestoreOptions{}))
	if p.chat != "tuesday" {
		t.Errorf("restored %q", p.chat)
	}
}

// racingDrive calls beforePut ahead of each upload.
type racingDrive struct {
	*cloud
	beforePut func()
}

func (d racingDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	d.beforePut()
	return d.cloud.Put(ctx, name, data)
}

// Without an account, only the drive can tell the old phone that the new one lacks its last backup.
func TestRestoreDuringBackup(t *testing.T) {
	drive := newCloud()
	old, key := firstPhone(t, drive, nil)
	p := unlockedPhone(t, drive, nil, key)
	var restoreErr error
	old.switchTo(racingDrive{drive, sync.OnceFunc(func() { restoreErr = p.Restore(t.Context(), RestoreOptions{}) })})

	wantCode(t, old.backUpChat("tuesday"), ErrNotOwner)
	must(t, restoreErr)
}

func TestResume(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	account := new(userAccount)
	p, key := firstPhone(t, drive, account)
	offAndOn := func() error {
		must(t, p.TurnOff(ctx))
		must(t, p.UnlockWithKey(ctx, key))
		return p.Resume(ctx)
	}

	before := p.status().LastBackup
	p.chat = "tuesday"
	must(t, offAndOn())
	if got := p.status().LastBackup; !got.Equal(before) {
		t.Errorf("Status shows %v, want %v", got, before)
	}
	must(t, p.Run(ctx))

	// A reinstalled app may still have its device key, but has no data.
	reinstalled := newPhone(t, drive, account)
	reinstalled.config.DeviceKey = p.config.DeviceKey
	reinstalled.restart()
	must(t, reinstalled.UnlockWithKey(ctx, key))
	wantCode(t, reinstalled.Resume(ctx), ErrNotOwner)

	nextPhone(t, drive, account, key, "tuesday")
	wantCode(t, offAndOn(), ErrNotOwner)
	must(t, p.Restore(ctx, RestoreOptions{}))
}

// slowDeleter takes a second for each deletion.
type slowDeleter struct{ *cloud }

func (d slowDeleter) Delete(ctx context.Context, id string) error {
	time.Sleep(time.Second)
	return d.cloud.Delete(ctx, id)
}

func TestDeleteIsParallel(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, slowDeleter{drive}, nil)
		pack := drive.named(backuptest.PackDir)[0]
		for i := range 200 {
			drive.Put(t.Context(), fmt.Sprint(pack.Name, i), pack.data)
		}

		start := time.Now()
		must(t, p.Delete(t.Context(), p.find().ID))
		if left := len(drive.named("repo/")); left > 0 || time.Since(start) > time.Minute {
			t.Errorf("%d objects are left after %v", left, time.Since(start))
		}
	})
}

func TestWrittenKeyOutlastsDeleteOfOldBackup(t *testing.T) {
	ctx := t.Context()
	drive := newCloud()
	firstPhone(t, drive, nil)
	p := newPhone(t, drive, nil)
	key, err := p.NewKey(ctx)
	must(t, err)

	wantCode(t, p.TurnOnWithKey(ctx, key), ErrExists)
	must(t, p.Delete(ctx, p.find().ID))
	must(t, p.TurnOnWithKey(ctx, key))
}

// The user sets the clock a year ahead, for a game. For the phone, its first backup is now a year old.
func TestWrongClockKeepsBackupsOfEarlierPhone(t *testing.T) {
	drive := newCloud()
	_, key := firstPhone(t, drive, nil)
	p := nextPhone(t, drive, nil, key, "monday")
	must(t, p.backUpChat("tuesday"))
	must(t, p.do(t.Context(), On, func(c *call, _ context.Context) error {
		c.FirstBackup = c.FirstBackup.Add(-365 * day)
		c.LastMaintenance = time.Time{}
		return c.save()
	}))

	must(t, p.backUpChat("wednesday"))
	if oldest := p.snapshots()[0]; !strings.HasPrefix(oldest.Host, "00000001-") {
		t.Error("the backup of the earlier phone is gone")
	}
}

// Maintenance has given up a file of an older export. The other files alone are no consistent copy.
func TestPartialExportIsNeverImported(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		p.onExport = func(dir string) error {
			must(t, os.WriteFile(filepath.Join(dir, "chat"), []byte("monday"), 0o600))
			return os.WriteFile(filepath.Join(dir, "contacts"), randomBytes(200_000), 0o600)
		}
		must(t, p.Run(t.Context()))
		drive.lose(drive.named(backuptest.PackDir)[0])

		time.Sleep(day)
		before := time.Now()
		wantCode(t, p.Run(t.Context()), ErrDamaged, "older backups")
		time.Sleep(giveUpAfter)
		must(t, p.Run(t.Context()))
		next := unlockedPhone(t, drive, nil, key)
		wantCode(t, next.Restore(t.Context(), RestoreOptions{Before: before, AcceptDamage: true}), ErrDamaged)
		nextPhone(t, drive, nil, key, "monday")
	})
}

// crashingDrive calls die instead of returning a large range.
type crashingDrive struct {
	*cloud
	die func()
}

func (d crashingDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	if length < 100_000 {
		return d.cloud.Get(ctx, id, offset, length)
	}
	d.die()
	return nil, ErrDenied
}

// A restore never replaces a file. So a file that has lost its content in a power cut would stay empty for ever.
func TestPowerCutDuringRestore(t *testing.T) {
	need.Disks(t)
	drive := newCloud()
	old, key := firstPhone(t, drive, nil)
	old.addFile("video", randomText(1<<20))
	must(t, old.backUpChat("tuesday"))

	dir := t.TempDir()
	disk := filepath.Join(dir, "disk")
	testuser.Shell(t, dir, "mkdir disk; truncate -s 16M image; mkfs.ext4 -q image; mount -o loop image disk")
	defer testuser.Shell(t, dir, "umount -l disk")
	p := unlockedPhone(t, drive, nil, key)
	p.config.Files = filepath.Join(disk, "media")
	p.config.Drive = crashingDrive{drive, sync.OnceFunc(func() {
		for unix.Access(filepath.Join(p.config.Files, "photo"), unix.F_OK) != nil {
			time.Sleep(time.Millisecond)
		}
		cutPower(t, disk, flushJournal)
	})}
	p.restart()

	// The restore reads ahead, so either the drive or the disk fails first.
	err := p.Restore(t.Context(), RestoreOptions{})
	if errors.Is(err, ErrFailed) {
		wantCode(t, err, ErrFailed, unix.EIO.Error())
	} else {
		wantCode(t, err, ErrDenied)
	}

	restorePower(t, dir)
	p.config.Drive = drive
	p.restart()
	must(t, p.Restore(t.Context(), RestoreOptions{}))
	if photo := p.files()["photo"]; photo != "beach" {
		t.Errorf("the photo contains %q", photo)
	}
}

func TestPowerCutAfterTurnOff(t *testing.T) {
	need.Disks(t)
	dir := t.TempDir()
	disk := filepath.Join(dir, "disk")
	testuser.Shell(t, dir, "mkdir disk; truncate -s 16M image; mkfs.ext4 -q image; mount -o loop image disk")
	defer testuser.Shell(t, dir, "umount -l disk")
	p := newPhone(t, newCloud(), nil)
	p.config.StateDir = filepath.Join(disk, "state")
	p.restart()
	p.turnOn()

	must(t, p.TurnOff(t.Context()))
	cutPower(t, disk, flushNothing)
	restorePower(t, dir)
	if state := p.status().State; state != Off {
		t.Errorf("the state is %q", state)
	}
}

// restorePower mounts the disk in dir again. It mounts a copy, because the mount namespace of another test may keep the
// stopped file system alive. For the same image, mount would return that file system.
func restorePower(t *testing.T, dir string) {
	t.Helper()
	must(t, testmount.Unmount(filepath.Join(dir, "disk"), 0))
	testuser.Shell(t, dir, "cp image copy; mount -o loop copy disk")
}

// The values of flush in cutPower.
const (
	flushJournal = 1 // the journal reaches the disk, but the content of files does not
	flushNothing = 2
)

// cutPower stops an ext4 file system.
func cutPower(t *testing.T, disk string, flush int) {
	const shutdown = 0x8004587d
	top, err := os.Open(disk)
	if err == nil {
		defer top.Close()
		err = unix.IoctlSetPointerInt(int(top.Fd()), shutdown, flush)
	}
	if err != nil {
		t.Error(err)
	}
}

// The backups of a previous phone expire only a month after this phone's first one, and never while files are pending.
func TestWhenPreviousPhonesExpire(t *testing.T) {
	const earlier, own, later = "00000001-0000000000000000", "00000002-0000000000000000", "00000003-0000000000000000"
	var all []*snapshot.Snapshot
	for _, token := range []string{earlier, own, later} {
		all = append(all, &snapshot.Snapshot{ID: token, Host: token, Source: sourcePath})
	}
	longAgo := time.Now().Add(-31 * day)
	for _, test := range []struct {
		name        string
		firstBackup time.Time
		pending     bool
		want        []string
	}{
		{"no backup yet", time.Time{}, false, nil},
		{"too early", time.Now().Add(-29 * day), false, nil},
		{"files are pending", longAgo, true, nil},
		{"after a month", longAgo, false, []string{earlier}},
	} {
		c := new(call)
		c.Token = own
		c.FirstBackup = test.firstBackup
		if test.pending {
			c.PendingRestore.Token = earlier
		}
		if got := c.expiredOfPreviousPhones(all); !slices.Equal(got, test.want) {
			t.Errorf("%s: %q expire", test.name, got)
		}
	}
}

// A phone stops only for a newer backup. An older one may seem the newest because this phone's profile is lost.
func TestWhichBackupReplacesOwn(t *testing.T) {
	own := keyring.Profile{Repository: seal.NewID(), Created: time.Now()}
	older := keyring.Profile{Repository: seal.NewID(), Created: own.Created.Add(-time.Hour)}
	newer := keyring.Profile{Repository: seal.NewID(), Created: own.Created.Add(time.Hour)}
	must(t, checkNotReplaced(own, older, true))
	wantCode(t, checkNotReplaced(own, older, false), ErrNoBackup)
	wantCode(t, checkNotReplaced(own, newer, true), ErrNotOwner)
}
