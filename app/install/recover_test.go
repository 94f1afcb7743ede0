package install_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/client"
)

func enterKey(key seal.Key) clitest.Responder {
	lines := keyring.Paper(key)
	return clitest.Enter(lines[:]...)
}

// sheetScript returns the answers of a person who has the recovery sheet.
func sheetScript(key seal.Key) clitest.Script {
	sc := clitest.RecoveryScript("My recovery sheet")
	sc[clitest.TitleKey] = enterKey(key)
	return sc
}

// withLetterAt returns a person who has saved a letter at place.
func withLetterAt(t *testing.T, place string) *clitest.User {
	old := clitest.NewUser(t)
	old.Coffer(cli.ExitOK, "setup", "--yes", "--target", place, "--paper-key", filepath.Join(t.TempDir(), "key"))
	old.SaveLetter("dear")
	return old
}

// A beginner has their disk and their sheet, and meets no technical word and no command.
func TestRecoveryOfBeginner(t *testing.T) {
	need.Slow(t)
	key := withLetterAt(t, testuser.PlugIn(t, "Backup").Path).Ring().Own[0]
	straight := clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		p := clitest.NewUser(t).WithSystemd("")
		end := func(*clitest.FlowRun) string { return fmt.Sprint(p.Read("letter"), p.Ring().Own[0].Equal(key)) }
		return clitest.FlowCase{User: p, Args: []string{"recover"}, Script: sheetScript(key), End: end}
	}).WantStatus(t, cli.ExitOK)

	if want := []string{clitest.TitleUnlockMethod, clitest.TitleKey, clitest.TitleWasStolen, clitest.TitleRestoreNow}; !slices.Equal(straight.Titles(), want) {
		t.Errorf("the screens are %q", straight.Titles())
	}
	if word := clitest.Jargon.FindString(straight.VisibleText()); word != "" || !strings.Contains(straight.MessageText(), "Your files are back.") {
		t.Errorf("the beginner reads %q in:\n%s", word, straight.VisibleText())
	}
	lines := keyring.Paper(key)
	straight.WantNoSecrets(t, lines[:]...)

	// After a wrong key, the user can type another one, or go back.
	p := clitest.NewUser(t).WithSystemd("")
	sc := sheetScript(key)
	sc[clitest.TitleKey] = clitest.InSequence(enterKey(seal.NewKey()), clitest.GoBack, clitest.Enter(lines[0], lines[2], lines[2], lines[3]), enterKey(key))
	run := p.Flow(sc, "recover").WantStatus(t, cli.ExitOK)
	run.WantNoSecrets(t, lines[:]...)
	for _, want := range []string{"this key does not open these backups", "Look for a recovery sheet", "line 2 has a typing"} {
		if !strings.Contains(run.VisibleText(), want) || p.Read("letter") != "dear" {
			t.Errorf("the letter or %q is missing:\n%s", want, run.VisibleText())
		}
	}
}

func TestRecoveryWaitsForDisk(t *testing.T) {
	usb := testuser.PlugIn(t, "Backup")
	lines := keyring.Paper(withLetterAt(t, usb.Path).Ring().Own[0])
	usb.Unplug()

	p := clitest.NewUser(t)
	s := p.Terminal("recover")
	s.ExpectMatch(`Plug in your backup disk(?s:.*)> `)
	usb.PlugIn()
	s.SendLine("")
	s.ExpectMatch(`1  Backup  \(It has backups\.\)(?s:.*)> `)

	// The pasted key needs no choice.
	s.SendLine(strings.Join(lines[:], "\r"))
	s.Converse(clitest.TitleWasStolen, "n", clitest.TitleRestoreNow, "y", "✓ Your files are back.")
	s.ExpectExit(cli.ExitOK)
	if p.Read("letter") != "dear" {
		t.Error("the letter is not back")
	}
}

