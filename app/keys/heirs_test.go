package keys_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/ask"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// portableInstall has an installation with restore programs, and an exFAT disk.
type portableInstall struct{ program, disk string }

func newPortableInstall(t *testing.T) portableInstall {
	need.Disks(t)
	need.FUSE(t)
	need.Programs(t, "mkfs.exfat", "mount.exfat-fuse")
	m := testuser.New(t)
	m.Write("bin/restore/READ ME.txt", "How to restore")
	m.Sh("ln " + testuser.Program(t, "coffer") + " bin/coffer || cp " + testuser.Program(t, "coffer") + " bin/coffer")
	m.Sh("mkdir disk; mount.exfat-fuse " + m.Loop("64M", "mkfs.exfat") + " disk >/dev/null 2>&1")
	t.Cleanup(func() { m.Must("umount", "--lazy", "disk") })
	return portableInstall{m.Path("bin/coffer"), m.Path("disk")}
}

// newOwner returns a person who backs up to a new folder on the disk.
func (i portableInstall) newOwner(t *testing.T) (p *clitest.User, place string) {
	p = clitest.NewUser(t)
	p.Wrapper = []string{"sh", "-c", `shift && exec "$0" "$@"`, i.program}
	dir, err := os.MkdirTemp(i.disk, "")
	testfiles.Must(t, err)
	place = filepath.Join(dir, "Photos")
	testfiles.Must(t, os.Mkdir(place, 0o700))

	p.Flow(clitest.SetupScript(place, clitest.NewNotepad(t)), "setup").WantStatus(t, cli.ExitIncomplete)
	return p, place
}

var firstNumber = regexp.MustCompile(`Number 1 +(\d{3} \d{3})`)

// firstSheetNumber returns number 1 of a sheet.
func firstSheetNumber(p *clitest.User, sheet ask.Paper) string {
	p.T.Helper()
	need.Programs(p.T, "pdftotext")
	cmd := testuser.New(p.T).Command("pdftotext", "-layout", "-", "-")
	cmd.Stdin = strings.NewReader(string(sheet.PDF))
	text, err := cmd.Output()
	testfiles.Must(p.T, err)
	return string(firstNumber.FindSubmatch(text)[1])
}

// heirSheetsScript returns the answers that make the sheets. They store number 1 of the first sheet in number.
func heirSheetsScript(p *clitest.User, number *string) clitest.Script {
	return clitest.Script{
		"Name three people": clitest.Enter("Anna", "Ben, 030 123456", "Clara, 040 234567", "Emma, 089 345678", "In my desk"),
		"Make ":             clitest.Click("Print here"),
		"Print ": func(s clitest.Screen) clitest.Response {
			*number = firstSheetNumber(p, s.Papers[0])
			return clitest.Enter(*number)(s)
		},
	}
}

func TestHeirsFlow(t *testing.T) {
	need.Slow(t)
	f := newPortableInstall(t)
	t.Run("make", func(t *testing.T) {
		clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
			p, _ := f.newOwner(t)
			var number string
			end := func(*clitest.FlowRun) string { return p.Summary() + p.Coffer(cli.ExitOK, "heirs", "try", number) }
			return clitest.FlowCase{User: p, Args: []string{"page", "heirs"}, Script: heirSheetsScript(p, &number), End: end}
		}).WantStatus(t, cli.ExitOK)
	})

	p, place := f.newOwner(t)
	if _, err := os.Stat(filepath.Join(place, "READ ME.txt")); err != nil {
		t.Errorf("the setup has not copied the restore programs: %v", err)
	}
	var ben, clara, replaced string
	p.Flow(heirSheetsScript(p, &ben), "page", "heirs").WantStatus(t, cli.ExitOK)

	const menu = "Sheets for your family"
	sc := heirSheetsScript(p, &clara)
	sc[menu] = clitest.Click("lost sheet")
	sc["Whose sheet"] = clitest.Click("Clara")
	p.Flow(sc, "page", "heirs").WantStatus(t, cli.ExitOK)

	sc = clitest.Script{menu: clitest.Click("still has"), "Ask for number 1": clitest.InSequence(clitest.Enter("123"), clitest.Enter(clara))}
	if told := p.Flow(sc, "page", "heirs").WantStatus(t, cli.ExitOK).MessageText(); !strings.Contains(told, "This is Clara's sheet") {
		t.Error(told)
	}

	// Empty fields keep the names. The files must go neither into the backups nor next to them.
	stick := t.TempDir()
	sc = heirSheetsScript(p, &replaced)
	sc[menu] = clitest.Click("new sheets")
	sc["Name three people"] = clitest.Enter("", "", "", "Emil, 089 1", "")
	sc["Make "] = clitest.Click("Save")
	folders := clitest.InSequence(clitest.Enter(p.Home), clitest.Enter(place), clitest.Enter(stick))
	sc["Where should the PDF"] = func(s clitest.Screen) clitest.Response {
		if s.Grants == "" {
			t.Error("the web UI would not report the saved sheets")
		}
		return folders(s)
	}
	p.Flow(sc, "page", "heirs").WantStatus(t, cli.ExitOK)
	if files, _ := filepath.Glob(filepath.Join(stick, "*.pdf")); len(files) != 3 {
		t.Errorf("the stick has %q", files)
	}
	if names := strings.Join(p.Settings().Heirs.Names(), " "); names != "Ben Clara Emil" {
		t.Errorf("the sheets are for %s", names)
	}
	p.WantOutput("not one of the current sheets", cli.ExitFailed, "heirs", "try", ben)
}

// A target that lacks the last change of the sheets still accepts the old ones.
func TestSheetsNotRemovedEverywhere(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Append(".config/coffer/coffer.toml", "\n[heirs]\nowner = 'Anna'\npeople = ['Ben', 'Clara', 'Emma']\nplace = 'At home'\n")
	p.Check(os.Rename(p.Path("target"), p.Path("away")))
	p.WantIncomplete(`! "target" still accepts the sheets`, "heirs", "remove")
}
