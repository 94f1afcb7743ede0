package cli_test

import (
	"encoding/binary"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"coffer/app/cli"
	"coffer/backup/report"
	"coffer/test/clitest"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// TestDiskAndPaperKey sets a machine up with a USB disk. Then a new machine recovers with the same disk and the paper
// key.
func TestDiskAndPaperKey(t *testing.T) {
	disk := testuser.PlugIn(t, "Backup")
	anna := clitest.NewUser(t)
	anna.Write("Recipes/cake.md", "butter")

	s := anna.Terminal("setup")
	s.Converse("1  All my files", "1")
	s.ExpectMatch(`Your home folder will be backed up: \d+ B, without caches and trash\.`)
	s.Expect(clitest.TitleTarget)
	number := s.ExpectMatch(`(\d)  Backup  \(\d+ MB free\)`)[1]
	s.Expect("Online storage (S3 bucket)\n… A NAS or server (SSH)\n… A cloud drive (rclone)\n… A folder\nb Back\n>")
	s.SendLine(number)
	s.Expect("Make your recovery sheet")
	lines := append([]string{""}, s.WriteSheet()...)
	s.Expect("no systemd")
	s.ExpectExit(cli.ExitIncomplete)
	anna.WantTranscript(`✓ ~ is backed up to "Backup": … files, … new or changed.`, "backup")
	if settings, err := os.ReadFile(anna.Path(".config/coffer/coffer.toml")); err != nil || !strings.Contains(string(settings), "disk = ") || strings.Contains(string(settings), disk.Path) {
		t.Errorf("the settings name a path, not the disk: %s, %v", settings, err)
	}

	other := clitest.NewUser(t)
	other.Write("Recipes/cake.md", "margarine")
	s = other.Terminal("recover")
	s.ExpectMatch(`Found backups of ".+" on "Backup"\.`)
	s.ExpectMatch(`How can you open the backups(?s:.*)> `)
	s.SendLine(lines[1])
	s.ExpectMatch(`Line 2: `)
	s.SendLine(lines[3])
	s.ExpectMatch(`✗ Line 2 has a typing mistake\.(?s:.*)Line 2: `)
	s.SendLine(lines[2])
	s.ExpectMatch(`Line 3: `)
	s.SendLine(lines[3])
	s.ExpectMatch(`Line 4: `)
	s.SendLine(lines[4])
	s.Converse(clitest.TitleWasStolen, "n")
	s.ExpectMatch(`The backup has \d+ files \(.+\), last saved today \d\d:\d\d\.(?s:.*)> `)
	s.SendLine("ja")
	s.ExpectMatch(`This is not in the list(?s:.*)> `)
	s.SendLine("y")
	s.ExpectMatch(`✓ Your files are back\.`)
	s.ExpectMatch(`~/Replaced contains 1 file that differed\.`)
	s.ExpectMatch(`Restart your browser and other programs so that they use`)
	s.ExpectExit(cli.ExitOK)
	if got, err := os.ReadFile(other.Path("Recipes/cake.md")); err != nil || string(got) != "butter" {
		t.Errorf("got %q, %v", got, err)
	}
	other.WantTranscript("~/Recipes/cake.md 1 version, last today …", "find", "CAKE")

	disk.Unplug()
	if got := other.Coffer(cli.ExitTemporary, "backup"); got != "✗ ~ is not backed up to \"Backup\": the disk is not plugged in.\n  Plug the disk in and try again.\n" {
		t.Errorf("backup without the disk: %s", got)
	}
	const offline = "✗ The backups are on \"Backup\", not plugged in.\n  Plug the disk in and try again.\n  " + report.KeepUnpluggedAdvice + "\n"
	other.WantTranscript("These files are on \"Backup\", not plugged in.\n~/Recipes/cake.md 1 version, last today …", "find", "cake")
	for _, args := range [][]string{{"history"}, {"restore", other.Path("Recipes/cake.md")}} {
		if got := other.Coffer(cli.ExitTemporary, args...); got != offline {
			t.Errorf("%v without the disk: %s", args, got)
		}
	}
	other.WantOutput(`Nothing was deleted from "Backup" because it is not plugged in.`, cli.ExitTemporary, "forget", "--old-key", "--yes")
	other.WantOutput(`"Backup" was not checked because it is not plugged in.`, cli.ExitTemporary, "check")
}

// A command that changes settings names their file, unless it is the usual one.
func TestUnusualSettings(t *testing.T) {
	p := clitest.NewUser(t)
	p.ExtraEnv = []string{"COFFER_CONFIG=" + p.Path("other.toml")}
	for _, args := range [][]string{{"setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key")}, {"exclude", "*.iso"}, {"backup"}, {"off", "--yes"}} {
		if got := p.Coffer(cli.ExitOK, args...); strings.HasSuffix(got, "  Changed ~/other.toml.\n") == (args[0] == "backup") {
			t.Errorf("coffer %s prints\n%s", args[0], got)
		}
	}
}

// PowerShell writes "coffer key print --show > FILE" as UTF-16.
func TestSecretInUTF16(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	text := utf16.Encode([]rune("\ufeff" + p.Coffer(cli.ExitOK, "key", "print", "--show")))
	var file []byte
	for _, c := range text {
		file = binary.LittleEndian.AppendUint16(file, c)
	}
	p.Write("key", string(file))
	p.Coffer(cli.ExitOK, "key", "try", "--paper-key", p.Path("key"))
}