// withoutPrivileges returns a person at a desktop who may not read the files of other users. Root without its
// privileges plays that person. The first call of pkexec only records its command, as if its window had been closed.
func withoutPrivileges(t *testing.T, usb *testuser.Disk) *clitest.User {
	need.Mounts(t)
	p := clitest.NewUser(t)
	p.Write("programs/pkexec", `#!/bin/sh
test -e ~/asked && exit
shift
printf '%s\0' "$@" >~/asked
echo Dismissed
exit 126
`)
	testfiles.Must(t, os.Chmod(p.Path("programs/pkexec"), 0o700))
	p.ExtraEnv = []string{"DISPLAY=:0", "XDG_RUNTIME_DIR=" + t.TempDir(), "PATH=" + p.Path("programs") + ":" + os.Getenv("PATH")}

	// Only udev tells the UUID of a disk whose top is closed.
	p.ExtraEnv = append(p.ExtraEnv, "DISK="+usb.Path)
	const enter = `mount -t tmpfs run /run; mkdir -p /run/udev/data
		uuid=$(blkid -p -s UUID -o value "$(findmnt -no SOURCE "$DISK")")
		echo "E:ID_FS_UUID=$uuid" >"/run/udev/data/b$(mountpoint -d "$DISK")"
		shift; exec setpriv --inh-caps=-all --bounding-set=-dac_override,-dac_read_search "$0" "$@"`
	p.Wrapper = []string{"unshare", "--mount", "sh", "-ec", enter, testuser.Program(t, "coffer")}
	return p
}

// runAsked is a shell command that runs the command which pkexec has recorded.
const runAsked = "xargs -0 -a asked env"

// On a new machine, the same person may have another user ID. They get the backups, and no other files.
func TestRecoveryFromDiskOfAnotherUser(t *testing.T) {
	need.Slow(t)
	usb := testuser.PlugIn(t, "Backup")
	key := withLetterAt(t, usb.Path).Ring().Own[0]
	outside := t.TempDir()
	testuser.Shell(t, usb.Path, "ln -s "+outside+" coffer/link; mkdir photos")

	for _, closed := range []string{"coffer", "."} {
		testuser.Shell(t, usb.Path, "chown -hR 1234 . "+outside+"; chmod 700 "+closed)
		p := withoutPrivileges(t, usb)
		allows := func(s clitest.Screen) clitest.Response {
			testuser.Shell(t, p.Home, runAsked)
			return clitest.Click("Make them mine")(s)
		}
		sc := sheetScript(key)
		sc[clitest.TitleWhichDisk] = clitest.Click("Backup")
		sc["belong to another user"] = clitest.InSequence(clitest.Click("myself"), clitest.Click("Make them mine"), allows)
		run := p.Flow(sc, "recover").WantStatus(t, cli.ExitOK)

		refused := run.Screens[2].Mistake + run.Screens[3].Mistake
		if !strings.Contains(refused, "belongs to another user") || !strings.Contains(refused, "Dismissed") {
			t.Errorf("the user reads:\n%s", run.VisibleText())
		}
		if p.Read("letter") != "dear" {
			t.Error("the letter is not back")
		}
		testuser.Shell(t, usb.Path, `test "$(stat -c %u photos `+outside+` | uniq)" = 1234`)
	}
}

// A closed disk may contain anything. Without backups, it keeps all its owners.
func TestUnreadableDiskWithoutBackups(t *testing.T) {
	usb := testuser.PlugIn(t, "Private")
	testuser.Shell(t, usb.Path, "mkdir photos coffer; chown -R 1234 .; chmod 700 .")

	p := withoutPrivileges(t, usb)
	sc := clitest.Script{clitest.TitleWhichDisk: clitest.Click("Private"), "belong to another user": clitest.InSequence(clitest.Click("Make them mine"), clitest.CancelFlow)}
	p.Flow(sc, "recover").WantStatus(t, cli.ExitInterrupted)

	testuser.Shell(t, p.Home, "("+runAsked+" || true) | grep 'no backups'")
	testuser.Shell(t, usb.Path, `test -z "$(find . ! -uid 1234)"`)
}

