//go:build linux

package appbackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"coffer/backup/backuptest"
	"coffer/backup/tree"
	"coffer/internal/sleep"
	"coffer/test/need"
)

func TestRestoreNeedsNoUpload(t *testing.T) {
	for _, c := range []struct {
		refusal error
		code    Code
	}{{ErrFull, ErrFull}, {ErrDenied, ErrDenied}, {errNoNetwork, ErrOffline}} {
		withFakeClock(t, func(t *testing.T) {
			drive := newCloud()
			old, key := firstPhone(t, drive, nil)
			p := unlockedPhone(t, brokenDrive{cloud: drive, putErr: c.refusal}, nil, key)
			must(t, p.Restore(t.Context(), RestoreOptions{PostponeFiles: true}))
			must(t, p.RestoreFiles(t.Context(), false))
			wantFiles(t, p, old.files())
			if p.chat != "monday" || !p.status().TakeoverPending {
				t.Fatalf("restored %q: %+v", p.chat, p.status())
			}
			wantCode(t, p.backUpChat("tuesday"), c.code)

			// The token must not end up in a drive without the backup.
			p.config.Drive = newCloud()
			p.restart()
			wantCode(t, p.backUpChat("tuesday"), ErrNoBackup)

			must(t, old.backUpChat("old phone"))
			p.config.Drive = drive
			p.restart()
			must(t, p.backUpChat("tuesday"))
			wantCode(t, old.backUpChat("old phone"), ErrNotOwner)
			if p.status().TakeoverPending {
				t.Error("the takeover is still pending")
			}
			nextPhone(t, drive, nil, key, "tuesday")
		})
	}
}

func TestPendingTakeoverYieldsToLaterPhone(t *testing.T) {
	drive := newCloud()
	account := new(userAccount)
	old, key := firstPhone(t, drive, account)
	p := nextPhone(t, brokenDrive{cloud: drive, putErr: ErrFull}, account, key, "monday")
	wantCode(t, old.backUpChat("old phone"), ErrNotOwner)

	nextPhone(t, drive, account, key, "monday")
	p.config.Drive = drive
	p.restart()
	wantCode(t, p.backUpChat("tuesday"), ErrNotOwner)
}

// exactlyFullDrive is full to the last byte once it has refused a large object, as if the earlier ones had fitted
// exactly.
type exactlyFullDrive struct{ *cloud }

func (d exactlyFullDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	id, err := d.cloud.Put(ctx, name, data)
	if errors.Is(err, ErrFull) && len(data) > 1<<20 {
		d.setFreeSpace(0)
	}
	return id, err
}

func TestOversizedVideoDoesNotBlockBackup(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, exactlyFullDrive{drive}, nil)
		drive.setFreeSpace(6 << 20)
		p.addFile("a/video", randomText(10<<20))

		for night := range 6 {
			time.Sleep(day)
			p.addFile(fmt.Sprint("b/photo ", night), randomText(30_000))
			wantCode(t, p.backUpChat(fmt.Sprint("night ", night)), ErrFull, "the export is stored")
			wantMissing(t, p, "a/video")

			next := nextPhone(t, drive.copy(), nil, key, p.chat)
			wantMissing(t, next, "a/video")
			want := p.files()
			delete(want, "a/video")
			wantFiles(t, next, want)
		}

		drive.setFreeSpace(11 << 20)
		must(t, p.backUpChat("more room"))
		wantMissing(t, p)
		wantFiles(t, nextPhone(t, drive, nil, key, "more room"), p.files())
	})
}

// Dropping the earlier exports would not make the video fit. Dropping the snapshots with a deleted file might.
func TestOversizedVideoKeepsSnapshots(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		drive.setFreeSpace(1 << 20)
		p.addFile("video", randomText(5<<20))

		time.Sleep(day)
		tuesday := time.Now()
		p.addFile("deleted", "hill")
		wantCode(t, p.backUpChat("tuesday"), ErrFull)
		time.Sleep(day)
		wednesday := time.Now()
		must(t, os.Remove(filepath.Join(p.config.Files, "deleted")))
		wantCode(t, p.backUpChat("wednesday"), ErrFull)

		for _, before := range []time.Time{tuesday, wednesday} {
			if earlier, err := restoredBefore(t, drive.copy(), key, before); err != nil || earlier.chat != "monday" {
				t.Errorf("restored %q: %v", earlier.chat, err)
			}
		}
	})
}

