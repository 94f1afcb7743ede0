package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/keyring"
	"coffer/machine/sheet"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// printedPage contains the pieces of text on a page of the recovery sheet, in their order.
type printedPage []string

// pdfText matches a piece of text in a PDF file that is not compressed.
var pdfText = regexp.MustCompile(`\((.*?)\) ?Tj`)

func readPage(pdf []byte) (page printedPage) {
	for _, piece := range pdfText.FindAllSubmatch(pdf, -1) {
		page = append(page, string(piece[1]))
	}
	return page
}

// after returns the text next to the label of a field, or "".
func (page printedPage) after(label string) string {
	label = strings.Replace(label, "at the bottom", "of this sheet", 1)
	if i := slices.Index(page, label); i >= 0 && i+1 < len(page) {
		return page[i+1]
	}
	return ""
}

// respond types what a screen asks for from the page.
func (page printedPage) respond(s screenData) (r response) {
	for _, f := range s.Fields {
		r.Answer = append(r.Answer, page.after(f.Label))
	}
	return r
}

// key returns the four lines, as in a file for --paper-key.
func (page printedPage) key() (text string) {
	for i := range keyring.PaperLines {
		text += page.after(fmt.Sprint("Line ", i+1)) + "\n"
	}
	return text
}

// card returns the address of the first server and the code, as in a file for --card.
func (page printedPage) card() string {
	server := slices.IndexFunc(page, func(text string) bool { return strings.HasSuffix(text, "'s server") })
	return page[server+1] + "   " + page.after("Code")
}

// printer prints each page that a flow offers.
type printer struct{ last printedPage }

// respond reacts to all screens of a printed page.
func (p *printer) respond(s screenData) response {
	if s.Choices != nil {
		return click("Print it")(s)
	}
	p.last = readPage(s.Papers[0].PDF)
	return p.last.respond(s)
}

// sheetStatusIn returns what the output of "status --json" says about the recovery sheet, such as "warning: TEXT", or "".
func sheetStatusIn(t *testing.T, output string) string {
	t.Helper()
	var s statusResult
	testfiles.Must(t, json.NewDecoder(strings.NewReader(output)).Decode(&s))
	for _, p := range s.Problems {
		if p.Kind == problem.Sheet {
			reason := strings.TrimPrefix(p.Text, "Print a new recovery sheet, because ")
			return p.Severity.String() + ": " + strings.TrimSuffix(reason, ".")
		}
	}
	return ""
}

func sheetWarning(reason sheet.Reason) string { return "warning: " + string(reason) }

// wantSheetStatus fails unless the status says want about the sheet. The service must not run.
func (p *testUser) wantSheetStatus(want string) {
	p.t.Helper()
	if got := sheetStatusIn(p.t, p.run(exitFailed, "status", "--json")); got != want {
		p.t.Fatalf("the sheet is %q, want %q", got, want)
	}
}

// wantSheetStatus is like [testUser.wantSheetStatus].
func (c *inProcessUser) wantSheetStatus(want string) {
	c.t.Helper()
	if got := sheetStatusIn(c.t, c.coffer(exitFailed, "status", "--json")); got != want {
		c.t.Fatalf("the sheet is %q, want %q", got, want)
	}
}

// addTargetToSettings adds a target to the settings, without contacting it.
func (p *testUser) addTargetToSettings(url string) {
	p.t.Helper()
	testfiles.Must(p.t, config.Edit(p.path(".config/coffer/coffer.toml"), func(u *config.Settings) {
		u.Targets = append(u.Targets, config.Target{Name: "online", URL: url})
	}))
}

func (p *testUser) deleteSheetRecord() {
	p.t.Helper()
	testfiles.Must(p.t, os.Remove(p.path(".local/state/coffer/sheet.json")))
}

// A setup needs one screen with one line of the key, and its number. The printed key opens the backups.
func TestSetupWithPrinter(t *testing.T) {
	straight := runWithInterruptions(t, func(t *testing.T) flowCase {
		p := newTestUser(t).withSystemd("")
		var paper printer
		sc := setupScript(emptyFolder(t, "usb"), nil)
		sc[""] = paper.respond

		end := func(*flowRun) string {
			p.wantSheetStatus("")
			if paper.last.key() != keyring.PaperText(p.ring().Own[0]) {
				t.Error("the paper has another key")
			}
			return p.summary()
		}
		return flowCase{person: p, args: []string{"setup"}, script: sc, from: "Make your recovery sheet", end: end}
	}).wantStatus(t, exitOK)

	last := straight.Screens[len(straight.Screens)-1]
	if last.Title != "Print the sheet" || len(last.Fields) != 2 || len(last.Secret) > 0 {
		t.Errorf("the last screen is %+v", last.text())
	}
	straight.wantNoSecrets(t, strings.Fields(readPage(last.Papers[0].PDF).key())...)
}