// The backups are in a folder, and two machines have used it.
func TestRecoveryOfFamily(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("dear")
	key := old.Ring().Own[0]
	kit := keyring.NewKit(key)
	testfiles.Must(t, old.Open().AddUnlockMethod(t.Context(), keyring.Method{Kind: keyring.MethodHeirs, Since: time.Now().UTC().Truncate(time.Second), Kit: kit}))
	twin := old.MustRecover("dear", old.Path("target"), old.Home+".key")
	twin.SaveLetter("from the twin")
	old.SaveLetter("from the first one")

	var numbers [2][]string
	for n := 1; n <= keyring.SheetNumbers; n++ {
		numbers[0] = append(numbers[0], kit.Sheet(key, 3).Number(n))
		numbers[1] = append(numbers[1], kit.Sheet(key, 1).Number(n))
	}

	straight := clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		sc := clitest.RecoveryScript("Two sheets for the family")
		sc["first sheet"] = clitest.Enter(numbers[0]...)
		sc["second sheet"] = clitest.Enter(numbers[1]...)
		sc["Which computer"] = func(s clitest.Screen) clitest.Response { return clitest.Enter(s.Choices[1].Value)(s) }
		sc[""] = clitest.NewNotepad(t).Respond

		// The family has no recovery sheet, so it makes one at the end.
		p := clitest.NewUser(t).WithSystemd("")
		args := []string{"recover", "--target", old.Path("target")}
		again := func() []string {
			if disk.Exists(p.Path(".config/coffer/coffer.toml")) {
				return []string{"key", "print"}
			}
			return args
		}
		end := func(last *clitest.FlowRun) string {
			if p.Read("letter") != "from the twin" {
				t.Errorf("the letter is %q", p.Read("letter"))
			}
			return p.DescribeRecovery(last)
		}
		const from = "Type the numbers of the first sheet"
		return clitest.FlowCase{User: p, Args: args, Script: sc, From: from, Again: again, End: end}
	}).WantStatus(t, cli.ExitOK)
	straight.WantNoSecrets(t, slices.Concat(numbers[:]...)...)
}

// passwordFixture is a folder with backups behind a password.
type passwordFixture struct {
	folder string
	card   client.Card
}

func newPasswordFixture(t *testing.T, folder string) passwordFixture {
	old := clitest.NewInProcessUser(t)
	old.Write("letter", "dear")
	card, err := client.ParseCard(old.SetUp(testvault.New(t, 1), folder))
	testfiles.Must(t, err)
	return passwordFixture{folder, card}
}

// triesLeft returns the number of tries that the vault allows.
func (f passwordFixture) triesLeft(t *testing.T) int {
	t.Helper()
	r, err := client.Find(t.Context(), f.card)
	testfiles.Must(t, err)
	return r.TriesLeft()
}

// cardScript returns the answers of a person who types their card.
func (f passwordFixture) cardScript(password clitest.Responder) clitest.Script {
	address, code, _ := strings.Cut(f.card.String(), " ")
	sc := clitest.RecoveryScript("A card and a password")
	sc[clitest.TitleCard] = clitest.Enter(code, address)
	sc[clitest.TitlePassword] = password
	return sc
}

// The owner mistypes their password once. No interruption costs a further try, or makes it look like an attacker's.
func TestRecoveryWithCard(t *testing.T) {
	need.Slow(t)
	var codes []string
	straight := clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		w := newPasswordFixture(t, clitest.NewFolder(t, "usb"))
		codes = append(codes, strings.Fields(w.card.String())[1])
		right := func(s clitest.Screen) clitest.Response {
			if left := w.triesLeft(t); left < 9 {
				t.Errorf("%d tries are left", left)
			}
			return clitest.Enter(clitest.Password)(s)
		}

		p := clitest.NewUser(t).WithSystemd("")
		end := func(last *clitest.FlowRun) string {
			return fmt.Sprint(p.DescribeRecovery(last), "\ntries ", w.triesLeft(t))
		}
		sc := w.cardScript(clitest.InSequence(clitest.Enter(clitest.WrongSecret), right))
		return clitest.FlowCase{User: p, Args: []string{"recover", "--target", w.folder}, Script: sc, From: clitest.TitleCard, End: end}
	}).WantStatus(t, cli.ExitOK)

	straight.WantNoSecrets(t, clitest.Password, clitest.WrongSecret, codes[0])
	if at := slices.Index(straight.Titles(), clitest.TitleWasStolen); straight.Screens[at].Back {
		t.Error("Back leads to the correct password")
	}
}