// slowClockDrive is a drive whose clock has fallen behind the phone's by a month at the given time.
type slowClockDrive struct {
	*cloud
	since time.Time
}

func (d slowClockDrive) List(ctx context.Context) ([]Object, error) {
	all, err := d.cloud.List(ctx)
	for i, o := range all {
		if o.Time.After(d.since) {
			all[i].Time = o.Time.Add(-30 * day)
		}
	}
	return all, err
}

func TestClockJumpKeepsSnapshots(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, slowClockDrive{drive, time.Now().Add(time.Hour)}, nil)
		time.Sleep(31 * day)
		jumped := time.Now()
		for range 3 {
			must(t, p.backUpChat(time.Now().String()))
			time.Sleep(day)
		}
		if earlier, err := restoredBefore(t, drive, key, jumped); err != nil || earlier.chat != "monday" {
			t.Errorf("restored %q: %v", earlier.chat, err)
		}
	})
}

// The app copies a video to another folder and deletes the original, which changes its timestamp.
func TestMovedVideoSurvivesFullDrive(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		video := randomText(5 << 20)
		p.addFile("old/video", video)
		must(t, p.backUpChat("tuesday"))

		drive.setFreeSpace(1 << 20)
		must(t, os.RemoveAll(filepath.Join(p.config.Files, "old")))
		p.addFile("new/video", video)
		must(t, os.Chtimes(filepath.Join(p.config.Files, "new/video"), time.Time{}, time.Unix(1e9, 0)))
		time.Sleep(day)
		must(t, p.backUpChat("wednesday"))
		wantFiles(t, nextPhone(t, drive, nil, key, "wednesday"), p.files())
	})
}

// A video is backed up while it is half downloaded, and the whole one does not fit.
func TestOutdatedFileCountsAsMissing(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _ := firstPhone(t, drive, nil)
		p.addFile("video", "the first half")
		must(t, p.backUpChat("tuesday"))

		drive.setFreeSpace(1 << 20)
		p.addFile("video", randomText(5<<20))
		wantCode(t, p.backUpChat("wednesday"), ErrFull)
		wantMissing(t, p, "video")
	})
}

// The new phone cannot write its token, so the old one goes on and deletes the snapshot that is being restored.
func TestPendingFilesAfterOldPhoneDeletesSnapshot(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		old, key := firstPhone(t, drive, nil)
		p := unlockedPhone(t, brokenDrive{cloud: drive, putErr: ErrFull}, nil, key)
		must(t, p.Restore(t.Context(), RestoreOptions{PostponeFiles: true}))
		for range 4 {
			time.Sleep(4 * day)
			must(t, old.backUpChat("old phone"))
		}

		p.config.Drive = drive
		p.restart()
		wantCode(t, p.RestoreFiles(t.Context(), false), ErrDamaged)

		// The newest snapshot is now one without the files.
		wantCode(t, p.backUpChat("new phone"), ErrDamaged)
		must(t, p.RestoreFiles(t.Context(), true))
		wantFiles(t, p, old.files())
	})
}

// The first backup is interrupted as soon as it uploads media.
func TestExportIsRestorableFirst(t *testing.T) {
	drive := newCloud()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	p := newPhone(t, interruptingDrive{drive, cancel}, nil)
	p.chat = "monday"
	p.addFile("photo", "beach")
	p.addFile("album/video", randomText(5<<20))
	key := p.turnOn()

	wantCode(t, p.Run(ctx), ErrCanceled)
	if p.status().LastBackup.IsZero() {
		t.Error("Status does not show the export")
	}
	wantMissing(t, p, "album/video")
	wantMissing(t, nextPhone(t, drive, nil, key, "monday"), "album/video")
}

func TestRoundsShareTheirTime(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	p.addFile("video", randomText(5<<20))
	must(t, p.backUpChat("wiped"))

	earlier, err := restoredBefore(t, drive, key, p.status().LastBackup)
	if err != nil || earlier.chat != "monday" {
		t.Errorf("restored %q: %v", earlier.chat, err)
	}
}

