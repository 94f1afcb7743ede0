package main

import (
	"os"
	"testing"

	"coffer/test/need"
	"coffer/test/testuser"
)

func TestQuiet(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	if got := p.run(exitOK, "backup", "--quiet"); got != "" {
		t.Errorf("the backup prints %q", got)
	}
	p.wantOutput("~/files/notes", exitOK, "find", "-q", "notes")

	p.write("files/notes", "two")
	if got := p.run(exitOK, "restore", "-q", p.path("files/notes")); got != "" {
		t.Errorf("the restore prints %q", got)
	}
	p.wantFile("files/notes", "one")

	p.check(os.RemoveAll(p.path("files")))
	p.wantOutput("✗", exitFailed, "backup", "--quiet")
}

func TestReadFromBtrfsSnapshot(t *testing.T) {
	need.Slow(t)
	need.Disks(t)
	need.Programs(t, "mkfs.btrfs")
	testuser.LockDisks(t)
	p := withFilesFolder(t)
	testuser.Shell(t, p.home, "mkdir srv; truncate -s 128M image; mkfs.btrfs -q image; mount -o loop image srv")
	defer testuser.Shell(t, p.home, "umount --lazy srv")
	srv := p.path("srv")
	testuser.Shell(t, srv, "mkdir empty; touch still debug.log; btrfs subvolume create .snapshots; touch .snapshots/1")

	// The folder starts with an ordinary backup, in which it is a mount point.
	p.run(exitOK, "add", srv)
	p.run(exitOK, "backup")
	p.run(exitOK, "remove", srv)
	p.wantOutput("before", exitUsage, "add", srv, "--read-from", srv+"/.backup")
	p.run(exitOK, "add", srv, "--read-from", srv+"/.backup", "--exclude", srv+"/debug.log",
		"--before", "cd "+srv+" && printf frozen >db && btrfs subvolume snapshot -r . .backup && printf live >db",
		"--after", "btrfs subvolume delete "+srv+"/.backup")

	for range 2 {
		p.wantOutput("2 files, 6 B. 1 file new or changed", exitOK, "backup", srv)
	}
	p.wantNoFile("srv/.backup")
	p.wantFile("srv/db", "live")
	p.run(exitOK, "restore", p.path("srv/db"))
	p.wantFile("srv/db", "frozen")

	testuser.Shell(t, srv, "btrfs subvolume create nested; touch nested/data")
	p.wantGap("~/srv/nested: is another subvolume", exitIncomplete, "backup", srv)
	p.run(exitOK, "exclude", srv+"/nested")
	p.run(exitOK, "backup", srv)
}

// A command that has failed to create or mount the snapshot must not lead to a successful backup.
func TestReadFromMissingSnapshot(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("srv/db", "live")
	p.run(exitOK, "add", p.path("srv"), "--read-from", p.path("mnt"), "--before", "true")
	p.wantGap("opening the snapshot", exitFailed, "backup", p.path("srv"))

	p.check(os.Mkdir(p.path("mnt"), 0o700))
	p.wantGap("read_from is empty", exitIncomplete, "backup", p.path("srv"))
}

func TestBackupDryRun(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	p.write("srv/dir/same", "same")
	p.write("srv/dir/edited", "old")
	p.run(exitOK, "add", p.path("srv"), "--exclude", "*.iso", "--before", "touch "+p.path("ran"))
	p.wantOutput("2 files new or changed", exitOK, "backup", "--dry-run", p.path("srv"))
	p.wantNoFile("ran")
	p.run(exitOK, "backup")

	p.write("srv/dir/edited", "newer")
	p.write("srv/added", "12")
	p.write("srv/big.iso", "excluded")
	const listTarget = "find target -type f -exec cksum {} + | sort"
	before := p.Sh(listTarget)
	p.wantTranscript(`new ~/srv/added
changed ~/srv/dir/edited
~/srv would be backed up to "target": 3 files, 11 B. 2 files new or changed, 7 B.
This was a dry run. Nothing was saved.`, "backup", "--dry-run", p.path("srv"))
	if after := p.Sh(listTarget); after != before {
		t.Errorf("the target has changed from\n%s\nto\n%s", before, after)
	}
	p.wantOutput("3 files, 11 B. 2 files new or changed.", exitOK, "backup", p.path("srv"))

	p.check(os.Rename(p.path("target"), p.path("away")))
	p.wantGap(`with "target"`, exitIncomplete, "backup", "--dry-run")
}