// The disk has the card. The same password counts once, even after Back to the welcome screen or in a read-only session.
func TestSamePasswordCountsOnce(t *testing.T) {
	w := newPasswordFixture(t, testuser.PlugIn(t, "Backup").Path)
	sc := clitest.Script{
		"Welcome":                 clitest.InSequence(clitest.Click("Get my files back"), clitest.Click("Only look"), clitest.Click("Get my files back")),
		clitest.TitleUnlockMethod: clitest.InSequence(clitest.Click("My password"), clitest.GoBack, clitest.Click("My password"), clitest.GoBack, clitest.Click("My password")),
		clitest.TitlePassword:     clitest.InSequence(clitest.Enter(""), clitest.Enter(clitest.WrongSecret), clitest.GoBack, clitest.Enter(clitest.WrongSecret), clitest.GoBack, clitest.Enter(clitest.WrongSecret), clitest.CancelFlow),
	}
	run := clitest.NewUser(t).Flow(sc, "page", "first").WantStatus(t, cli.ExitInterrupted)
	if left := w.triesLeft(t); left != 9 {
		t.Errorf("%d tries are left:\n%s", left, run.VisibleText())
	}
}

// The disk that is plugged in belongs to other backups. The right password still leads to the targets of its vault.
func TestRightPasswordAtWrongDisk(t *testing.T) {
	need.Slow(t)
	withLetterAt(t, testuser.PlugIn(t, "Other").Path)
	w := newPasswordFixture(t, clitest.NewFolder(t, "usb"))
	p := clitest.NewUser(t).WithSystemd("")
	p.Flow(w.cardScript(clitest.Enter(clitest.Password)), "recover").WantStatus(t, cli.ExitOK)
	if p.Read("letter") != "dear" {
		t.Error("the letter is not back")
	}
}

// After a theft, each run ends with the owner's letter, and with a new key that is on their sheet.
func TestRecoveryAfterTheft(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("dear")
	clitest.Backdate(t, old.Path("target"))
	old.SaveLetter("forged")
	stolen := old.Ring().Own[0]
	original := filepath.Join(t.TempDir(), "original")
	testfiles.Must(t, os.Rename(old.Path("target"), original))

	begin := func(t *testing.T) clitest.FlowCase {
		place := filepath.Join(t.TempDir(), "usb")
		testuser.Shell(t, "/", "cp -a "+original+" "+place)
		pad := clitest.NewNotepad(t)
		sc := sheetScript(stolen)
		sc[clitest.TitleWasStolen] = clitest.Click("Yes")
		sc[clitest.TitleWhenStolen] = clitest.Enter("yesterday", "18:00")
		sc[""] = pad.Respond

		p := clitest.NewUser(t).WithSystemd("")
		end := func(last *clitest.FlowRun) string {
			ring := p.Ring()
			if p.Read("letter") != "dear" || !ring.Own[0].Equal(pad.Key()) || ring.Own[0].Equal(stolen) || ring.Retiring() {
				t.Errorf("the letter is %q, or the key is not the new one:\n%s", p.Read("letter"), last.VisibleText())
			}
			return fmt.Sprint(p.DescribeRecovery(last), strings.Contains(last.MessageText(), "runs automatically"))
		}
		return clitest.FlowCase{User: p, Args: []string{"recover", "--target", place}, Script: sc, From: clitest.TitleWasStolen, End: end}
	}
	clitest.RunWithInterruptions(t, begin).WantStatus(t, cli.ExitOK)

	// Neither an empty day nor a day before all backups lets the attacker's backups in.
	tr := begin(t)
	tr.Script[clitest.TitleWhenStolen] = clitest.InSequence(clitest.Enter("", ""), clitest.Enter("", "23:59"), clitest.Enter("2020-01-01", ""), clitest.Enter("yesterday", ""))
	run := tr.User.Flow(tr.Script, tr.Args...).WantStatus(t, cli.ExitOK)
	tr.End(run)
	if strings.Count(run.VisibleText(), "the day is missing") != 2 || !strings.Contains(run.VisibleText(), "no backups that were stored") {
		t.Errorf("the user reads:\n%s", run.VisibleText())
	}
}