// The owner prints the sheet, goes back, and chooses another target. The first paper has the same key, but is refused.
func TestSheetOfAnotherTarget(t *testing.T) {
	p := newTestUser(t).withSystemd("")
	var first printedPage
	var second printer

	sc := setupScript("", nil)
	sc["A folder"] = inSequence(enter(emptyFolder(t, "first")), enter(emptyFolder(t, "second")))
	sc["Make your recovery sheet"] = inSequence(click("Print it"), goBack, click("Print it"))
	sc["Print the sheet"] = inSequence(
		func(s screenData) response {
			first = readPage(s.Papers[0].PDF)
			return goBack(s)
		},
		func(s screenData) response { return first.respond(s) },
		second.respond,
	)
	run := p.flow(sc, "setup").wantStatus(t, exitOK)

	if got := run.Screens[len(run.Screens)-1].Mistake; got != "this is an older sheet. Print the new one" {
		t.Errorf("for the first paper, the mistake is %q", got)
	}
	if first.key() != second.last.key() || !strings.Contains(strings.Join(second.last, ""), "second") {
		t.Errorf("the second paper is %q", second.last)
	}
	p.wantSheetStatus("")
}

// A second disk needs no new sheet. When the first one goes, the command offers the page.
func TestMovedBackups(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.flow(script{}, "target", "add", emptyFolder(t, "second")).wantStatus(t, exitOK)
	p.wantSheetStatus("")

	run := p.flow(script{"": click("Not now")}, "target", "remove", "target").wantStatus(t, exitOK)
	if len(run.Screens) != 1 || !strings.Contains(run.Screens[0].Text, string(sheet.Moved)) {
		t.Errorf("the user sees\n%s", run.visibleText())
	}
	p.wantSheetStatus(sheetWarning(sheet.Moved))

	// Another command does not ask again.
	p.flow(script{}, "target", "add", emptyFolder(t, "third")).wantStatus(t, exitOK)
	p.run(exitOK, "key", "try", "--paper-key", p.home+".key")
	p.wantSheetStatus(sheetWarning(sheet.Moved))

	p.flow(script{"Make your": click("Print it"), "Print the sheet": cancelFlow}, "key", "print").wantStatus(t, exitInterrupted)
	p.wantSheetStatus(sheetWarning(sheet.Moved))

	run = p.flow(script{"": new(printer).respond}, "key", "print").wantStatus(t, exitOK)
	if !strings.Contains(run.messageText(), "The old sheet still opens your backups. Destroy it.") {
		t.Errorf("the flow ends with\n%s", run.messageText())
	}
	p.wantSheetStatus("")
}

// No paper and no screen has rclone's options, because they may contain a password.
func TestSheetHidesOptions(t *testing.T) {
	p := newSetUpUser(t)
	p.addTargetToSettings("rclone:nas,pass=canary:backups")
	p.wantSheetStatus(sheetWarning(sheet.NoRemoteTarget))

	pdf := filepath.Join(t.TempDir(), "sheet.pdf")
	p.run(exitOK, "key", "print", "--output", pdf)
	p.wantSheetStatus("")
	run := p.flow(script{"": newNotepad(t).respond}, "key", "print").wantStatus(t, exitOK)

	printed, err := os.ReadFile(pdf)
	testfiles.Must(t, err)
	for _, text := range []string{string(printed), run.visibleText()} {
		if strings.Contains(text, "canary") || !strings.Contains(text, `rclone calls "nas"`) {
			t.Errorf("the place is wrong in\n%s", text)
		}
	}
}