// After a mistake in the settings file, each command says how to correct it, and what the service does meanwhile.
func TestInvalidSettings(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write(".config/coffer/coffer.toml", "hots = 'laptop'\n")
	for _, command := range []string{"status", "backup", "config"} {
		if got := p.Coffer(cli.ExitConfig, command); !strings.Contains(got, "coffer config edit") || !strings.Contains(got, "keeps the previous settings") {
			t.Errorf("coffer %s prints %s", command, got)
		}
	}
}

func TestStatusWithoutService(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	if got := p.Coffer(cli.ExitFailed, "status"); !strings.HasPrefix(got, "! The service is not running, so new changes are not backed up.\n") {
		t.Errorf("got %s", got)
	}
	p.Coffer(cli.ExitFailed, "status", "--json")

	// Nothing retries a backup that has failed, so the status says so at once.
	p.Write("letter", "dear")
	p.Coffer(cli.ExitOK, "backup")
	testfiles.Must(t, os.Rename(p.Path("target"), p.Path("elsewhere")))
	p.Coffer(cli.ExitTemporary, "backup")
	if got := p.Coffer(cli.ExitFailed, "status"); !strings.Contains(got, `Nothing has reached "target"`) {
		t.Errorf("after a failed backup: %s", got)
	}
}

func TestCompletion(t *testing.T) {
	p := clitest.NewUser(t)
	if got := p.Coffer(cli.ExitOK, "__complete", "reco"); !strings.HasPrefix(got, "recover\t") {
		t.Errorf("got %s", got)
	}
	if got := p.Coffer(cli.ExitOK, "__complete", "restore", "--di"); !strings.HasPrefix(got, "--discard\t") {
		t.Errorf("got %s", got)
	}
	p.Write("completion", p.Coffer(cli.ExitOK, "completion", "bash"))
	if out, err := exec.Command("bash", "-n", p.Path("completion")).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// The result of a check stays on the screen after the progress bar.
func TestCheckOnTerminal(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("cake.md", "butter")
	p.Coffer(cli.ExitOK, "backup")
	snapshots, err := filepath.Glob(p.Path("target/repo/*/snapshots/*"))
	if err != nil || len(snapshots) != 1 {
		t.Fatalf("snapshots %q: %v", snapshots, err)
	}
	p.RemoveParity("target")
	if err := os.WriteFile(snapshots[0], []byte("damage"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		status int
		want   string
		args   []string
	}{
		{cli.ExitDamaged, "! target: some backups are damaged.", []string{"check"}},
		{cli.ExitOK, "✓ Repaired the damaged backups.\n✓ \"target\" is intact: 1 backup, ", []string{"check", "--repair"}},
		{cli.ExitOK, "✓ \"target\" is intact: 1 backup, ", []string{"check"}},
	} {
		s := p.Terminal(step.args...)
		s.ExpectExit(step.status)
		if got := s.Text(); !strings.Contains(got, step.want) || strings.Contains(got, "0 B of 0 B") {
			t.Errorf("coffer %s shows %q, want %q", strings.Join(step.args, " "), got, step.want)
		}
	}

	// The repair has not mended the disk.
	p.WantOutput("The disk may be failing. Replace it: coffer target move", cli.ExitFailed, "status")
}

// Mistakes in arguments are found before a command changes or runs anything.
func TestWrongArguments(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	before, err := os.ReadFile(p.Path(".config/coffer/coffer.toml"))
	if err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for want, args := range map[string][]string{
		"✗ Another program is using " + taken.Addr().String() + ".\n  Choose another port: coffer s3 on --listen 127.0.0.1:PORT\n": {"s3", "on", "--listen", taken.Addr().String()},
		"✗ \"nonsense\" is not host:port.\n":                                                               {"s3", "on", "--listen", "nonsense"},
		"✗ \"ab\": want 3 to 128 letters, digits, \"-\", \"_\" and \".\".\n":                               {"s3", "key", "add", "ab"},
		"✗ \"s3://a\": want the name of a bucket, such as \"photos\", or a prefix, such as \"photos*\".\n": {"s3", "key", "add", "--bucket", "s3://a"},
		"✗ \"25:00\" is not a time such as \"02:30\", \"Sat 12:00\", \"Mon..Fri 20:15\".\n":                {"add", "--as", "/dump", "--schedule", "25:00", "--", "touch", p.Path("ran")},
		"✗ \"#a#\" would have no effect: # starts a comment.\n  coffer exclude '\\#a#'\n":                  {"exclude", "#a#"},
		"✗ An rclone address is rclone:REMOTE:PATH.\n":                                                     {"import", "rclone:restic"},
	} {
		if got := p.Coffer(cli.ExitUsage, args...); got != want {
			t.Errorf("coffer %s prints %q, want %q", strings.Join(args, " "), got, want)
		}
	}
	if after, err := os.ReadFile(p.Path(".config/coffer/coffer.toml")); err != nil || string(after) != string(before) {
		t.Errorf("the settings have changed: %s, %v", after, err)
	}
	if _, err := os.Stat(p.Path("ran")); err == nil {
		t.Error("a command with a wrong schedule ran")
	}
}

func TestConfigShowsCommands(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("wiki/page", "")
	p.Coffer(cli.ExitOK, "add", p.Path("wiki"), "--before", "date > now && sync")
	if got := p.Coffer(cli.ExitOK, "config"); !strings.Contains(got, `before = 'date > now && sync'`) {
		t.Error(got)
	}
}

// A message never changes the name of a command.
func TestCommandFails(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	if got := p.Coffer(cli.ExitFailed, "add", "--as", "/dump", "--", "false"); got != "✗ Nothing was saved, because false failed: exit status 1.\n" {
		t.Error(got)
	}
}