// After a theft, a person with only a password chooses a new one, and gets a new card.
func TestRecoveryAfterTheftWithPassword(t *testing.T) {
	need.Slow(t)
	w := newPasswordFixture(t, clitest.NewDisk(t, "usb"))
	clitest.Backdate(t, w.folder)

	const password = "violet-umbrella-acorn-cactus-kettle"
	pad := clitest.NewNotepad(t)
	sc := clitest.RecoveryScript("My password")
	sc[clitest.TitlePassword] = clitest.Enter(clitest.Password)
	sc[clitest.TitleWasStolen] = clitest.Click("Yes")
	sc[clitest.TitleWhenStolen] = clitest.InSequence(clitest.GoBack, clitest.Enter("yesterday", ""))
	sc["Choose a password"] = clitest.Enter(password, password)
	sc[""] = pad.Respond

	p := clitest.NewUser(t).WithSystemd("")
	run := p.Flow(sc, "recover", "--target", w.folder).WantStatus(t, cli.ExitOK)
	run.WantNoSecrets(t, clitest.Password, password)
	if got := p.WrongTries(password); len(p.Ring().Own) != 2 || pad.Lines["Code"] == "" {
		t.Errorf("the key or the card is not new:%s\n%s", got, run.VisibleText())
	}
}

// An abandoned recovery blocks neither a recovery with another key, nor a setup on another disk of the same name.
func TestAfterAbandonedRecovery(t *testing.T) {
	need.Slow(t)
	first, second := clitest.NewSetUpUser(t), clitest.NewSetUpUser(t)
	first.SaveLetter("dear")
	second.SaveLetter("hello")
	abandons := func() *clitest.User {
		sc := sheetScript(first.Ring().Own[0])
		sc[clitest.TitleRestoreNow] = clitest.CancelFlow
		p := clitest.NewUser(t)
		p.Flow(sc, "recover", "--target", first.Path("target")).WantStatus(t, cli.ExitInterrupted)
		return p
	}

	p := abandons()
	p.Coffer(cli.ExitOK, "recover", "--yes", "--target", second.Path("target"), "--paper-key", second.Home+".key")
	if p.Read("letter") != "hello" || len(p.Ring().All()) != 1 {
		t.Errorf("the letter is %q, and there are %d keys", p.Read("letter"), len(p.Ring().All()))
	}

	p = abandons()
	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", clitest.NewFolder(t, "target"), "--paper-key", filepath.Join(t.TempDir(), "key"))
	p.SaveLetter("new")
	if slices.ContainsFunc(p.Ring().All(), first.Ring().Own[0].Equal) {
		t.Error("the new setup has the key of the recovery")
	}
}

