package appbackup

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"coffer/test/need"
)

// phoneWithPendingFiles has restored the chat of a phone with a video in an album, but none of its files.
func phoneWithPendingFiles(t *testing.T, drive *cloud) (p *phone, key string, files map[string]string) {
	old, key := firstPhone(t, drive, nil)
	old.addFile("2026/summer/video", randomText(1<<20))
	must(t, old.backUpChat("tuesday"))

	p = unlockedPhone(t, drive, nil, key)
	must(t, p.Restore(t.Context(), RestoreOptions{PostponeFiles: true}))
	if status := p.status(); p.chat != "tuesday" || status.State != On || !status.FilesPending || len(p.files()) > 0 {
		t.Fatalf("restored %q and %d files: %+v", p.chat, len(p.files()), status)
	}
	return p, key, old.files()
}

func wantFiles(t *testing.T, p *phone, want map[string]string) {
	t.Helper()
	if got := p.files(); !maps.Equal(got, want) {
		t.Fatalf("the phone has %d files, want %d with the right content", len(got), len(want))
	}
}

// countingDrive counts the bytes that are downloaded.
type countingDrive struct {
	*cloud
	read atomic.Int64
}

func (d *countingDrive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	d.read.Add(length)
	return d.cloud.Get(ctx, id, offset, length)
}

func TestBackupsCarryPendingFiles(t *testing.T) {
	drive := newCloud()
	p, key, want := phoneWithPendingFiles(t, drive)
	counting := &countingDrive{cloud: drive}
	p.config.Drive = counting
	p.restart()

	p.addFile("2026/new", "sunset")
	p.addFile("photo", "the phone's own version")
	maps.Copy(want, p.files())
	uploaded := drive.uploaded
	must(t, p.backUpChat("wednesday"))
	if sent, read := drive.uploaded-uploaded, counting.read.Load(); sent > 100_000 || read > 100_000 {
		t.Errorf("carrying the video over has sent %d bytes, and read %d", sent, read)
	}

	probe := unlockedPhone(t, drive.copy(), nil, key)
	must(t, probe.Restore(t.Context(), RestoreOptions{}))
	wantFiles(t, probe, want)

	wantCode(t, p.Delete(t.Context(), p.find().ID), ErrState, "RestoreFiles")
	must(t, p.RestoreFiles(t.Context(), false))
	wantFiles(t, p, want)
	if p.status().FilesPending {
		t.Error("the files are still pending")
	}
}

func TestPendingFilesOutlastPrunesAndInterruptions(t *testing.T) {
	need.Slow(t)
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _, want := phoneWithPendingFiles(t, drive)
		for range 6 {
			must(t, p.backUpChat(time.Now().String()))
			time.Sleep(15 * day)
		}

		for request := 1; p.status().FilesPending; request++ {
			drive.setFault(offlineFrom(request))
			if err := p.RestoreFiles(t.Context(), true); err != nil {
				wantCode(t, err, ErrOffline)
			}
		}
		wantFiles(t, p, want)
	})
}

func TestLostPendingFilesAreReported(t *testing.T) {
	drive := newCloud()
	p, _, _ := phoneWithPendingFiles(t, drive)

	p.config.Drive = newCloud()
	p.restart()
	wantCode(t, p.RestoreFiles(t.Context(), true), ErrNoBackup)
	p.config.Drive = drive
	p.restart()

	drive.damage(drive.named("packs/")[0])
	wantCode(t, p.RestoreFiles(t.Context(), false), ErrDamaged, "video")
	if !p.status().FilesPending {
		t.Error("the video was given up without consent")
	}
	must(t, p.RestoreFiles(t.Context(), true))
	wantFiles(t, p, map[string]string{"photo": "beach"})
	must(t, p.backUpChat("wednesday"))
}

func TestPendingFilesAfterSnapshotIsLost(t *testing.T) {
	drive := newCloud()
	p, _, want := phoneWithPendingFiles(t, drive)
	earlier := drive.named("snapshots/")
	must(t, p.backUpChat("wednesday"))
	for _, o := range earlier {
		drive.lose(o)
	}
	must(t, p.RestoreFiles(t.Context(), false))
	wantFiles(t, p, want)
}

// The omitted pack has the folders too, so the phone knows the names of the files only if it has cached them.
func TestOnlyTheUserGivesUpPendingFiles(t *testing.T) {
	for _, cached := range []bool{false, true} {
		withFakeClock(t, func(t *testing.T) {
			drive := newCloud()
			p, _, want := phoneWithPendingFiles(t, drive)
			if cached {
				must(t, p.backUpChat("tuesday"))
			}

			drive.omit(drive.named("packs/")[0])
			for range 3 {
				time.Sleep(giveUpAfter)
				wantCode(t, p.backUpChat("wednesday"), ErrDamaged)
				if cached {
					wantMissing(t, p, "2026/summer/video")
				}
			}
			wantCode(t, p.RestoreFiles(t.Context(), false), ErrDamaged)

			drive.omit()
			must(t, p.RestoreFiles(t.Context(), false))
			wantFiles(t, p, want)
		})
	}
}

func TestPendingFilesOutlastUnlistedSnapshots(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		p, _, want := phoneWithPendingFiles(t, drive)
		drive.omit(drive.named("snapshots/")...)
		for range 6 {
			time.Sleep(day)
			wantCode(t, p.backUpChat("wednesday"), ErrDamaged)
		}

		drive.omit()
		must(t, p.RestoreFiles(t.Context(), false))
		wantFiles(t, p, want)
	})
}

// The second phone is lost after a night in which it could not even learn the names of its pending files.
func TestRestoreReportsUnlistedPendingFiles(t *testing.T) {
	for _, folder := range []string{"snapshots/", "packs/"} {
		withFakeClock(t, func(t *testing.T) {
			drive := newCloud()
			p, key, want := phoneWithPendingFiles(t, drive)
			time.Sleep(day)
			night := time.Now()
			p.addFile("new", "selfie")
			drive.omit(drive.named(folder)...)
			wantCode(t, p.backUpChat("wednesday"), ErrDamaged)

			third := unlockedPhone(t, drive.copy(), nil, key)
			wantCode(t, third.Restore(t.Context(), RestoreOptions{}), ErrDamaged, "could not list")
			must(t, third.Restore(t.Context(), RestoreOptions{AcceptDamage: true}))

			earlier, err := restoredBefore(t, drive, key, night)
			must(t, err)
			wantFiles(t, earlier, want)
		})
	}
}

// A user has gone back to the day before they deleted a video, and the listings of a few nights omit that day's snapshot.
func TestLaterSnapshotDoesNotReplaceUnlistedOne(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		drive := newCloud()
		old, key := firstPhone(t, drive, nil)
		old.addFile("video", "beach")
		must(t, old.backUpChat("tuesday"))
		want, earlier := old.files(), drive.named("snapshots/")

		time.Sleep(day)
		deleted := time.Now()
		must(t, os.Remove(filepath.Join(old.config.Files, "video")))
		must(t, old.backUpChat("wednesday"))

		p := unlockedPhone(t, drive, nil, key)
		must(t, p.Restore(t.Context(), RestoreOptions{Before: deleted, PostponeFiles: true}))
		drive.omit(earlier...)
		for range 4 {
			wantCode(t, p.RestoreFiles(t.Context(), false), ErrDamaged)
			wantCode(t, p.backUpChat("thursday"), ErrDamaged)
			time.Sleep(day)
		}

		drive.omit()
		must(t, p.RestoreFiles(t.Context(), false))
		wantFiles(t, p, want)
	})
}
