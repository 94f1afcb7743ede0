package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// waitForTranscript waits until a command prints a transcript and ends with a status.
func (m *machine) waitForTranscript(status int, want string, args ...string) {
	m.T.Helper()
	re := testuser.Transcript(want)
	testuser.Retry(m.T, "coffer "+args[0], func() error {
		if out, errOut, got := m.Run("coffer", args...); got != status || !re.MatchString(out+errOut) {
			return fmt.Errorf("it ends with %d and prints\n%s%s\nwant %d and\n%s", got, out, errOut, status, want)
		}
		return nil
	})
}

// wantTranscript compares what a command prints with a transcript.
func (m *machine) wantTranscript(want string, args ...string) {
	m.T.Helper()
	if out := m.Must("coffer", args...); !testuser.Transcript(want).MatchString(out) {
		m.T.Errorf("coffer %v prints\n%s\nwant\n%s", args, out, want)
	}
}

// TestTranscripts types what a person types, and compares what they see: a first setup with a bucket, then everything
// that "coffer status" says, with one service.
func TestTranscripts(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	s3, anna := testminio.Start(t), newMachine(t, testuser.AtNoon)
	anna.Write("Recipes/cake.md", "butter")

	key := filepath.Join(t.TempDir(), "key")
	s := anna.StartTerminal("coffer", "setup", "--paper-key", key)
	s.Expect(`Your home folder will be backed up: …, without caches and trash.

Where should the backups go?`)
	s.SendLine(s.ExpectMatch(`(\d)  Online storage \(S3 bucket\)[^>]+> `)[1])
	s.SendLine(s.ExpectMatch(`(\d)  Another provider[^>]+> `)[1])
	address := s3.Bucket(t, "anna-backups")
	s.Converse("Address (such as …): ", address, "Access key: ", s3.Access, "Secret key: ", "a mistake")
	s.Expect(`✗ The access key was rejected.
  Check the access key and the secret key.`)
	s.Converse("Address (such as …): ", address, "Access key: ", s3.Access, "Secret key: ", s3.Secret)
	s.Expect("coffer can write, read and delete there.")
	s.ExpectExit(0)

	anna.waitForTranscript(1, `! The service is not running, so new changes are not backed up.
  Start it: …

  ~  not backed up yet

  anna-backups  bucket  nothing sent yet…`, "status")
	service := anna.Start("cofferd")
	anna.waitForTranscript(0, `✓ Everything is backed up, ….

  ~  … B

  anna-backups  bucket  …`, "status")

	disk := testuser.PlugIn(t, "Backup")
	anna.wantTranscript(`✓ Backups now also go to "Backup".`, "target", "add", disk.Path)
	anna.waitForTranscript(0, `✓ Everything is backed up, ….

  ~  … B

  anna-backups  bucket    …
  Backup        USB disk  …  … MB free, safe to remove`, "status")
	disk.Unplug()
	anna.waitForTranscript(0, `✓ Everything is backed up, ….

  ~  … B

  anna-backups  bucket    …
  Backup        USB disk  …  not plugged in`, "status")

	service.Stop()
	anna.Sh("echo expired >secrets/anna-backups-*.secret-key")
	anna.Start("cofferd")
	anna.waitForTranscript(1, `! Nothing has reached "anna-backups" since today …: the access key was rejected.
  Create a new one at your provider, and enter it: coffer target edit anna-backups

  ~  … B

  anna-backups  bucket    …
  Backup        USB disk  …  not plugged in`, "status")
	s = anna.StartTerminal("coffer", "target", "edit", "anna-backups")
	s.Converse("Access key: ", s3.Access, "Secret key: ", s3.Secret)
	s.ExpectExit(0)
	anna.waitForTranscript(0, `✓ Everything is backed up, ….
…
…
…`, "status")

	anna.wantTranscript(`✓ Nothing is backed up to "anna-backups" any more. The backups there are kept.`, "target", "remove", "anna-backups")
	anna.WaitForOutput(0, "! Print a new recovery sheet, because your backups have moved.", "coffer", "status")
	s = anna.StartTerminal("coffer", "key", "print")
	s.WriteSheet()
	s.ExpectExit(0)
	anna.Write("Recipes/bread.md", "flour")
	anna.waitForTranscript(0, `○ … waiting for "Backup", not plugged in since today ….
  Plug it in: the backup starts automatically.
…
  Backup  USB disk  …  not plugged in`, "status")
	anna.Must("coffer", "pause")
	anna.waitForTranscript(0, `‖ Paused until ….
  Resume: coffer pause off
…
…`, "status")
	anna.Must("coffer", "pause", "off")
	disk.PlugIn()
	anna.waitForTranscript(0, `✓ Everything is backed up, ….
…
  Backup  USB disk  …  … MB free, safe to remove`, "status")
	wiki := t.TempDir()
	anna.Must("mkfifo", anna.Path("gate"))

	// Each backup adds a line to runs, and then waits until the test writes to the gate.
	runs := filepath.Join(t.TempDir(), "runs")
	anna.Must("coffer", "add", wiki, "--before", "echo >>"+runs+"; cat "+anna.Path("gate"))
	anna.WaitForOutput(0, "1", "grep", "-c", "", runs)
	s = anna.StartTerminal("coffer", "backup", wiki)
	s.Expect("Another backup is running. This one is next.")
	anna.Write("gate", "")
	anna.WaitForOutput(0, "2", "grep", "-c", "", runs)
	anna.waitForTranscript(0, `↻ Backing up ….
…
…
…`, "status")
	anna.Write("gate", "")
	s.Expect(`✓ … is backed up to "Backup": 0 files, 0 B. 0 files new or changed.`)
	s.ExpectExit(0)
}

// TestDiskInUse: a disk is not safe to remove while a command or the S3 gateway uses it.
func TestDiskInUse(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m, disk := newMachine(t), testuser.PlugIn(t, "Backup")
	m.SetUp(disk.Path)
	m.Sh("head -c 3M /dev/zero >src/big")
	m.Start("cofferd")
	m.WaitForOutput(0, "safe to remove", "coffer", "status")
	m.Sh(`coffer restore src/big --to - | { head -c 1 >/dev/null; coffer status >during; cat >/dev/null; }`)
	if got := m.Read("during"); !strings.Contains(got, "keep it plugged in") {
		t.Errorf("during a restore:\n%s", got)
	}
	m.WaitForOutput(0, "safe to remove", "coffer", "status")
	m.Must("coffer", "s3", "on", "--listen", testuser.FreeAddress(t))
	m.WaitForOutput(0, "keep it plugged in", "coffer", "status")
	m.Must("coffer", "s3", "off", "--yes")
	m.WaitForOutput(0, "safe to remove", "coffer", "status")
}

// TestRootForUser: root must not leave files at a target, or secrets, that the user's service cannot read.
func TestRootForUser(t *testing.T) {
	need.Root(t)
	t.Parallel()
	m := newMachine(t)
	m.SetUp(m.Path("disk"))
	m.Sh(`chown 1234 "$(dirname "$(find . -name backup.key)")"`)
	for _, command := range []string{"backup", "s3 on", "s3 key add", "password"} {
		m.WaitForOutput(1, "could not read what root writes", "coffer", strings.Fields(command)...)
	}
}
