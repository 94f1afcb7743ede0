package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"coffer/internal/testminio"
	"coffer/internal/testuser"
)

// types runs a program on a terminal.
func (m *machine) types(name string, args ...string) *testuser.Terminal {
	m.t.Helper()
	cmd := exec.Command(program(m.t, name), args...)
	cmd.Env, cmd.Dir = append([]string{"TERM=xterm", "NO_COLOR=1", "TZ=UTC"}, m.env...), m.home
	return testuser.Start(m.t, cmd)
}

// shows waits until a command prints a transcript and ends with a status.
func (m *machine) shows(status int, want string, args ...string) {
	m.t.Helper()
	re := testuser.Transcript(want)
	last, code := "", 0
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		out, errOut, got := m.run("coffer", args...)
		if last, code = out+errOut, got; got == status && re.MatchString(last) {
			return
		}
	}
	m.t.Fatalf("coffer %v ends with %d and prints\n%s\nwant %d and\n%s", args, code, last, status, want)
}

// prints compares what a command prints with a transcript.
func (m *machine) prints(want string, args ...string) {
	m.t.Helper()
	if out := m.must("coffer", args...); !testuser.Transcript(want).MatchString(out) {
		m.t.Errorf("coffer %v prints\n%s\nwant\n%s", args, out, want)
	}
}

// TestTranscripts types what a person types, and compares what they see: a first setup with a bucket, then everything
// that "coffer status" says, with one service.
func TestTranscripts(t *testing.T) {
	s3, anna := testminio.Start(t), newMachine(t)
	anna.write("Recipes/cake.md", "butter")

	key := filepath.Join(t.TempDir(), "key")
	s := anna.types("coffer", "setup", "--paper-key", key)
	s.Sees(`Your home folder will be backed up: …, without caches and trash.

Where to?`)
	number := s.Reads(`(\d)  a bucket \(S3\)\r\n`)[1]
	s.Sees("> ")
	s.Types(number)
	s.Sees("Address: ")
	s.Types(s3.Endpoint + "/anna-backups")
	s.Sees("Access key: ")
	s.Types(s3.Access)
	s.Sees("Secret key: ")
	s.Types("a mistake")
	s.Sees(`✗ The access key is refused.
  Check the access key and the secret key.`)
	s.Sees("Access key: ")
	s.Types(s3.Access)
	s.Sees("Secret key: ")
	s.Types(s3.Secret)
	s.Sees("✓ coffer can write, read and delete there.")
	s.Ends(0)

	anna.shows(1, `! The service does not run, so new changes are not backed up. Earlier backups are safe.
  Start it: …

  anna-backups  bucket`, "status")
	service := anna.start("cofferd")
	anna.shows(0, `✓ Everything is backed up, ….

  ~  … B

  anna-backups  bucket  …`, "status")

	disk := testuser.PlugIn(t, "Backup")
	anna.prints(`✓ Backups go to "Backup", too, from now on.`, "target", "add", disk.Path)
	anna.shows(0, `✓ Everything is backed up, ….

  ~  … B

  anna-backups  bucket    …
  Backup        USB disk  …  … MB free, safe to remove`, "status")
	disk.Unplug()
	anna.shows(0, `✓ Everything is backed up, ….

  ~  … B

  anna-backups  bucket    …
  Backup        USB disk  …  not plugged in`, "status")

	service.stop()
	anna.write("secrets/anna-backups.secret-key", "expired")
	service = anna.start("cofferd")
	anna.shows(1, `! Nothing has reached "anna-backups" since today …: the access key is refused.
  Enter a new one: coffer target edit anna-backups

  ~  … B

  anna-backups  bucket    …
  Backup        USB disk  …  not plugged in`, "status")
	s = anna.types("coffer", "target", "edit", "anna-backups")
	s.Sees("Access key: ")
	s.Types(s3.Access)
	s.Sees("Secret key: ")
	s.Types(s3.Secret)
	s.Ends(0)
	anna.shows(0, `✓ Everything is backed up, ….
…
…
…`, "status")

	anna.prints(`✓ Nothing is backed up to "anna-backups" any more. The backups there stay.`, "target", "remove", "anna-backups")
	anna.write("Recipes/bread.md", "flour")
	anna.shows(0, `○ … waiting for "Backup", not plugged in since today ….
  Plug it in: the backup starts by itself.
…
  Backup  USB disk  …  not plugged in`, "status")
	anna.must("coffer", "pause")
	anna.shows(0, `‖ Paused until ….
  Resume: coffer pause off
…
…`, "status")
	anna.must("coffer", "pause", "off")
	disk.PlugIn()
	anna.shows(0, `✓ Everything is backed up, ….
…
  Backup  USB disk  …  … MB free, safe to remove`, "status")
	wiki := t.TempDir()
	anna.must("mkfifo", anna.path("gate"))
	anna.must("coffer", "add", wiki, "--before", "cat "+anna.path("gate")) // each backup waits until the test writes to the gate
	s = anna.types("coffer", "backup", wiki)
	s.Sees("Another backup is running. This one follows.")
	anna.write("gate", "")
	anna.shows(0, `↻ Backing up ….
…
…
…`, "status")
	anna.write("gate", "")
	s.Sees(`✓ … is backed up to "Backup": 0 files, 0 B. 0 files new or changed.`)
	s.Ends(0)

	service.stop()
	if err := os.Remove(anna.path(".local/state/coffer/backup.key")); err != nil {
		t.Fatal(err)
	}
	paper, err := os.ReadFile(key)
	if err != nil {
		t.Fatal(err)
	}
	lines := regexp.MustCompile(`(?m)^\w{4}-\w{4}-\w{4}-\w{4}$`).FindAllString(string(paper), -1)
	s = anna.types("coffer", "recover")
	for i, question := range []string{"Card, or line 1 of your paper key: ", "Line 2: ", "Line 3: ", "Line 4: "} {
		s.Sees(question)
		s.Types(lines[i])
	}
	s.Sees("✓ The key is back.")
	s.Ends(0)
}