// The web UI of a read-only session does not show gaps, so an earlier screen does. Nothing stays on the machine.
func TestReadOnlyFlowShowsGaps(t *testing.T) {
	need.Slow(t)
	testuser.LockDisks(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("dear")
	key := old.Ring().Own[0]
	old.ReplaceKey()
	old.SaveLetter("later")

	const gaps = "Some files may be missing or old"
	for _, last := range []clitest.Responder{clitest.Enter(), clitest.CancelFlow} {
		sc := sheetScript(key)
		sc[clitest.TitleWhichDisk] = clitest.Click("somewhere else")
		sc[clitest.TitleUnlockMethod] = clitest.InSequence(clitest.GoBack, clitest.Click("My recovery sheet"))
		sc["Where are your backups?"] = clitest.Click("A folder")
		sc["A folder"] = clitest.InSequence(clitest.Enter(t.TempDir()), clitest.Enter(old.Path("target")))
		sc[gaps] = last

		p := clitest.NewReadOnlyUser(t)
		run := p.Flow(sc, "page", "look")
		if s := run.Screens[len(run.Screens)-1]; s.Title != gaps || !strings.Contains(s.Text, "This key was replaced") {
			t.Errorf("the user sees:\n%s", run.VisibleText())
		}
		clitest.WantOnlyFiles(t, p.Home, "tmp")
	}
}

// On a machine that is set up, the owner types the key that another machine has made.
func TestEnterKeyFlow(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	other := p.MustRecover("dear", p.Path("target"), p.Home+".key")
	old := p.Ring().Own[0]
	other.ReplaceKey()
	p.SaveLetter("hello")

	sc := sheetScript(old)
	sc[clitest.TitleKey] = clitest.InSequence(enterKey(old), enterKey(seal.NewKey()), clitest.GoBack, enterKey(other.Ring().Own[0]))
	run := p.Flow(sc, "recover").WantStatus(t, cli.ExitOK)
	if !p.Ring().Own[0].Equal(other.Ring().Own[0]) || len(p.Ring().All()) != 2 {
		t.Errorf("the machine has other keys:\n%s", run.VisibleText())
	}
}

// A recovery that was interrupted starts again, also if the power failed before the settings were written.
func TestInterruptRecover(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.Write("cake.md", "one")
	old.Coffer(cli.ExitOK, "backup")
	p := clitest.NewUser(t)
	args := []string{"recover", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	x := p.Terminal(args...)
	x.Converse(clitest.TitleWasStolen, "n")
	x.ExpectMatch(`2  No`)
	x.Interrupt()
	x.ExpectMatch("To continue: coffer recover")
	x.ExpectExit(cli.ExitInterrupted)
	for range 2 {
		p.Coffer(cli.ExitOK, append(args, "--yes")...)
		p.WantTranscript("~/cake.md 1 version, last today …", "find", "cake")
		if err := os.Remove(p.Path(".config/coffer/coffer.toml")); err != nil {
			t.Fatal(err)
		}
	}
}

// Files and folders that cannot be put back do not stop the backups of the new machine.
func TestRecoverMostFiles(t *testing.T) {
	old, place := clitest.NewSetUpUser(t), filepath.Join(t.TempDir(), "place")
	old.Write("cake.md", "one")
	if err := os.MkdirAll(filepath.Join(place, "folder"), 0o700); err != nil {
		t.Fatal(err)
	}
	old.Coffer(cli.ExitOK, "add", filepath.Join(place, "folder"))
	old.Coffer(cli.ExitOK, "backup")
	if err := errors.Join(os.RemoveAll(place), os.WriteFile(place, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	p := clitest.NewUser(t)
	p.Write("cake.md", "two")
	p.Write("Replaced", "in the way")
	got := p.Coffer(cli.ExitIncomplete, "recover", "--json", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	if !strings.Contains(got, `"service"`) {
		t.Errorf("recover did not start the service: %s", got)
	}
}

// The disk of another test has the same host name, and a newer key.
func TestCardIgnoresDisksOfOtherTests(t *testing.T) {
	need.Slow(t)
	card := clitest.NewInProcessUser(t).SetUp(testvault.New(t, 1), t.TempDir())

	// The date of a key has whole seconds.
	time.Sleep(time.Second)
	withLetterAt(t, testuser.PlugIn(t, "Other").Path)
	clitest.NewInProcessUser(t).MustRecover(card, nil)
}
