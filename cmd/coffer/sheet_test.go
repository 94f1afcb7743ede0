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

// answers types what a screen asks for from the page.
func (page printedPage) answers(s shown) (r reaction) {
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

// answers reacts to all screens of a printed page.
func (p *printer) answers(s shown) reaction {
	if s.Choices != nil {
		return clicks("Print it")(s)
	}
	p.last = readPage(s.Papers[0].PDF)
	return p.last.answers(s)
}

// sheetIn returns what the output of "status --json" says about the recovery sheet, such as "warning: TEXT", or "".
func sheetIn(t *testing.T, output string) string {
	t.Helper()
	var s status
	testfiles.Must(t, json.NewDecoder(strings.NewReader(output)).Decode(&s))
	for _, p := range s.Problems {
		if p.Kind == problem.Sheet {
			reason := strings.TrimPrefix(p.Text, "Print a new recovery sheet, because ")
			return p.Severity.String() + ": " + strings.TrimSuffix(reason, ".")
		}
	}
	return ""
}

func warns(reason sheet.Reason) string { return "warning: " + string(reason) }

// sheetIs fails unless the status says want about the sheet. The service must not run.
func (p *person) sheetIs(want string) {
	p.t.Helper()
	if got := sheetIn(p.t, p.run(exitFailed, "status", "--json")); got != want {
		p.t.Fatalf("the sheet is %q, want %q", got, want)
	}
}

// sheetIs is like [person.sheetIs].
func (c *computer) sheetIs(want string) {
	c.t.Helper()
	if got := sheetIn(c.t, c.coffer(exitFailed, "status", "--json")); got != want {
		c.t.Fatalf("the sheet is %q, want %q", got, want)
	}
}

// addsAddress adds a target to the settings, without a visit to it.
func (p *person) addsAddress(url string) {
	p.t.Helper()
	testfiles.Must(p.t, config.Edit(p.path(".config/coffer/coffer.toml"), func(u *config.User) {
		u.Targets = append(u.Targets, config.Target{Name: "online", URL: url})
	}))
}

func (p *person) losesRecord() {
	p.t.Helper()
	testfiles.Must(p.t, os.Remove(p.path(".local/state/coffer/sheet.json")))
}

// A setup needs one screen with one line of the key, and its number. The printed key opens the backups.
func TestSetupWithPrinter(t *testing.T) {
	straight := everyWay(t, func(t *testing.T) trial {
		p := newPerson(t).withSystemd("")
		var paper printer
		sc := setupAt(emptyFolder(t, "usb"), nil)
		sc[""] = paper.answers

		end := func(*flowRun) string {
			p.sheetIs("")
			if paper.last.key() != keyring.PaperText(p.ring().Own[0]) {
				t.Error("the paper has another key")
			}
			return p.summary()
		}
		return trial{person: p, args: []string{"setup"}, script: sc, from: "Make your recovery sheet", end: end}
	}).ends(t, exitOK)

	last := straight.Screens[len(straight.Screens)-1]
	if last.Title != "Print the sheet" || len(last.Fields) != 2 || len(last.Secret) > 0 {
		t.Errorf("the last screen is %+v", last.words())
	}
	straight.hides(t, strings.Fields(readPage(last.Papers[0].PDF).key())...)
}

// The owner prints the sheet, goes back, and chooses another target. The first paper has the same key, but is refused.
func TestSheetOfAnotherTarget(t *testing.T) {
	p := newPerson(t).withSystemd("")
	var first printedPage
	var second printer

	sc := setupAt("", nil)
	sc["A folder"] = inTurn(enters(emptyFolder(t, "first")), enters(emptyFolder(t, "second")))
	sc["Make your recovery sheet"] = inTurn(clicks("Print it"), goesBack, clicks("Print it"))
	sc["Print the sheet"] = inTurn(
		func(s shown) reaction {
			first = readPage(s.Papers[0].PDF)
			return goesBack(s)
		},
		func(s shown) reaction { return first.answers(s) },
		second.answers,
	)
	run := p.flow(sc, "setup").ends(t, exitOK)

	if got := run.Screens[len(run.Screens)-1].Mistake; got != "this is an older sheet. Print the new one" {
		t.Errorf("for the first paper, the mistake is %q", got)
	}
	if first.key() != second.last.key() || !strings.Contains(strings.Join(second.last, ""), "second") {
		t.Errorf("the second paper is %q", second.last)
	}
	p.sheetIs("")
}

// A second disk needs no new sheet. When the first one goes, the command offers the page.
func TestMovedBackups(t *testing.T) {
	need.Slow(t)
	p := ready(t)
	p.flow(script{}, "target", "add", emptyFolder(t, "second")).ends(t, exitOK)
	p.sheetIs("")

	run := p.flow(script{"": clicks("Not now")}, "target", "remove", "target").ends(t, exitOK)
	if len(run.Screens) != 1 || !strings.Contains(run.Screens[0].Text, string(sheet.Moved)) {
		t.Errorf("the user sees\n%s", run.words())
	}
	p.sheetIs(warns(sheet.Moved))

	// Another command does not ask again.
	p.flow(script{}, "target", "add", emptyFolder(t, "third")).ends(t, exitOK)
	p.run(exitOK, "key", "try", "--paper-key", p.home+".key")
	p.sheetIs(warns(sheet.Moved))

	p.flow(script{"Make your": clicks("Print it"), "Print the sheet": cancels}, "key", "print").ends(t, exitInterrupted)
	p.sheetIs(warns(sheet.Moved))

	run = p.flow(script{"": new(printer).answers}, "key", "print").ends(t, exitOK)
	if !strings.Contains(run.told(), "The old sheet still opens your backups. Destroy it.") {
		t.Errorf("the flow ends with\n%s", run.told())
	}
	p.sheetIs("")
}

// No paper and no screen has rclone's options, because they may contain a password.
func TestSheetHidesOptions(t *testing.T) {
	p := ready(t)
	p.addsAddress("rclone:nas,pass=canary:backups")
	p.sheetIs(warns(sheet.NotOnline))

	pdf := filepath.Join(t.TempDir(), "sheet.pdf")
	p.run(exitOK, "key", "print", "--output", pdf)
	p.sheetIs("")
	run := p.flow(script{"": newNotepad(t).answers}, "key", "print").ends(t, exitOK)

	printed, err := os.ReadFile(pdf)
	testfiles.Must(t, err)
	for _, text := range []string{string(printed), run.words()} {
		if strings.Contains(text, "canary") || !strings.Contains(text, `rclone calls "nas"`) {
			t.Errorf("the place is wrong in\n%s", text)
		}
	}
}

// A miswritten line does not pass. Back shows the lines again.
func TestHandwritingMistake(t *testing.T) {
	p := ready(t)
	p.losesRecord()
	pad := newNotepad(t)
	miswritten := func(s shown) reaction {
		r := pad.answers(s)
		r.Answer[3] = keyring.Paper(ready(t).ring().Own[0])[3]
		return r
	}

	run := p.flow(script{
		"Type the four lines": inTurn(miswritten, func(shown) reaction { return reaction{Back: true} }, pad.answers),
		"":                    pad.answers,
	}, "key", "print").ends(t, exitOK)
	if s := run.Screens; len(s) != 6 || !strings.Contains(s[3].Mistake, "another key") || len(s[4].Secret) != 4 {
		t.Errorf("the user sees\n%s", run.words())
	}
	p.sheetIs("")
}

// Without a record, the verdict of the service is bad. Each way of showing the key ends this. A stale page is minor.
func TestSheetInStatus(t *testing.T) {
	need.Slow(t)
	p := ready(t)
	p.addSecond()
	p.startsService()
	pad := newNotepad(t)

	for _, confirm := range []func(){
		func() { p.flow(script{"": pad.answers}, "key", "print").ends(t, exitOK) },
		func() { p.flow(script{"": pad.answers}, "key", "try").ends(t, exitOK) },
		func() { p.run(exitOK, "key", "try", "--paper-key", p.home+".key") },
		func() { p.run(exitOK, "key", "print", "--show") },
		func() { p.run(exitOK, "key", "print", "--output", filepath.Join(t.TempDir(), "key.pdf")) },
	} {
		p.losesRecord()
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
	p.says("! Print a new recovery sheet, because your backups have moved.", exitOK, "status")
}

// If no disk holds the card, it needs a page of its own. The service runs before that page is shown. After Cancel, the
// status warns until the card is on paper.
func TestCancelAtCard(t *testing.T) {
	need.Slow(t)
	started := filepath.Join(t.TempDir(), "started")
	p := newPerson(t).withSystemd("touch " + started)
	p.write("Recipes/cake.md", "butter")
	s3 := testminio.Start(t)

	sc := invitedBy(testvault.New(t, 1).Invite(), newNotepad(t))
	sc["What should"] = clicks("All my files")
	sc[whereTo] = clicks("Online storage")
	sc["Online storage"] = enters(s3.Endpoint+"/no-disk", s3.Access, s3.Secret)
	sc["Put your card on paper"] = cancels
	run := p.flow(sc, "setup").ends(t, exitInterrupted)
	if _, err := os.Stat(started); err != nil || !strings.Contains(run.told(), "coffer key print") {
		t.Errorf("the service: %v. The flow ends with\n%s", err, run.told())
	}
	p.sheetIs(warns(sheet.NewCard))

	// The key is on paper already, so only the card is offered.
	var paper printer
	run = p.flow(script{"": paper.answers}, "key", "print").ends(t, exitOK)
	run.hides(t, paper.last.after("Code"))
	if len(run.Screens) != 2 || strings.TrimSpace(paper.last.key()) != "" {
		t.Errorf("after %q, the paper is %q", run.titles(), paper.last)
	}
	p.sheetIs("")

	p.run(exitOK, "backup")
	found := newComputer(t)
	card, password := found.write("card", paper.last.card()), found.write("password", vaultPassword)
	found.coffer(exitOK, "recover", "--yes", "--card", card, "--password-file", password)
	found.hasCake()
}

// If nothing is stale, the owner chooses the page. A new card is confirmed, and never told.
func TestBothPages(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	var paper printer
	p.flow(script{"What do you want": clicks("My key"), "": paper.answers}, "key", "print").ends(t, exitOK)
	if paper.last.key() != keyring.PaperText(p.ring().Own[0]) || paper.last.after("Code") != "" {
		t.Errorf("the page with the key is %q", paper.last)
	}
	p.flow(script{"What do you want": clicks("My card"), "": paper.answers}, "key", "print").ends(t, exitOK)
	old := paper.last

	renews := script{"Your password": clicks("new card"), "Make a new card": clicks("Yes"), "": paper.answers}
	renews["Print the sheet"] = inTurn(old.answers, cancels)
	run := p.flow(renews, "page", "password").ends(t, exitInterrupted)
	last := run.Screens[len(run.Screens)-1]
	run.hides(t, readPage(last.Papers[0].PDF).after("Code"))
	if !strings.Contains(last.Mistake, "another card") {
		t.Errorf("for the old card, the mistake is %q", last.Mistake)
	}
	p.sheetIs(warns(sheet.NewCard))

	p.flow(script{"": newNotepad(t).answers}, "key", "print").ends(t, exitOK)
	p.sheetIs("")
}

// The old sheet stays good until the new key is in use, and the new key is in use only when it is on paper.
func TestKeyReplaceFlow(t *testing.T) {
	everyWay(t, func(t *testing.T) trial {
		p := ready(t)
		var paper printer
		sc := script{"Make a new key?": clicks("Yes"), "": paper.answers}
		again := func() []string {
			p.sheetIs("")
			p.run(exitOK, "key", "try", "--paper-key", p.home+".key")
			return []string{"key", "replace"}
		}
		end := func(*flowRun) string {
			p.sheetIs("")
			return fmt.Sprint(len(p.ring().Own), paper.last.key() == keyring.PaperText(p.ring().Own[0]))
		}
		return trial{person: p, args: []string{"key", "replace"}, script: sc, again: again, end: end}
	}).ends(t, exitOK)
}

// A bucket never gets the card, so a move from the only disk must ask for it on paper.
func TestCardAfterMoveToBucket(t *testing.T) {
	need.Slow(t)
	p, s3 := ready(t), testminio.Start(t)
	p.flow(invitedBy(testvault.New(t, 1).Invite(), nil), "page", "friends", "join").ends(t, exitOK)
	p.sheetIs("")

	var paper printer
	sc := script{whereTo: clicks("Online storage"), "Online storage": enters(s3.Endpoint+"/moved", s3.Access, s3.Secret), "": paper.answers}
	run := p.flow(sc, "page", "target", "move").ends(t, exitOK)
	if !slices.Contains(run.titles(), "Put your card on paper") {
		t.Errorf("the move has shown only %q", run.titles())
	}
	p.sheetIs("")
}

// With three friends, the founder's card becomes stale.
func TestFoundersCard(t *testing.T) {
	need.Slow(t)
	anna, _, _ := newFamily(t).three()
	testuser.Eventually(t, "Anna knows all servers", func() bool {
		return strings.Count(anna.coffer(exitOK, "friends", "--json"), `"answers": true`) == 3
	})
	anna.sheetIs(warns(sheet.FewFriends))
	anna.coffer(exitOK, "password", "--card")
	anna.sheetIs("")
}

// The only server dies, and the new one has another address. The code stays, but the old card leads nowhere.
func TestCardOfReplacedServer(t *testing.T) {
	need.Slow(t)
	v, p := testvault.New(t, 0), ready(t)
	first, second := v.NewServer(), v.NewServer()
	p.flow(invitedBy(first.Pairing().String(), newNotepad(t)), "page", "friends", "join").ends(t, exitOK)
	p.run(exitOK, "password", "--card")
	p.sheetIs("")

	first.Stop()
	sc := invitedBy(second.Pairing().String(), nil)
	sc["Put your card on paper"] = clicks("Not now")
	run := p.flow(sc, "page", "friends", "join").ends(t, exitOK)
	if strings.Contains(run.told(), "stays the same") || !strings.Contains(run.words(), string(sheet.NoAnswer)) {
		t.Errorf("the user sees\n%s", run.words())
	}
	p.sheetIs(warns(sheet.NoAnswer))

	var paper printer
	p.flow(script{"": paper.answers}, "key", "print").ends(t, exitOK)
	p.sheetIs("")
	if !strings.HasPrefix(paper.last.card(), second.Pairing().Address) {
		t.Errorf("the paper is %q", paper.last)
	}
}

// Scripts get a good sheet. A new machine knows only the page that the owner has used, and that is enough.
func TestSheetOfScripts(t *testing.T) {
	need.Slow(t)
	v, place, old := testvault.New(t, 3), t.TempDir(), newComputer(t)
	card := old.setUp(v, place)
	old.sheetIs("")

	paper := filepath.Join(t.TempDir(), "key")
	const password = "violet-umbrella-forty-two"
	other := newComputer(t)
	other.coffer(exitOK, "recover", "--yes", "--card", other.write("card", card),
		"--password-file", other.write("password", vaultPassword))
	other.sheetIs("")

	old.coffer(exitOK, "key", "replace", "--paper-key", paper, "--password-file", old.write("password", password))
	old.coffer(exitOK, "backup")
	old.sheetIs("")
	other.coffer(exitOK, "recover", "--paper-key", paper)
	other.sheetIs("")

	for _, flag := range [][]string{{"--paper-key", paper}, {"--password-file", old.write("password", password)}} {
		found := newComputer(t)
		found.coffer(exitOK, append([]string{"recover", "--yes", "--target", place}, flag...)...)
		found.sheetIs("")
	}
}

// A recovery from a disk does not show that the owner could reach her online storage after a fire.
func TestRecoveryFromDiskAlone(t *testing.T) {
	need.Slow(t)
	s3, v, place, old := testminio.Start(t), testvault.New(t, 1), t.TempDir(), newComputer(t)
	old.env = map[string]string{"AWS_ACCESS_KEY_ID": s3.Access, "AWS_SECRET_ACCESS_KEY": s3.Secret}
	card := old.write("card", old.setUp(v, place))
	old.coffer(exitOK, "target", "add", s3.Endpoint+"/online")
	old.sheetIs(warns(sheet.NotOnline))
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
		{password, exitOK, warns(sheet.NotOnline)},
		{append([]string{"--card", card}, password...), exitOK, ""},
	} {
		found := newComputer(t)
		found.coffer(c.status, append([]string{"recover", "--yes", "--target", place}, c.flags...)...)
		found.sheetIs(c.want)
	}
}

// A file that looks like a recovery sheet is backed up like any other.
func TestSheetIsNotSkipped(t *testing.T) {
	p := ready(t)
	var paper ask.Paper
	p.flow(script{"Make your": clicks("Print it"), "Print the sheet": func(s shown) reaction {
		paper = s.Papers[0]
		return cancels(s)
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
		p.says(`"paper"`, exitOK, "key", "list", "--json")
	}
}
