package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"coffer/app"
	"coffer/internal/disk"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
	"coffer/vault/client"
)

// Parts of the titles of a recovery's screens.
const (
	titleWhichDisk    = "Which disk has your backups?"
	titleUnlockMethod = "How can you open the backups?"
	titleKey          = "Type the key from your recovery sheet"
	titleCard         = "Type what is on your card"
	titlePassword     = "Type your password"
	titleWasStolen    = "Was the old computer stolen?"
	titleWhenStolen   = "When did you last have it?"
	titleRestoreNow   = "Put your files back now?"
	wrongSecret       = "something else entirely"
)

func enterKey(key seal.Key) responder {
	lines := keyring.Paper(key)
	return enter(lines[:]...)
}

// recoveryScript returns the answers of a person whose machine was not stolen. way is the name of a choice.
func recoveryScript(method string) script {
	return script{titleUnlockMethod: click(method), titleWasStolen: click("No"), titleRestoreNow: click("Yes")}
}

// sheetScript returns the answers of a person who has the recovery sheet.
func sheetScript(key seal.Key) script {
	sc := recoveryScript("My recovery sheet")
	sc[titleKey] = enterKey(key)
	return sc
}

// describeRecovery describes the settings and the letter of p, for [flowCase.end].
func (p *testUser) describeRecovery(*flowRun) string {
	return fmt.Sprintf("%s\nkeys %d\nletter %s", p.summary(), len(p.ring().Own), p.Read("letter"))
}

// withLetterAt returns a person who has saved a letter at place.
func withLetterAt(t *testing.T, place string) *testUser {
	old := newTestUser(t)
	old.run(exitOK, "setup", "--yes", "--target", place, "--paper-key", filepath.Join(t.TempDir(), "key"))
	old.saveLetter("dear")
	return old
}

// A beginner has their disk and their sheet, and meets no technical word and no command.
func TestRecoveryOfBeginner(t *testing.T) {
	need.Slow(t)
	key := withLetterAt(t, testuser.PlugIn(t, "Backup").Path).ring().Own[0]
	straight := runWithInterruptions(t, func(t *testing.T) flowCase {
		p := newTestUser(t).withSystemd("")
		end := func(*flowRun) string { return fmt.Sprint(p.Read("letter"), p.ring().Own[0].Equal(key)) }
		return flowCase{person: p, args: []string{"recover"}, script: sheetScript(key), end: end}
	}).wantStatus(t, exitOK)

	if want := []string{titleUnlockMethod, titleKey, titleWasStolen, titleRestoreNow}; !slices.Equal(straight.titles(), want) {
		t.Errorf("the screens are %q", straight.titles())
	}
	if word := jargon.FindString(straight.visibleText()); word != "" || !strings.Contains(straight.messageText(), "Your files are back.") {
		t.Errorf("the beginner reads %q in:\n%s", word, straight.visibleText())
	}
	lines := keyring.Paper(key)
	straight.wantNoSecrets(t, lines[:]...)

	// After a wrong key, the user can type another one, or go back.
	p := newTestUser(t).withSystemd("")
	sc := sheetScript(key)
	sc[titleKey] = inSequence(enterKey(seal.NewKey()), goBack, enter(lines[0], lines[2], lines[2], lines[3]), enterKey(key))
	run := p.flow(sc, "recover").wantStatus(t, exitOK)
	run.wantNoSecrets(t, lines[:]...)
	for _, want := range []string{"this key does not open these backups", "Look for a recovery sheet", "line 2 has a typing"} {
		if !strings.Contains(run.visibleText(), want) || p.Read("letter") != "dear" {
			t.Errorf("the letter or %q is missing:\n%s", want, run.visibleText())
		}
	}
}

