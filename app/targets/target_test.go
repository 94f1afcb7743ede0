package targets_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testssh"
	"coffer/test/testuser"
)

func TestHistoryNotCopied(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	p.Check(os.Rename(p.Path("target"), p.Path("away")))
	p.WantIncomplete("! Not all earlier backups were copied", "target", "add", "--history", t.TempDir())
}

// A target on the disk of the files is allowed, with a warning. A symlink does not hide it, and another disk gets none.
func TestSameDisk(t *testing.T) {
	need.Slow(t)
	p, other := clitest.NewUser(t), testuser.PlugIn(t, "Backup")
	if err := os.Symlink(t.TempDir(), filepath.Join(other.Path, "link")); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		warnings int
		args     []string
	}{
		{1, []string{"setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key")}},
		{0, []string{"target", "add", other.Path}},
		{1, []string{"status"}},
		{1, []string{"target", "add", filepath.Join(other.Path, "link")}},
		{2, []string{"status", "--full"}},
	} {
		out, err := p.Cmd(tt.args...).CombinedOutput()
		if strings.Count(string(out), "is on the same disk as ~,") != tt.warnings || err != nil && tt.args[0] != "status" { // no service runs
			t.Errorf("coffer %v: %v, want %d warnings:\n%s", tt.args, err, tt.warnings, out)
		}
	}
}

// A new target that is smaller than the files gets a warning, and the list of disks marks it.
func TestSmallTarget(t *testing.T) {
	p, disk := clitest.NewUser(t), testuser.PlugIn(t, "Small")

	// The folder is hidden, because coffer would otherwise find it and refuse to add the same disk again.
	testuser.Shell(t, p.Home, "truncate -s 200000000 film; mkdir "+disk.Path+"/.first")
	const warning = ` has \d+ MB free, but your files take 200 MB, so they may not fit`
	s := p.Terminal("setup", "--target", disk.Path+"/.first", "--paper-key", filepath.Join(t.TempDir(), "key"))
	s.ExpectMatch(`"Small"` + warning)
	s.ExpectExit(cli.ExitOK)
	s = p.Terminal("target", "add")
	s.SendLine(s.ExpectMatch(`(\d)  Small  \(\d+ MB free, too small\)`)[1])
	s.ExpectMatch(`"Small 2"` + warning)
	s.ExpectExit(cli.ExitOK)
	p.Coffer(cli.ExitOK, "exclude", "film")
	testuser.Shell(t, disk.Path, "mkdir third")
	if got := p.Coffer(cli.ExitOK, "target", "add", disk.Path+"/third"); strings.Contains(got, "may not fit") {
		t.Error(got)
	}
}

// Setup accepts a typed folder instead of a number. Enter lists the places again, and b leads back to the list.
func TestChooseTarget(t *testing.T) {
	testuser.LockDisks(t) // another disk would change the numbers
	p := clitest.NewUser(t)
	if err := os.Mkdir(p.Path("usb"), 0o755); err != nil {
		t.Fatal(err)
	}
	s := p.Terminal("setup", "--paper-key", filepath.Join(t.TempDir(), "key"))
	s.Converse("A folder\n>", "")
	s.SendLine(s.ExpectMatch(`(\d)  Online storage[^>]+> `)[1])
	s.Converse("Wasabi\n", "5", "Name of the bucket (such as …): ", "anna", "Region (such as …): ", "in Europe")
	s.Converse("should look like eu-central-2", "b", "Another provider", "6")
	s.Converse("Address (such as …): ", "b", "Another provider", "b")
	s.Converse("A folder\n>", "https://s3.example.org/anna")
	s.Converse("Access key: ", "b")
	s.Converse("A folder\n>", "rclone::sftp,ssh=program:backups")
	s.Converse("without options: rclone:NAME:PATH.", "~/usc")
	s.ExpectMatch(`Did you mean .*/usb\?\r\n[^>]+> `)
	s.SendLine("~/usb")
	s.ExpectExit(cli.ExitOK)
	if made, err := filepath.Glob(p.Path("usb/coffer.json*")); err != nil || len(made) == 0 {
		t.Errorf("no backups in the typed folder: %v", err)
	}
}

// Setup tries an SSH server at once. If it cannot log in, the user can type the address again.
func TestChooseServer(t *testing.T) {
	need.Slow(t)
	testuser.LockDisks(t) // another disk would change the numbers
	p, server := clitest.NewUser(t), testssh.Start(t)
	p.ExtraEnv = []string{"PATH=" + server.Path}
	s := p.Terminal("setup", "--paper-key", filepath.Join(t.TempDir(), "key"))
	s.SendLine(s.ExpectMatch(`(\d)  A NAS or server[^>]+> `)[1])
	for _, user := range []string{"nobody-here@", ""} {
		s.Expect("Address (such as sftp://…): ")
		s.SendLine("sftp://" + user + server.Address + server.Dir + "/backups")
	}
	s.ExpectExit(cli.ExitOK)
	p.Coffer(cli.ExitOK, "backup")
}

func TestRemoveSaysWhatOnlyThatTargetHas(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("tax", "deleted later")
	p.SaveLetter("dear")
	p.Sh("rm tax")
	p.Coffer(cli.ExitOK, "target", "add", t.TempDir(), "--name", "copy", "--history")
	p.Coffer(cli.ExitOK, "target", "add", t.TempDir(), "--name", "new")
	p.Coffer(cli.ExitOK, "backup")
	if got := p.Coffer(cli.ExitOK, "target", "remove", "copy"); strings.Contains(got, "can restore") {
		t.Errorf("another target has everything, but coffer says:\n%s", got)
	}

	p.Flow(clitest.Script{"Stop backing up": clitest.Click("Keep backing up")}, "target", "remove", "target").WantStatus(t, cli.ExitOK)
	got := p.Coffer(cli.ExitOK, "target", "remove", "target")
	if !strings.Contains(got, "1 file no longer on this computer (13 B): ~/tax") || strings.Contains(got, "letter") {
		t.Errorf("only the deleted file should be listed:\n%s", got)
	}
}