// A miswritten line does not pass. Back shows the lines again.
func TestHandwritingTypo(t *testing.T) {
	p := newSetUpUser(t)
	p.deleteSheetRecord()
	pad := newNotepad(t)
	miswritten := func(s screenData) response {
		r := pad.respond(s)
		r.Answer[3] = keyring.Paper(newSetUpUser(t).ring().Own[0])[3]
		return r
	}

	run := p.flow(script{
		"Type the four lines": inSequence(miswritten, func(screenData) response { return response{Back: true} }, pad.respond),
		"":                    pad.respond,
	}, "key", "print").wantStatus(t, exitOK)
	if s := run.Screens; len(s) != 6 || !strings.Contains(s[3].Mistake, "another key") || len(s[4].Secret) != 4 {
		t.Errorf("the user sees\n%s", run.visibleText())
	}
	p.wantSheetStatus("")
}

// Without a record, the verdict of the service is bad. Each way of showing the key ends this. A stale page is minor.
func TestSheetInStatus(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.addSecondTarget()
	p.startService()
	pad := newNotepad(t)

	for _, confirm := range []func(){
		func() { p.flow(script{"": pad.respond}, "key", "print").wantStatus(t, exitOK) },
		func() { p.flow(script{"": pad.respond}, "key", "try").wantStatus(t, exitOK) },
		func() { p.run(exitOK, "key", "try", "--paper-key", p.home+".key") },
		func() { p.run(exitOK, "key", "print", "--show") },
		func() { p.run(exitOK, "key", "print", "--output", filepath.Join(t.TempDir(), "key.pdf")) },
	} {
		p.deleteSheetRecord()
		const want = "! Print a new recovery sheet, because it must show your current key.\n  Print it: coffer key print\n"
		if got := p.run(exitFailed, "status"); !strings.HasPrefix(got, want) || strings.Count(got, "sheet, ") != 1 {
			t.Fatalf("got %s", got)
		}
		confirm()
		p.run(exitOK, "status")
	}

	p.run(exitOK, "target", "add", emptyFolder(t, "third"))
	p.run(exitOK, "target", "remove", "target")
	p.run(exitOK, "target", "remove", "second")
	p.wantOutput("! Print a new recovery sheet, because your backups have moved.", exitOK, "status")
}

// If no disk holds the card, it needs a page of its own. The service runs before that page is shown. After Cancel, the
// status warns until the card is on paper.
func TestCancelAtCard(t *testing.T) {
	need.Slow(t)
	started := filepath.Join(t.TempDir(), "started")
	p := newTestUser(t).withSystemd("touch " + started)
	p.write("Recipes/cake.md", "butter")
	s3 := testminio.Start(t)

	sc := invitationScript(testvault.New(t, 1).Invite(), newNotepad(t))
	sc["What should"] = click("All my files")
	sc[titleTarget] = click("Online storage")
	sc["Online storage"] = enter(s3.Endpoint+"/no-disk", s3.Access, s3.Secret)
	sc["Put your card on paper"] = cancelFlow
	run := p.flow(sc, "setup").wantStatus(t, exitInterrupted)
	if _, err := os.Stat(started); err != nil || !strings.Contains(run.messageText(), "coffer key print") {
		t.Errorf("the service: %v. The flow ends with\n%s", err, run.messageText())
	}
	p.wantSheetStatus(sheetWarning(sheet.NewCard))

	// The key is on paper already, so only the card is offered.
	var paper printer
	run = p.flow(script{"": paper.respond}, "key", "print").wantStatus(t, exitOK)
	run.wantNoSecrets(t, paper.last.after("Code"))
	if len(run.Screens) != 2 || strings.TrimSpace(paper.last.key()) != "" {
		t.Errorf("after %q, the paper is %q", run.titles(), paper.last)
	}
	p.wantSheetStatus("")

	p.run(exitOK, "backup")
	found := newInProcessUser(t)
	card, password := found.write("card", paper.last.card()), found.write("password", vaultPassword)
	found.coffer(exitOK, "recover", "--yes", "--card", card, "--password-file", password)
	found.wantTestFile()
}