// Other apps have filled the drive to the last byte, and the new export is too large for the reserve.
func TestDeletingFreesSpace(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		drive.listingLag = lagBy(50 * time.Minute)
		account := new(userAccount)
		p, key := firstPhone(t, drive, account)
		p.addFile("video", randomText(10<<20))
		p.addFile("kept", randomText(100_000))
		must(t, p.backUpChat("tuesday"))
		drive.setFreeSpace(0)

		large := randomText(800_000)
		time.Sleep(day)
		wantCode(t, p.backUpChat(large), ErrFull)
		drive.setFreeSpace(0)
		must(t, os.Remove(filepath.Join(p.config.Files, "video")))
		must(t, os.Rename(filepath.Join(p.config.Files, "kept"), filepath.Join(p.config.Files, "renamed")))

		// The first night marks the data, and the third one deletes it.
		for range 3 {
			time.Sleep(day)
			wantCode(t, p.backUpChat(large), ErrFull)
			next := nextPhone(t, drive.copy(), &userAccount{manifest: account.manifest}, key, "tuesday")
			wantFiles(t, next, map[string]string{"photo": "beach", "kept": p.files()["renamed"]})
		}
		if len(drive.named(reserveFolder)) == 0 {
			t.Error("nothing is reserved for the next deletion")
		}

		time.Sleep(day)
		must(t, p.backUpChat(large))
		wantFiles(t, nextPhone(t, drive.copy(), nil, key, large), p.files())
	})
}

// A full drive keeps only the newest snapshot, so that one must have the files that the app has moved.
func TestFullDriveKeepsRenamedFiles(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		p.addFile("video", randomText(5<<20))
		must(t, p.backUpChat("tuesday"))
		drive.setFreeSpace(0)
		must(t, os.Rename(filepath.Join(p.config.Files, "video"), filepath.Join(p.config.Files, "renamed")))

		for range 5 {
			time.Sleep(day)
			wantCode(t, p.backUpChat(time.Now().String()), ErrFull, "the export is stored")
		}
		wantFiles(t, nextPhone(t, drive, nil, key, p.chat), p.files())
	})
}

func TestFullDriveKeepsLastRestorableExport(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		time.Sleep(2 * time.Hour)
		must(t, p.backUpChat(randomText(50_000)))
		damaged := p.status().LastBackup
		drive.lose(drive.named(backuptest.PackDir)[0])
		drive.setFreeSpace(0)

		for range 5 {
			time.Sleep(day)
			if err := p.backUpChat(randomText(1 << 20)); err == nil {
				t.Fatal("the drive is not full")
			}
		}
		if earlier, err := restoredBefore(t, drive, key, damaged); err != nil || earlier.chat != "monday" {
			t.Errorf("restored %.20q: %v", earlier.chat, err)
		}
	})
}

func TestFullDriveKeepsPreviousPhone(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		_, key := firstPhone(t, drive, nil)
		time.Sleep(day)
		changed := time.Now()
		p := nextPhone(t, drive, nil, key, "monday")
		must(t, os.Remove(filepath.Join(p.config.Files, "photo")))
		drive.setFreeSpace(0)

		for range 4 {
			wantCode(t, p.backUpChat(time.Now().String()), ErrFull)
			time.Sleep(day)
		}
		old, err := restoredBefore(t, drive, key, changed)
		must(t, err)
		wantFiles(t, old, map[string]string{"photo": "beach"})
	})
}

// Days without a backup count, too.
func TestRetentionIsMeasuredInTime(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, key := firstPhone(t, drive, nil)
		p.config.Retention = 3 * day
		p.restart()

		time.Sleep(2 * day)
		deleted := time.Now()
		must(t, p.backUpChat("the message has disappeared"))
		_, err := restoredBefore(t, drive, key, deleted)
		must(t, err)

		time.Sleep(2 * day)
		must(t, p.backUpChat("later"))
		_, err = restoredBefore(t, drive, key, deleted)
		wantCode(t, err, ErrNoBackup)
	})
}

// interruptingDrive calls end instead of uploading an object of more than a megabyte.
type interruptingDrive struct {
	*cloud
	end func()
}