func TestRecoveryWaitsForDisk(t *testing.T) {
	usb := testuser.PlugIn(t, "Backup")
	lines := keyring.Paper(withLetterAt(t, usb.Path).ring().Own[0])
	usb.Unplug()

	p := newTestUser(t)
	s := p.startTerminal("recover")
	s.ExpectMatch(`Plug in your backup disk(?s:.*)> `)
	usb.PlugIn()
	s.SendLine("")
	s.ExpectMatch(`1  Backup  \(It has backups\.\)(?s:.*)> `)

	// The pasted key needs no choice.
	s.SendLine(strings.Join(lines[:], "\r"))
	s.Converse(titleWasStolen, "n", titleRestoreNow, "y", "✓ Your files are back.")
	s.ExpectExit(exitOK)
	if p.Read("letter") != "dear" {
		t.Error("the letter is not back")
	}
}

// withoutPrivileges returns a person at a desktop who may not read the files of other users. Root without its
// privileges plays that person. The first call of pkexec only records its command, as if its window had been closed.
func withoutPrivileges(t *testing.T, usb *testuser.Disk) *testUser {
	need.Mounts(t)
	p := newTestUser(t)
	p.write("programs/pkexec", `#!/bin/sh
test -e ~/asked && exit
shift
printf '%s\0' "$@" >~/asked
echo Dismissed
exit 126
`)
	testfiles.Must(t, os.Chmod(p.path("programs/pkexec"), 0o700))
	p.env = []string{"DISPLAY=:0", "XDG_RUNTIME_DIR=" + t.TempDir(), "PATH=" + p.path("programs") + ":" + os.Getenv("PATH")}

	// Only udev tells the UUID of a disk whose top is closed.
	p.env = append(p.env, "DISK="+usb.Path)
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
	key := withLetterAt(t, usb.Path).ring().Own[0]
	outside := t.TempDir()
	testuser.Shell(t, usb.Path, "ln -s "+outside+" coffer/link; mkdir photos")

	for _, closed := range []string{"coffer", "."} {
		testuser.Shell(t, usb.Path, "chown -hR 1234 . "+outside+"; chmod 700 "+closed)
		p := withoutPrivileges(t, usb)
		allows := func(s screenData) response {
			testuser.Shell(t, p.home, runAsked)
			return click("Make them mine")(s)
		}
		sc := sheetScript(key)
		sc[titleWhichDisk] = click("Backup")
		sc["belong to another user"] = inSequence(click("myself"), click("Make them mine"), allows)
		run := p.flow(sc, "recover").wantStatus(t, exitOK)

		refused := run.Screens[2].Mistake + run.Screens[3].Mistake
		if !strings.Contains(refused, "belongs to another user") || !strings.Contains(refused, "Dismissed") {
			t.Errorf("the user reads:\n%s", run.visibleText())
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
	sc := script{titleWhichDisk: click("Private"), "belong to another user": inSequence(click("Make them mine"), cancelFlow)}
	p.flow(sc, "recover").wantStatus(t, exitInterrupted)

	testuser.Shell(t, p.home, "("+runAsked+" || true) | grep 'no backups'")
	testuser.Shell(t, usb.Path, `test -z "$(find . ! -uid 1234)"`)
}

// The backups are in a folder, and two machines have used it.
func TestRecoveryOfFamily(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("dear")
	key := old.ring().Own[0]
	kit := keyring.NewKit(key)
	testfiles.Must(t, old.open().AddUnlockMethod(t.Context(), keyring.Method{Kind: keyring.MethodHeirs, Since: time.Now().UTC().Truncate(time.Second), Kit: kit}))
	twin := old.mustRecover("dear", old.path("target"), old.home+".key")
	twin.saveLetter("from the twin")
	old.saveLetter("from the first one")

	var numbers [2][]string
	for n := 1; n <= keyring.SheetNumbers; n++ {
		numbers[0] = append(numbers[0], kit.Sheet(key, 3).Number(n))
		numbers[1] = append(numbers[1], kit.Sheet(key, 1).Number(n))
	}

	straight := runWithInterruptions(t, func(t *testing.T) flowCase {
		sc := recoveryScript("Two sheets for the family")
		sc["first sheet"] = enter(numbers[0]...)
		sc["second sheet"] = enter(numbers[1]...)
		sc["Which computer"] = func(s screenData) response { return enter(s.Choices[1].Value)(s) }
		sc[""] = newNotepad(t).respond

		// The family has no recovery sheet, so it makes one at the end.
		p := newTestUser(t).withSystemd("")
		args := []string{"recover", "--target", old.path("target")}
		again := func() []string {
			if disk.Exists(p.path(".config/coffer/coffer.toml")) {
				return []string{"key", "print"}
			}
			return args
		}
		end := func(last *flowRun) string {
			if p.Read("letter") != "from the twin" {
				t.Errorf("the letter is %q", p.Read("letter"))
			}
			return p.describeRecovery(last)
		}
		const from = "Type the numbers of the first sheet"
		return flowCase{person: p, args: args, script: sc, from: from, again: again, end: end}
	}).wantStatus(t, exitOK)
	straight.wantNoSecrets(t, slices.Concat(numbers[:]...)...)
}

// passwordFixture is a folder with backups behind a password.
type passwordFixture struct {
	folder string
	card   client.Card
}

func newPasswordFixture(t *testing.T, folder string) passwordFixture {
	old := newInProcessUser(t)
	old.write("letter", "dear")
	card, err := client.ParseCard(old.setUp(testvault.New(t, 1), folder))
	testfiles.Must(t, err)
	return passwordFixture{folder, card}
}

// triesLeft returns the number of tries that the vault allows.
func (w passwordFixture) triesLeft(t *testing.T) int {
	t.Helper()
	r, err := client.Find(t.Context(), w.card)
	testfiles.Must(t, err)
	return r.TriesLeft()
}

// cardScript returns the answers of a person who types their card.
func (w passwordFixture) cardScript(password responder) script {
	address, code, _ := strings.Cut(w.card.String(), " ")
	sc := recoveryScript("A card and a password")
	sc[titleCard] = enter(code, address)
	sc[titlePassword] = password
	return sc
}

// The owner mistypes their password once. No interruption costs a further try, or makes it look like an attacker's.
func TestRecoveryWithCard(t *testing.T) {
	need.Slow(t)
	var codes []string
	straight := runWithInterruptions(t, func(t *testing.T) flowCase {
		w := newPasswordFixture(t, emptyFolder(t, "usb"))
		codes = append(codes, strings.Fields(w.card.String())[1])
		right := func(s screenData) response {
			if left := w.triesLeft(t); left < 9 {
				t.Errorf("%d tries are left", left)
			}
			return enter(vaultPassword)(s)
		}

		p := newTestUser(t).withSystemd("")
		end := func(last *flowRun) string { return fmt.Sprint(p.describeRecovery(last), "\ntries ", w.triesLeft(t)) }
		sc := w.cardScript(inSequence(enter(wrongSecret), right))
		return flowCase{person: p, args: []string{"recover", "--target", w.folder}, script: sc, from: titleCard, end: end}
	}).wantStatus(t, exitOK)

	straight.wantNoSecrets(t, vaultPassword, wrongSecret, codes[0])
	if at := slices.Index(straight.titles(), titleWasStolen); straight.Screens[at].Back {
		t.Error("Back leads to the correct password")
	}
}

// The disk has the card. The same password counts once, even after Back to the welcome screen or in a read-only session.
func TestSamePasswordCountsOnce(t *testing.T) {
	w := newPasswordFixture(t, testuser.PlugIn(t, "Backup").Path)
	sc := script{
		"Welcome":         inSequence(click("Get my files back"), click("Only look"), click("Get my files back")),
		titleUnlockMethod: inSequence(click("My password"), goBack, click("My password"), goBack, click("My password")),
		titlePassword:     inSequence(enter(""), enter(wrongSecret), goBack, enter(wrongSecret), goBack, enter(wrongSecret), cancelFlow),
	}
	run := newTestUser(t).flow(sc, "page", "first").wantStatus(t, exitInterrupted)
	if left := w.triesLeft(t); left != 9 {
		t.Errorf("%d tries are left:\n%s", left, run.visibleText())
	}
}

// The disk that is plugged in belongs to other backups. The right password still leads to the targets of its vault.
func TestRightPasswordAtWrongDisk(t *testing.T) {
	need.Slow(t)
	withLetterAt(t, testuser.PlugIn(t, "Other").Path)
	w := newPasswordFixture(t, emptyFolder(t, "usb"))
	p := newTestUser(t).withSystemd("")
	p.flow(w.cardScript(enter(vaultPassword)), "recover").wantStatus(t, exitOK)
	if p.Read("letter") != "dear" {
		t.Error("the letter is not back")
	}
}

// storedDaysAgo lets all objects in folder look three days old.
func storedDaysAgo(t *testing.T, folder string) {
	stored := time.Now().AddDate(0, 0, -3)
	testfiles.Must(t, filepath.WalkDir(folder, func(path string, _ os.DirEntry, err error) error {
		return errors.Join(err, os.Chtimes(path, stored, stored))
	}))
}

// After a theft, each run ends with the owner's letter, and with a new key that is on their sheet.
func TestRecoveryAfterTheft(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("dear")
	storedDaysAgo(t, old.path("target"))
	old.saveLetter("forged")
	stolen := old.ring().Own[0]
	original := filepath.Join(t.TempDir(), "original")
	testfiles.Must(t, os.Rename(old.path("target"), original))

	begin := func(t *testing.T) flowCase {
		place := filepath.Join(t.TempDir(), "usb")
		testuser.Shell(t, "/", "cp -a "+original+" "+place)
		pad := newNotepad(t)
		sc := sheetScript(stolen)
		sc[titleWasStolen] = click("Yes")
		sc[titleWhenStolen] = enter("yesterday", "18:00")
		sc[""] = pad.respond

		p := newTestUser(t).withSystemd("")
		end := func(last *flowRun) string {
			ring := p.ring()
			if p.Read("letter") != "dear" || !ring.Own[0].Equal(pad.key()) || ring.Own[0].Equal(stolen) || ring.Retiring() {
				t.Errorf("the letter is %q, or the key is not the new one:\n%s", p.Read("letter"), last.visibleText())
			}
			return fmt.Sprint(p.describeRecovery(last), strings.Contains(last.messageText(), "runs automatically"))
		}
		return flowCase{person: p, args: []string{"recover", "--target", place}, script: sc, from: titleWasStolen, end: end}
	}
	runWithInterruptions(t, begin).wantStatus(t, exitOK)

	// Neither an empty day nor a day before all backups lets the attacker's backups in.
	tr := begin(t)
	tr.script[titleWhenStolen] = inSequence(enter("", ""), enter("", "23:59"), enter("2020-01-01", ""), enter("yesterday", ""))
	run := tr.person.flow(tr.script, tr.args...).wantStatus(t, exitOK)
	tr.end(run)
	if strings.Count(run.visibleText(), "the day is missing") != 2 || !strings.Contains(run.visibleText(), "no backups that were stored") {
		t.Errorf("the user reads:\n%s", run.visibleText())
	}
}

// After a theft, a person with only a password chooses a new one, and gets a new card.
func TestRecoveryAfterTheftWithPassword(t *testing.T) {
	need.Slow(t)
	w := newPasswordFixture(t, emptyFolder(t, "usb"))
	storedDaysAgo(t, w.folder)

	const password = "violet-umbrella-forty-two"
	pad := newNotepad(t)
	sc := recoveryScript("My password")
	sc[titlePassword] = enter(vaultPassword)
	sc[titleWasStolen] = click("Yes")
	sc[titleWhenStolen] = inSequence(goBack, enter("yesterday", ""))
	sc["Choose a password"] = enter(password, password)
	sc[""] = pad.respond

	p := newTestUser(t).withSystemd("")
	run := p.flow(sc, "recover", "--target", w.folder).wantStatus(t, exitOK)
	run.wantNoSecrets(t, vaultPassword, password)
	if got := wrongTries(p, password); len(p.ring().Own) != 2 || pad.lines["Code"] == "" {
		t.Errorf("the key or the card is not new:%s\n%s", got, run.visibleText())
	}
}

// An abandoned recovery blocks neither a recovery with another key, nor a setup on another disk of the same name.
func TestAfterAbandonedRecovery(t *testing.T) {
	need.Slow(t)
	first, second := newSetUpUser(t), newSetUpUser(t)
	first.saveLetter("dear")
	second.saveLetter("hello")
	abandons := func() *testUser {
		sc := sheetScript(first.ring().Own[0])
		sc[titleRestoreNow] = cancelFlow
		p := newTestUser(t)
		p.flow(sc, "recover", "--target", first.path("target")).wantStatus(t, exitInterrupted)
		return p
	}

	p := abandons()
	p.run(exitOK, "recover", "--yes", "--target", second.path("target"), "--paper-key", second.home+".key")
	if p.Read("letter") != "hello" || len(p.ring().All()) != 1 {
		t.Errorf("the letter is %q, and there are %d keys", p.Read("letter"), len(p.ring().All()))
	}

	p = abandons()
	p.run(exitOK, "setup", "--yes", "--target", emptyFolder(t, "target"), "--paper-key", filepath.Join(t.TempDir(), "key"))
	p.saveLetter("new")
	if slices.ContainsFunc(p.ring().All(), first.ring().Own[0].Equal) {
		t.Error("the new setup has the key of the recovery")
	}
}

// readOnlyFlow is "Only look at my backups" without its page.
func readOnlyFlow(a *app.App, ctx context.Context) error {
	m, err := a.BrowseReadOnly(ctx)
	if err != nil {
		return err
	}
	return app.EndReadOnlySession(m)
}

// The web UI of a read-only session does not show gaps, so an earlier screen does. Nothing stays on the machine.
func TestReadOnlyFlowShowsGaps(t *testing.T) {
	need.Slow(t)
	testuser.LockDisks(t)
	old := newSetUpUser(t)
	old.saveLetter("dear")
	key := old.ring().Own[0]
	old.replaceKey()
	old.saveLetter("later")

	const gaps = "Some files may be missing or old"
	for _, last := range []responder{enter(), cancelFlow} {
		sc := sheetScript(key)
		sc[titleWhichDisk] = click("somewhere else")
		sc[titleUnlockMethod] = inSequence(goBack, click("My recovery sheet"))
		sc["Where are your backups?"] = click("A folder")
		sc["A folder"] = inSequence(enter(t.TempDir()), enter(old.path("target")))
		sc[gaps] = last

		p := newReadOnlyUser(t)
		run := p.flow(sc, "page", "look")
		if s := run.Screens[len(run.Screens)-1]; s.Title != gaps || !strings.Contains(s.Text, "This key was replaced") {
			t.Errorf("the user sees:\n%s", run.visibleText())
		}
		wantOnlyFiles(t, p.home, "tmp")
	}
}

// On a machine that is set up, the owner types the key that another machine has made.
func TestEnterKeyFlow(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	other := p.mustRecover("dear", p.path("target"), p.home+".key")
	old := p.ring().Own[0]
	other.replaceKey()
	p.saveLetter("hello")

	sc := sheetScript(old)
	sc[titleKey] = inSequence(enterKey(old), enterKey(seal.NewKey()), goBack, enterKey(other.ring().Own[0]))
	run := p.flow(sc, "recover").wantStatus(t, exitOK)
	if !p.ring().Own[0].Equal(other.ring().Own[0]) || len(p.ring().All()) != 2 {
		t.Errorf("the machine has other keys:\n%s", run.visibleText())
	}
}
