package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"coffer/internal/ask"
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
	t.Cleanup(func() { m.Run("umount", "disk") })
	return portableInstall{m.Path("bin/coffer"), m.Path("disk")}
}

// newOwner returns a person who backs up to a new folder on the disk.
func (f portableInstall) newOwner(t *testing.T) (p *testUser, place string) {
	p = newTestUser(t)
	p.Wrapper = []string{"sh", "-c", `shift && exec "$0" "$@"`, f.program}
	dir, err := os.MkdirTemp(f.disk, "")
	testfiles.Must(t, err)
	place = filepath.Join(dir, "Photos")
	testfiles.Must(t, os.Mkdir(place, 0o700))

	p.flow(setupScript(place, newNotepad(t)), "setup").wantStatus(t, exitIncomplete)
	return p, place
}

var firstNumber = regexp.MustCompile(`Number 1 +(\d{3} \d{3})`)

// firstSheetNumber returns number 1 of a sheet.
func (p *testUser) firstSheetNumber(sheet ask.Paper) string {
	p.t.Helper()
	need.Programs(p.t, "pdftotext")
	cmd := testuser.New(p.t).Command("pdftotext", "-layout", "-", "-")
	cmd.Stdin = strings.NewReader(string(sheet.PDF))
	text, err := cmd.Output()
	testfiles.Must(p.t, err)
	return string(firstNumber.FindSubmatch(text)[1])
}

// heirSheetsScript returns the answers that make the sheets. They store number 1 of the first sheet in number.
func (p *testUser) heirSheetsScript(number *string) script {
	return script{
		"Name three people": enter("Anna", "Ben, 030 123456", "Clara, 040 234567", "Emma, 089 345678", "In my desk"),
		"Make ":             click("Print here"),
		"Print ": func(s screenData) response {
			*number = p.firstSheetNumber(s.Papers[0])
			return enter(*number)(s)
		},
	}
}

func TestHeirsFlow(t *testing.T) {
	need.Slow(t)
	f := newPortableInstall(t)
	t.Run("make", func(t *testing.T) {
		runWithInterruptions(t, func(t *testing.T) flowCase {
			p, _ := f.newOwner(t)
			var number string
			end := func(*flowRun) string { return p.summary() + p.run(exitOK, "heirs", "try", number) }
			return flowCase{person: p, args: []string{"page", "heirs"}, script: p.heirSheetsScript(&number), end: end}
		}).wantStatus(t, exitOK)
	})

	p, place := f.newOwner(t)
	if _, err := os.Stat(filepath.Join(place, "READ ME.txt")); err != nil {
		t.Errorf("the setup has not copied the restore programs: %v", err)
	}
	var ben, clara, replaced string
	p.flow(p.heirSheetsScript(&ben), "page", "heirs").wantStatus(t, exitOK)

	const menu = "Sheets for your family"
	sc := p.heirSheetsScript(&clara)
	sc[menu] = click("lost sheet")
	sc["Whose sheet"] = click("Clara")
	p.flow(sc, "page", "heirs").wantStatus(t, exitOK)

	sc = script{menu: click("still has"), "Ask for number 1": inSequence(enter("123"), enter(clara))}
	if told := p.flow(sc, "page", "heirs").wantStatus(t, exitOK).messageText(); !strings.Contains(told, "This is Clara's sheet") {
		t.Error(told)
	}

	// Empty fields keep the names. The files must go neither into the backups nor next to them.
	stick := t.TempDir()
	sc = p.heirSheetsScript(&replaced)
	sc[menu] = click("new sheets")
	sc["Name three people"] = enter("", "", "", "Emil, 089 1", "")
	sc["Make "] = click("Save")
	folders := inSequence(enter(p.home), enter(place), enter(stick))
	sc["Where should the PDF"] = func(s screenData) response {
		if s.Grants == "" {
			t.Error("the web UI would not report the saved sheets")
		}
		return folders(s)
	}
	p.flow(sc, "page", "heirs").wantStatus(t, exitOK)
	if files, _ := filepath.Glob(filepath.Join(stick, "*.pdf")); len(files) != 3 {
		t.Errorf("the stick has %q", files)
	}
	if names := strings.Join(p.settings().Heirs.Names(), " "); names != "Ben Clara Emil" {
		t.Errorf("the sheets are for %s", names)
	}
	p.wantOutput("not one of the current sheets", exitFailed, "heirs", "try", ben)
}
