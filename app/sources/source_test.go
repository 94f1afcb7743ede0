package sources_test

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

func TestReadFromBtrfsSnapshot(t *testing.T) {
	need.Slow(t)
	need.Disks(t)
	need.Programs(t, "mkfs.btrfs")
	testuser.LockDisks(t)
	p := clitest.WithFilesFolder(t)
	testuser.Shell(t, p.Home, "mkdir srv; truncate -s 128M image; mkfs.btrfs -q image; mount -o loop image srv")
	defer testuser.Shell(t, p.Home, "umount --lazy srv")
	srv := p.Path("srv")
	testuser.Shell(t, srv, "mkdir empty; touch still debug.log; btrfs subvolume create .snapshots; touch .snapshots/1")

	// The folder starts with an ordinary backup, in which it is a mount point.
	p.Coffer(cli.ExitOK, "add", srv)
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "remove", srv)
	p.WantOutput("before", cli.ExitUsage, "add", srv, "--read-from", srv+"/.backup")
	p.Coffer(cli.ExitOK, "add", srv, "--read-from", srv+"/.backup", "--exclude", srv+"/debug.log",
		"--before", "cd "+srv+" && printf frozen >db && btrfs subvolume snapshot -r . .backup && printf live >db",
		"--after", "btrfs subvolume delete "+srv+"/.backup")

	for range 2 {
		p.WantOutput("2 files, 6 B. 1 file new or changed", cli.ExitOK, "backup", srv)
	}
	p.WantNoFile("srv/.backup")
	p.WantFile("srv/db", "live")
	p.Coffer(cli.ExitOK, "restore", p.Path("srv/db"))
	p.WantFile("srv/db", "frozen")

	testuser.Shell(t, srv, "btrfs subvolume create nested; touch nested/data")
	p.WantGap("~/srv/nested: is another subvolume", cli.ExitIncomplete, "backup", srv)
	p.Coffer(cli.ExitOK, "exclude", srv+"/nested")
	p.Coffer(cli.ExitOK, "backup", srv)
}

// A command that has failed to create or mount the snapshot must not lead to a successful backup.
func TestReadFromMissingSnapshot(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Write("srv/db", "live")
	p.Coffer(cli.ExitOK, "add", p.Path("srv"), "--read-from", p.Path("mnt"), "--before", "true")
	p.WantGap("opening the snapshot", cli.ExitFailed, "backup", p.Path("srv"))

	p.Check(os.Mkdir(p.Path("mnt"), 0o700))
	p.WantGap("read_from is empty", cli.ExitIncomplete, "backup", p.Path("srv"))
}

// A bad dump never replaces a good one.
func TestBadDump(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	good := "--\n-- PostgreSQL database cluster dump\n" + strings.Repeat("row\n", 500) + "-- PostgreSQL database dump complete\n-- PostgreSQL database cluster dump complete\n"
	p.Write("dump", good)
	p.Coffer(cli.ExitOK, "add", "--as", "/dumps/shop.sql", "--", "cat", p.Path("dump"))
	p.Coffer(cli.ExitOK, "backup")
	for dump, want := range map[string]string{
		"":                  "cat failed: it printed nothing.",
		good[:len(good)-45]: "cat failed: its dump is truncated.",
		"/*M!999999\\- enable the sandbox mode */ \n-- MariaDB dump 10.19\n" + good[50:]: "its dump is truncated.",
		"tiny": "was kept.\n  If this is right: coffer backup /dumps/shop.sql\n",
	} {
		p.Write("dump", dump)
		if got := p.Coffer(cli.ExitFailed, "backup"); !strings.Contains(got, want) || p.Coffer(cli.ExitOK, "restore", "/dumps/shop.sql", "--to", "-") != good {
			t.Errorf("got %q, want %q and the good dump", got, want)
		}
	}
	p.Write("dump", "tiny")
	p.Coffer(cli.ExitOK, "backup", "/dumps/shop.sql")
	p.Coffer(cli.ExitOK, "backup")
}

func TestCommandOutput(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.WantTranscript("✓ Test run: 5 B in 0s.\n✓ Next: … 02:30.\nTo try it now: coffer backup /dumps/shop.sql", "add", "--as", "/dumps/shop.sql", "--schedule", "02:30", "--", "echo", "dump")
	p.Coffer(cli.ExitOK, "backup", "/dumps/shop.sql")
	if got := p.Coffer(cli.ExitOK, "restore", "/dumps/shop.sql", "--to", "-"); got != "dump\n" {
		t.Errorf("printed %q", got)
	}
	if got := p.Coffer(cli.ExitFailed, "add", "--as", "/dumps/b.sql", "--", "sh", "-c", "echo half; echo no database >&2; exit 1"); !strings.Contains(got, "no database") {
		t.Errorf("got %s", got)
	}
	p.Write("wiki/page", "x")
	if got := p.Coffer(cli.ExitOK, "add", p.Path("wiki"), "--before", "touch "+p.Path("before"), "--after", "touch "+p.Path("after")); !strings.Contains(got, " 03:00.\n") {
		t.Errorf("the default schedule is missing: %s", got)
	}
	p.Coffer(cli.ExitOK, "backup", p.Path("wiki"))
	for _, name := range []string{"before", "after"} {
		if _, err := os.Stat(p.Path(name)); err != nil {
			t.Error(err)
		}
	}
}

// Commands that may be forged never run, and the failure of a command fails the backup.
func TestCommandsAroundBackup(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	m := p.Open()
	touch := "touch " + p.Path("ran")
	for _, c := range []struct {
		name, before, after    string
		unapproved, runs, save bool
	}{
		{name: "unapproved", before: touch, after: touch, unapproved: true},
		{name: "the first command fails", before: "false", after: touch, runs: true},
		{name: "the last command fails", before: touch, after: "false", runs: true, save: true},
	} {
		f := m.Settings.Folders[0]
		f.Before = c.before
		f.After = c.after
		f.Unapproved = c.unapproved
		s, _, err := m.Targets()[0].Backup(t.Context(), f, m.BackupOptions(f))
		ran := os.Remove(p.Path("ran")) == nil
		if err == nil || ran != c.runs || (s != nil) != c.save {
			t.Errorf("%s: got %v; a command ran: %t; there is a snapshot: %t", c.name, err, ran, s != nil)
		}
	}

	dump := config.Folder{Name: "/dump", Path: "/dump", Command: []string{"sh", "-c", "echo half; false"}}
	if s, _, err := m.Targets()[0].Backup(t.Context(), dump, m.BackupOptions(dump)); err == nil || s != nil {
		t.Errorf("the output of a failed command was saved: %v", err)
	}
}

// A failed "after" command may leave a server stopped, so the backup fails with or without the service.
func TestFailedAfterHookFailsBackup(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("shop/orders", "many")
	p.Coffer(cli.ExitOK, "add", p.Path("shop"), "--after", "test -e "+p.Path("fixed"))
	p.WantOutput("command after the backup", cli.ExitFailed, "backup", p.Path("shop"))

	p.StartService()
	p.WantOutput("command after the backup", cli.ExitFailed, "backup", p.Path("shop"))
	p.Write("fixed", "")
	p.Coffer(cli.ExitOK, "backup", p.Path("shop"))
}