// If nothing is stale, the owner chooses the page. A new card is confirmed, and never printed in a message.
func TestPrintKeyOrCard(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	var paper printer
	p.flow(script{"What do you want": click("My key"), "": paper.respond}, "key", "print").wantStatus(t, exitOK)
	if paper.last.key() != keyring.PaperText(p.ring().Own[0]) || paper.last.after("Code") != "" {
		t.Errorf("the page with the key is %q", paper.last)
	}
	p.flow(script{"What do you want": click("My card"), "": paper.respond}, "key", "print").wantStatus(t, exitOK)
	old := paper.last

	renews := script{"Your password": click("new card"), "Make a new card": click("Yes"), "": paper.respond}
	renews["Print the sheet"] = inSequence(old.respond, cancelFlow)
	run := p.flow(renews, "page", "password").wantStatus(t, exitInterrupted)
	last := run.Screens[len(run.Screens)-1]
	run.wantNoSecrets(t, readPage(last.Papers[0].PDF).after("Code"))
	if !strings.Contains(last.Mistake, "another card") {
		t.Errorf("for the old card, the mistake is %q", last.Mistake)
	}
	p.wantSheetStatus(sheetWarning(sheet.NewCard))

	p.flow(script{"": newNotepad(t).respond}, "key", "print").wantStatus(t, exitOK)
	p.wantSheetStatus("")
}

// The old sheet stays good until the new key is in use, and the new key is in use only when it is on paper.
func TestKeyReplaceFlow(t *testing.T) {
	runWithInterruptions(t, func(t *testing.T) flowCase {
		p := newSetUpUser(t)
		var paper printer
		sc := script{"Make a new key?": click("Yes"), "": paper.respond}
		again := func() []string {
			p.wantSheetStatus("")
			p.run(exitOK, "key", "try", "--paper-key", p.home+".key")
			return []string{"key", "replace"}
		}
		end := func(*flowRun) string {
			p.wantSheetStatus("")
			return fmt.Sprint(len(p.ring().Own), paper.last.key() == keyring.PaperText(p.ring().Own[0]))
		}
		return flowCase{person: p, args: []string{"key", "replace"}, script: sc, again: again, end: end}
	}).wantStatus(t, exitOK)
}

// A bucket never gets the card, so a move from the only disk must ask for it on paper.
func TestCardAfterMoveToBucket(t *testing.T) {
	need.Slow(t)
	p, s3 := newSetUpUser(t), testminio.Start(t)
	p.flow(invitationScript(testvault.New(t, 1).Invite(), nil), "page", "friends", "join").wantStatus(t, exitOK)
	p.wantSheetStatus("")

	var paper printer
	sc := script{titleTarget: click("Online storage"), "Online storage": enter(s3.Endpoint+"/moved", s3.Access, s3.Secret), "": paper.respond}
	run := p.flow(sc, "page", "target", "move").wantStatus(t, exitOK)
	if !slices.Contains(run.titles(), "Put your card on paper") {
		t.Errorf("the move has shown only %q", run.titles())
	}
	p.wantSheetStatus("")
}

// With three friends, the founder's card becomes stale.
func TestFoundersCard(t *testing.T) {
	need.Slow(t)
	anna, _, _ := newFriendGroup(t).threeFriends()
	testuser.Eventually(t, "Anna knows all servers", func() bool {
		return strings.Count(anna.coffer(exitOK, "friends", "--json"), `"online": true`) == 3
	})
	anna.wantSheetStatus(sheetWarning(sheet.FewFriends))
	anna.coffer(exitOK, "password", "--card")
	anna.wantSheetStatus("")
}

// The only server dies, and the new one has another address. The code stays, but the old card leads nowhere.
func TestCardOfReplacedServer(t *testing.T) {
	need.Slow(t)
	v, p := testvault.New(t, 0), newSetUpUser(t)
	first, second := v.NewServer(), v.NewServer()
	p.flow(invitationScript(first.Pairing().String(), newNotepad(t)), "page", "friends", "join").wantStatus(t, exitOK)
	p.run(exitOK, "password", "--card")
	p.wantSheetStatus("")

	first.Stop()
	sc := invitationScript(second.Pairing().String(), nil)
	sc["Put your card on paper"] = click("Not now")
	run := p.flow(sc, "page", "friends", "join").wantStatus(t, exitOK)
	if strings.Contains(run.messageText(), "stays the same") || !strings.Contains(run.visibleText(), string(sheet.ServersOffline)) {
		t.Errorf("the user sees\n%s", run.visibleText())
	}
	p.wantSheetStatus(sheetWarning(sheet.ServersOffline))

	var paper printer
	p.flow(script{"": paper.respond}, "key", "print").wantStatus(t, exitOK)
	p.wantSheetStatus("")
	if !strings.HasPrefix(paper.last.card(), second.Pairing().Address) {
		t.Errorf("the paper is %q", paper.last)
	}
}