func (d interruptingDrive) Put(ctx context.Context, name string, data []byte) (string, error) {
	if len(data) > 1<<20 {
		d.end()
	}
	return d.cloud.Put(ctx, name, data)
}

// slowDrive downloads a megabyte a second, one range after the other.
type slowDrive struct {
	*cloud
	line chan struct{}
}

func (d slowDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	d.line <- struct{}{}
	defer func() { <-d.line }()
	sleep.For(ctx, time.Duration(length)*time.Microsecond)
	return d.cloud.Get(ctx, id, offset, length)
}

// inShortTasks repeats a call, which the system cancels after six seconds, and calls between after each cancellation.
func inShortTasks(t *testing.T, call func(context.Context) error, between func()) {
	t.Helper()
	for task := range 8 {
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		err := call(ctx)
		cancel()
		if err == nil && task == 0 {
			t.Fatal("one task was enough")
		}
		if err == nil {
			return
		}
		wantCode(t, err, ErrCanceled)
		between()
	}
	t.Fatal("eight tasks were not enough")
}

func TestDownloadsResume(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		old, key := firstPhone(t, drive, nil)
		old.addFile("a video", randomText(13<<20))
		must(t, old.backUpChat("tuesday"))
		old.addFile("later photo", "hill")

		// A database with a log takes another path through the restore than the video.
		old.onExport = func(dir string) error {
			must(t, os.WriteFile(filepath.Join(dir, "chat-wal"), []byte("\x37\x7f\x06\x82"), 0o600))
			return os.WriteFile(filepath.Join(dir, "chat"), []byte(old.chat), 0o600)
		}
		must(t, old.backUpChat("SQLite format 3\x00"+randomText(9<<20-16)))

		p := unlockedPhone(t, slowDrive{drive, make(chan struct{}, 1)}, nil, key)
		restore := func(ctx context.Context) error { return p.Restore(ctx, RestoreOptions{PostponeFiles: true}) }
		inShortTasks(t, restore, func() {})
		if p.chat != old.chat {
			t.Fatal("the export differs")
		}

		// A power cut has spoiled the start of the partial download, and one for a deleted file is left over.
		p.addFile(tree.TemporaryPrefix+"stale", "x")
		spoil := sync.OnceFunc(func() {
			partial, _ := filepath.Glob(filepath.Join(p.config.Files, tree.TemporaryPrefix+"????????????????"))
			if len(partial) != 1 {
				t.Fatalf("the partial downloads are %q", partial)
			}
			file, err := os.OpenFile(partial[0], os.O_WRONLY, 0)
			must(t, err)
			defer file.Close()
			for at := int64(0); at < 13<<20; at += 3 << 20 {
				_, err = file.WriteAt([]byte("spoiled"), at)
				must(t, err)
			}
		})
		inShortTasks(t, func(ctx context.Context) error { return p.RestoreFiles(ctx, false) }, func() {
			if p.files()["later photo"] != "hill" {
				t.Error("the video holds up the photo")
			}
			spoil()
		})
		wantFiles(t, p, old.files())
	})
}

// A full drive gives up only files that the app has deleted, not those that may have moved or are yet to be restored.
func TestWhichFilesArePurged(t *testing.T) {
	drive := newCloud()
	p, key := firstPhone(t, drive, nil)
	p.addFile("deleted", "no longer needed")
	p.addFile("moved", "still here")
	must(t, p.backUpChat("tuesday"))
	saved := p.files()
	must(t, os.Remove(filepath.Join(p.config.Files, "deleted")))
	must(t, os.Rename(filepath.Join(p.config.Files, "moved"), filepath.Join(p.config.Files, "renamed")))

	for _, pending := range []bool{true, false} {
		must(t, p.do(t.Context(), On, func(c *call, ctx context.Context) error {
			if pending {
				c.PendingRestore.Token = c.Token
			}
			must(t, c.openRepo())
			all, err := c.phoneSnapshots(ctx)
			must(t, err)
			return c.purgeDeletedFiles(ctx, all[len(all)-1])
		}))
		if !pending {
			delete(saved, "deleted")
		}
		wantFiles(t, nextPhone(t, drive.copy(), nil, key, "tuesday"), saved)
	}
}
