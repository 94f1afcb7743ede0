package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testmount"
	"coffer/test/testuser"
)

const videoSize = 8 << 20

// withOldVideo returns a person whose small disk holds a deleted video, and a function that fills this disk.
func withOldVideo(t *testing.T) (p *testUser, fill func(leave string)) {
	need.Slow(t)
	need.Mounts(t)
	p = newTestUser(t)
	disk := filepath.Join(t.TempDir(), "Full")
	p.check(os.Mkdir(disk, 0o700))
	p.check(testmount.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"))
	t.Cleanup(func() { p.check(testmount.Unmount(disk, testmount.Detach)) })

	p.run(exitOK, "setup", "--yes", "--target", disk, "--paper-key", filepath.Join(t.TempDir(), "key"))
	p.saveLetter("first")
	p.write("videos/old", string(noiseOf(1, videoSize)))
	p.saveLetter("second")
	p.check(os.Remove(p.path("videos/old")))
	p.saveLetter("third")

	return p, func(leave string) {
		testuser.Shell(t, disk, "cat /dev/zero >filler || true; truncate -s -"+leave+" filler")
	}
}

func TestFullDiskIsForecast(t *testing.T) {
	p, _ := withOldVideo(t)

	// Ten days ago, the disk had a third more room.
	p.check(p.open().Targets()[0].Update(func(s *machine.State) {
		then := machine.Sample{Time: time.Now().AddDate(0, 0, -10).Unix(), Free: s.Trend.Last.Free * 4 / 3}
		s.Trend = machine.Trend{Start: then, Next: then, Last: then}
	}))
	p.wantOutput("will be full in about 4 weeks", exitOK, "backup")
	p.startService()
	p.run(exitOK, "backup")
	p.wantOutput("will be full in about 4 weeks", exitOK, "status")
}

func TestFullDiskAppliesRetention(t *testing.T) {
	p, fill := withOldVideo(t)
	fill("0")
	p.write("videos/new", string(noiseOf(2, videoSize/2)))
	p.wantOutput("is full", exitFailed, "backup")
	if ids := p.backupIDs("Full"); len(ids) != 3 {
		t.Fatalf("of three backups that the policy keeps, %d are left", len(ids))
	}

	p.keepOnlyLastBackup()
	p.run(exitOK, "backup")
	p.run(exitOK, "check")
}

func TestFullDiskDeletesNothingDuringAlert(t *testing.T) {
	p, fill := withOldVideo(t)
	for i := range lostPhotos {
		p.write(photoName(i), strings.Repeat("a photo ", 40+i))
	}
	p.run(exitOK, "backup")
	p.encryptAlbum()
	p.wantOutput("ransomware", exitOK, "backup")
	before := p.backupIDs("Full")

	fill("0")
	p.keepOnlyLastBackup()
	p.write("letter", "fourth")
	p.wantOutput("is full", exitFailed, "backup")
	p.wantOutput("alert is open", exitFailed, "room")
	p.wantOutput("alert is open", exitFailed, "purge", "videos", "--yes")
	if after := p.backupIDs("Full"); !slices.Equal(after, before) {
		t.Errorf("the backups were %v, and are %v", before, after)
	}
}

func TestFullDiskSavesWhatFits(t *testing.T) {
	p, fill := withOldVideo(t)
	complete := p.backupIDs("Full")[0]
	fill("6M")
	p.write("videos/new", string(noiseOf(2, 3*videoSize)))
	p.write("draft", "only in an incomplete backup")
	p.wantOutput("~/videos/new: the target has no room", exitIncomplete, "backup")

	// Later backups and their prunes must not discard the incomplete one like a checkpoint.
	p.check(os.Remove(p.path("draft")))
	for _, text := range []string{"fourth", "fifth", "sixth"} {
		p.write("letter", text)
		p.run(exitIncomplete, "backup")
	}
	p.wantOutput("only in an incomplete backup", exitOK, "restore", "~/draft", "--to", "-")
	p.wantOutput("videos/new", exitIncomplete, "restore", "~", "--to", t.TempDir())

	p.keepOnlyLastBackup()
	choices := p.run(exitOK, "room")
	if move := strings.Index(choices, "bigger disk"); move < 0 || move > strings.Index(choices, "expired backup") {
		t.Errorf("a full target should offer a bigger disk, and then its expired backups:\n%s", choices)
	}
	p.wantOutput("2 backups kept", exitOK, "forget", "--now")
	p.wantOutput("sixth", exitOK, "restore", "~/letter", "--to", "-")
	p.wantOutput("third", exitOK, "restore", "~/letter", "--at", complete, "--to", "-")
	p.run(exitOK, "check")
}

func TestServiceOnFullDiskShowsEarlierBackups(t *testing.T) {
	p, fill := withOldVideo(t)
	complete := p.backupIDs("Full")[0]
	fill("6M")
	p.write("videos/new", string(noiseOf(2, videoSize)))
	p.startService()
	p.run(exitIncomplete, "backup")
	p.wantOutput("is full", exitFailed, "status")

	out, _ := p.command("status", "--json").Output()
	var got statusResult
	p.check(json.Unmarshal(out, &got))
	folder, target := got.Service.Folders[0], got.Service.Targets[0]
	if folder.Saved.IsZero() || target.Saved.IsZero() || !strings.HasPrefix(target.Backups[0].Snapshot, complete) {
		t.Errorf("the status lacks the backup %s:\n%s", complete, out)
	}
}

func TestOutdatedFileOfFullDiskIsGap(t *testing.T) {
	p, fill := withOldVideo(t)
	fill("6M")
	p.write("letter", string(noiseOf(2, videoSize)))
	p.run(exitIncomplete, "backup")
	p.wantOutput("~/letter did not fit on the full target, so this backup has its copy from", exitIncomplete, "restore", "~", "--to", t.TempDir())
}

func TestMoveKeepsIncompleteBackups(t *testing.T) {
	p, fill := withOldVideo(t)
	fill("6M")
	p.write("videos/new", string(noiseOf(2, videoSize)))
	p.write("draft", "only in an incomplete backup")
	p.run(exitIncomplete, "backup")
	p.check(os.Remove(p.path("draft")))

	bigger := filepath.Join(t.TempDir(), "Bigger")
	p.check(os.Mkdir(bigger, 0o700))
	p.wantOutput("label it as outdated", exitOK, "target", "move", "Full", bigger)
	p.run(exitOK, "backup")
	p.wantOutput("only in an incomplete backup", exitOK, "restore", "~/draft", "--target", "Bigger", "--to", "-")
	p.run(exitOK, "check")
}

// A recovered machine uses the newest key, even on a disk that has no room for a complete backup with it.
func TestIncompleteBackupWithNewKeyIsVisible(t *testing.T) {
	old, fill := withOldVideo(t)
	old.write("videos/new", string(noiseOf(2, videoSize)))
	old.saveLetter("fourth")
	fill("6M")
	key := filepath.Join(t.TempDir(), "key")
	old.wantOutput("keeps the old key", exitOK, "key", "replace", "--paper-key", key)

	p := newTestUser(t)
	p.run(exitIncomplete, "recover", "--yes", "--target", old.open().Targets()[0].Path, "--paper-key", key)
	p.write("letter", "fifth")
	p.run(exitIncomplete, "backup")
	p.wantOutput("A later backup has newer versions", exitIncomplete, "restore", "~", "--to", t.TempDir())
	p.wantOutput("fifth", exitOK, "restore", "~/letter", "--at", p.backupIDs("Full")[0], "--to", "-")
}

func TestPurgeOnFullDisk(t *testing.T) {
	p, fill := withOldVideo(t)
	fill("0")
	p.wantOutput("coffer purge ~/videos/old --target Full", exitOK, "room")
	p.run(exitOK, "purge", "videos/old", "--yes")
	p.wantOutput("second", exitOK, "restore", "~/letter", "--at", p.backupIDs("Full")[1], "--to", "-")

	p.write("videos/new", string(noiseOf(2, videoSize/2)))
	p.run(exitOK, "backup")
	p.run(exitOK, "check")
}

func TestFreedSpaceGetsMissingParity(t *testing.T) {
	p, fill := withOldVideo(t)
	fill("1M") // enough for a letter, but below the margin that parity leaves free
	p.saveLetter("fourth")
	if found := p.problems(); !hasKind(found, problem.Unprotected) {
		t.Fatalf("want a warning about missing parity, got %v", found)
	}

	p.run(exitOK, "purge", "videos/old", "--yes")
	if found := p.problems(); hasKind(found, problem.Unprotected) || hasKind(found, problem.Degraded) {
		t.Errorf("after making room: %v", found)
	}
}

func TestPurge(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.addSecondTarget()
	p.write("files/raw [1]/clip", "unwanted")
	p.write("files/raw 1/photo", "wanted")
	p.saveLetter("first")
	p.saveLetter("second")
	p.check(os.Rename(p.path("second"), p.path("away")))

	p.run(exitUsage, "purge", "files/raw [1]")
	p.wantOutput("all backups of ~", exitUsage, "purge", "/", "--yes")
	x := p.startTerminal("purge", "files/raw [1]")
	x.Converse("future backups, too?", "y", `from 2 backups on "target"?`, "n")
	x.ExpectExit(exitInterrupted)
	p.wantOutput("unwanted", exitOK, "restore", "files/raw [1]/clip", "--target", "target", "--to", "-")

	p.wantOutput(`"second" is offline, and may still hold`, exitIncomplete, "purge", "files/raw [1]", "--yes", "--exclude")
	p.check(os.Rename(p.path("away"), p.path("second")))
	p.wantOutput(`from 2 backups on "second"`, exitOK, "purge", "files/raw [1]", "--yes")
	if got := p.saveLetter("third"); strings.Contains(got, "deleted") {
		t.Errorf("the purge looks like an attack:\n%s", got)
	}

	p.wantFile("files/raw [1]/clip", "unwanted")
	p.run(exitOK, "check")
	for i, want := range []string{"third", "second", "first"} {
		into := newTestUser(t)
		id := p.backupIDs("target")[i]
		p.run(exitOK, "restore", "files", "letter", "--at", id, "--to", into.home)
		into.wantFile("letter", want)
		into.wantFile("files/raw 1/photo", "wanted")
		into.wantNoFile("files/raw [1]")
	}

	// The rewritten backups are still this machine's to expire.
	p.keepOnlyLastBackup()
	p.wantOutput("2 backups deleted, 1 backup kept", exitOK, "forget")
}

func TestPurgeDuringBackup(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("video", "large")
	p.saveLetter("first")
	p.addSecondTarget()

	signals := t.TempDir()
	wait := fmt.Sprintf("cd %q; touch started; while [ -e started ] && [ ! -e go ]; do sleep 0.05; done", signals)
	p.check(config.Edit(p.open().File, func(u *config.Settings) { u.Folders[0].Before = wait }))
	backup := testuser.StartProcess(t, p.command("backup"))
	backup.WaitUntil("the backup has started", func() bool {
		_, err := os.Stat(filepath.Join(signals, "started"))
		return err == nil
	})
	purge := testuser.StartProcess(t, p.command("purge", "~/video", "--yes", "--exclude"))
	purge.WaitUntil("the purge waits", func() bool { return strings.Contains(purge.Log(), "Waiting for the backup") })
	testuser.Shell(t, signals, "touch go")

	// The second target did not have the file when the user agreed to the purge.
	if backup.Wait() != exitOK || purge.Wait() != exitIncomplete || !strings.Contains(purge.Log(), "~/video --target second") {
		t.Fatalf("backup:\n%s\npurge:\n%s", backup.Log(), purge.Log())
	}
	p.run(exitOK, "purge", "~/video", "--target", "second", "--yes")
	p.run(exitFailed, "restore", "~/video", "--to", "-")
	p.wantOutput("first", exitOK, "restore", "~/letter", "--to", "-")
}

func TestRoomOffersReplacedMachine(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.write("letter", "first")
	old.backUpAt(time.Now().Add(-time.Hour))
	old.saveLetter("second")
	p := old.mustRecover("second", old.path("target"), old.home+".key")
	got := p.run(exitOK, "room")
	if !strings.Contains(got, "1 older backup of the replaced computer") || strings.Contains(got, "its last") {
		t.Fatalf("before its own first backup, the new machine offers\n%s", got)
	}

	p.saveLetter("third")
	x := p.startTerminal("room")
	x.Converse("including its last", "3", "cannot be undone", "n", "including its last", "2", "cannot be undone", "y")
	x.ExpectExit(exitOK)
	p.wantOutput("second", exitOK, "restore", "~/letter", "--at", p.backupIDs("target")[1], "--to", "-")
	if ids := p.backupIDs("target"); len(ids) != 2 {
		t.Errorf("%d backups are left, want 2", len(ids))
	}
}

// A versioned bucket can be read as of either side of a purge, although the rewritten snapshots arrive late.
func TestAsOfAfterPurge(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	for _, side := range []string{"before", "after"} {
		t.Run(side, func(t *testing.T) {
			p, url, key := withBucket(t, server, server, side, "--lock", "60")
			p.write("video", "large")
			p.saveLetter("first")
			p.saveLetter("second")
			theft := timeOfTheft()
			got := p.run(exitIncomplete, "purge", "video", "--yes", "--exclude")
			if !strings.Contains(got, "is locked") || !strings.Contains(got, "will be freed once") {
				t.Errorf("a purge in a locked bucket says\n%s", got)
			}
			if side == "after" {
				theft = timeOfTheft()
			}
			p.saveLetter("forged")

			next := newTestUser(t)
			next.env = append(server.Env(), "TZ=UTC")
			next.run(exitOK, "recover", "--yes", "--target", url, "--paper-key", key, "--as-of", theft)
			next.wantFile("letter", "second")
			next.wantOutput("first", exitOK, "restore", "~/letter", "--at", next.backupIDs(side)[1], "--to", "-")
			if side == "before" {
				next.wantFile("video", "large")
			} else {
				next.wantNoFile("video")
			}
		})
	}
}

// A disk has no earlier versions, so only the backups that the purge has not touched predate the theft.
func TestAsOfBeforePurgeOnDiskIsGap(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.write("letter", "first")
	p.backUpAt(time.Now().AddDate(0, 0, -5))
	p.write("video", "large")
	p.write("letter", "second")
	p.backUpAt(time.Now().AddDate(0, 0, -4))
	storedDaysAgo(t, p.path("target"))
	p.run(exitOK, "purge", "video", "--yes")
	p.Sh("find target -mtime -1 -exec touch -d '24 hours ago' {} +")

	next := newTestUser(t)
	rewind := []string{"recover", "--yes", "--target", p.path("target"), "--paper-key", p.home + ".key", "--as-of"}
	said := next.wantGap("Your files may be old", exitIncomplete, append(rewind, "48 hours ago")...)
	next.wantFile("letter", "first")

	// The suggested time leads to the newer files, even if the old ones have been backed up in the meantime.
	suggested := regexp.MustCompile(`coffer recover --as-of '(.*)'`).FindStringSubmatch(said)
	if suggested == nil {
		t.Fatalf("no time is suggested:\n%s", said)
	}
	next.run(exitOK, "backup")
	next.run(exitOK, "off", "--yes")
	next.run(exitOK, append(rewind, suggested[1])...)
	next.wantFile("letter", "second")
}

// Backups of a stolen machine that its successor has rewritten are not mistaken for the attacker's.
func TestPurgeAfterTheft(t *testing.T) {
	need.Slow(t)
	stolen := newSetUpUser(t)
	stolen.write("video", "large")
	stolen.saveLetter("dear")
	target := stolen.path("target")
	storedDaysAgo(t, target)
	stolen.saveLetter("forged")

	second := newTestUser(t)
	second.run(exitOK, "recover", "--yes", "--target", target, "--paper-key", stolen.home+".key", "--as-of", "yesterday")
	second.wantOutput("from 1 backup", exitOK, "purge", "video", "--yes", "--exclude")
	second.saveLetter("new")

	third := second.mustRecover("new", target, stolen.home+".key")
	third.wantTranscript("dear", "restore", "~/letter", "--at", third.backupIDs("target")[1], "--to", "-")
}