// Scripts get a good sheet. A new machine knows only the page that the owner has used, and that is enough.
func TestSheetOfScripts(t *testing.T) {
	need.Slow(t)
	v, place, old := testvault.New(t, 3), t.TempDir(), newInProcessUser(t)
	card := old.setUp(v, place)
	old.wantSheetStatus("")

	paper := filepath.Join(t.TempDir(), "key")
	const password = "violet-umbrella-forty-two"
	other := newInProcessUser(t)
	other.coffer(exitOK, "recover", "--yes", "--card", other.write("card", card),
		"--password-file", other.write("password", vaultPassword))
	other.wantSheetStatus("")

	old.coffer(exitOK, "key", "replace", "--paper-key", paper, "--password-file", old.write("password", password))
	old.coffer(exitOK, "backup")
	old.wantSheetStatus("")
	other.coffer(exitOK, "recover", "--paper-key", paper)
	other.wantSheetStatus("")

	for _, flag := range [][]string{{"--paper-key", paper}, {"--password-file", old.write("password", password)}} {
		found := newInProcessUser(t)
		found.coffer(exitOK, append([]string{"recover", "--yes", "--target", place}, flag...)...)
		found.wantSheetStatus("")
	}
}

// A recovery from a disk does not show that the owner could reach their online storage after a fire.
func TestRecoveryFromDiskAlone(t *testing.T) {
	need.Slow(t)
	s3, v, place, old := testminio.Start(t), testvault.New(t, 1), t.TempDir(), newInProcessUser(t)
	old.env = map[string]string{"AWS_ACCESS_KEY_ID": s3.Access, "AWS_SECRET_ACCESS_KEY": s3.Secret}
	card := old.write("card", old.setUp(v, place))
	old.coffer(exitOK, "target", "add", s3.Endpoint+"/online")
	old.wantSheetStatus(sheetWarning(sheet.NoRemoteTarget))
	old.coffer(exitOK, "backup")

	password := []string{"--password-file", old.write("password", vaultPassword)}
	paper := old.write("paper", old.coffer(exitOK, "key", "print", "--show"))
	for _, c := range []struct {
		flags  []string
		status int
		want   string
	}{
		// Only the vault has the access key of the bucket, so this machine must add it again.
		{[]string{"--paper-key", paper}, exitIncomplete, ""},
		{password, exitOK, sheetWarning(sheet.NoRemoteTarget)},
		{append([]string{"--card", card}, password...), exitOK, ""},
	} {
		found := newInProcessUser(t)
		found.coffer(c.status, append([]string{"recover", "--yes", "--target", place}, c.flags...)...)
		found.wantSheetStatus(c.want)
	}
}

// A file that looks like a recovery sheet is backed up like any other.
func TestSheetIsNotExcluded(t *testing.T) {
	p := newSetUpUser(t)
	var paper ask.Paper
	p.flow(script{"Make your": click("Print it"), "Print the sheet": func(s screenData) response {
		paper = s.Papers[0]
		return cancelFlow(s)
	}}, "key", "print")

	name := "Downloads/" + paper.Name + ".pdf"
	p.write(name, string(paper.PDF))
	p.run(exitOK, "backup")
	if got := p.run(exitOK, "restore", p.path(name), "--to", "-"); !strings.Contains(got, string(paper.PDF)) {
		t.Errorf("the backup has %.40q", got)
	}
}

// On a machine with only a password, "key list" names the paper key after each command that records it.
func TestRecordedKeyIsListed(t *testing.T) {
	need.Slow(t)
	for _, args := range [][]string{{"print", "--show"}, {"print", "--output"}, {"try", "--paper-key"}} {
		p := withPassword(t)
		dir := t.TempDir()
		switch args[1] {
		case "--output":
			args = append(args, filepath.Join(dir, "key.pdf"))
		case "--paper-key":
			testfiles.Write(t, dir, "key", keyring.PaperText(p.ring().Own[0]))
			args = append(args, filepath.Join(dir, "key"))
		}

		p.run(exitOK, append([]string{"key"}, args...)...)
		p.wantOutput(`"paper"`, exitOK, "key", "list", "--json")
	}
}
