package keys_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/keyring"
	"coffer/machine/sheet"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

func sheetWarning(reason sheet.Reason) string { return "warning: " + string(reason) }

// addTargetToSettings adds a target to the settings, without contacting it.
func addTargetToSettings(p *clitest.User, url string) {
	p.T.Helper()
	testfiles.Must(p.T, config.Edit(p.Path(".config/coffer/coffer.toml"), func(u *config.Settings) {
		u.Targets = append(u.Targets, config.Target{Name: "online", URL: url})
	}))
}

func deleteSheetRecord(p *clitest.User) {
	p.T.Helper()
	testfiles.Must(p.T, os.Remove(p.Path(".local/state/coffer/sheet.json")))
}

// A setup needs one screen with one line of the key, and its number. The printed key opens the backups.
func TestSetupWithPrinter(t *testing.T) {
	straight := clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		p := clitest.NewUser(t).WithSystemd("")
		var paper clitest.Printer
		sc := clitest.SetupScript(clitest.NewFolder(t, "usb"), nil)
		sc[""] = paper.Respond

		end := func(*clitest.FlowRun) string {
			p.WantSheetStatus("")
			if paper.Last.Key() != keyring.PaperText(p.Ring().Own[0]) {
				t.Error("the paper has another key")
			}
			return p.Summary()
		}
		return clitest.FlowCase{User: p, Args: []string{"setup"}, Script: sc, From: "Make your recovery sheet", End: end}
	}).WantStatus(t, cli.ExitOK)

	last := straight.Screens[len(straight.Screens)-1]
	if last.Title != "Print the sheet" || len(last.Fields) != 2 || len(last.Secret) > 0 {
		t.Errorf("the last screen is %+v", last.AllText())
	}
	straight.WantNoSecrets(t, strings.Fields(clitest.ReadPage(last.Papers[0].PDF).Key())...)
}

// The owner prints the sheet, goes back, and chooses another target. The first paper has the same key, but is refused.
func TestSheetOfAnotherTarget(t *testing.T) {
	p := clitest.NewUser(t).WithSystemd("")
	var first clitest.PrintedPage
	var second clitest.Printer

	sc := clitest.SetupScript("", nil)
	sc["A folder"] = clitest.InSequence(clitest.Enter(clitest.NewFolder(t, "first")), clitest.Enter(clitest.NewFolder(t, "second")))
	sc["Make your recovery sheet"] = clitest.InSequence(clitest.Click("Print it"), clitest.GoBack, clitest.Click("Print it"))
	sc["Print the sheet"] = clitest.InSequence(
		func(s clitest.Screen) clitest.Response {
			first = clitest.ReadPage(s.Papers[0].PDF)
			return clitest.GoBack(s)
		},
		func(s clitest.Screen) clitest.Response { return first.Respond(s) },
		second.Respond,
	)
	run := p.Flow(sc, "setup").WantStatus(t, cli.ExitOK)

	if got := run.Screens[len(run.Screens)-1].Mistake; got != "this is an older sheet. Print the new one" {
		t.Errorf("for the first paper, the mistake is %q", got)
	}
	if first.Key() != second.Last.Key() || !strings.Contains(strings.Join(second.Last, ""), "second") {
		t.Errorf("the second paper is %q", second.Last)
	}
	p.WantSheetStatus("")
}

// A second disk needs no new sheet. When the first one goes, the command offers the page.
func TestMovedBackups(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Flow(clitest.Script{}, "target", "add", clitest.NewFolder(t, "second")).WantStatus(t, cli.ExitOK)
	p.WantSheetStatus("")

	run := p.Flow(clitest.Script{"": clitest.Click("Not now")}, "target", "remove", "target").WantStatus(t, cli.ExitOK)
	if len(run.Screens) != 1 || !strings.Contains(run.Screens[0].Text, string(sheet.Moved)) {
		t.Errorf("the user sees\n%s", run.VisibleText())
	}
	p.WantSheetStatus(sheetWarning(sheet.Moved))

	// Another command does not ask again.
	p.Flow(clitest.Script{}, "target", "add", clitest.NewFolder(t, "third")).WantStatus(t, cli.ExitOK)
	p.Coffer(cli.ExitOK, "key", "try", "--paper-key", p.Home+".key")
	p.WantSheetStatus(sheetWarning(sheet.Moved))

	p.Flow(clitest.Script{"Make your": clitest.Click("Print it"), "Print the sheet": clitest.CancelFlow}, "key", "print").WantStatus(t, cli.ExitInterrupted)
	p.WantSheetStatus(sheetWarning(sheet.Moved))

	run = p.Flow(clitest.Script{"": new(clitest.Printer).Respond}, "key", "print").WantStatus(t, cli.ExitOK)
	if !strings.Contains(run.MessageText(), "The old sheet still opens your backups. Destroy it.") {
		t.Errorf("the flow ends with\n%s", run.MessageText())
	}
	p.WantSheetStatus("")
}

// No paper and no screen has rclone's options, because they may contain a password.
func TestSheetHidesOptions(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	addTargetToSettings(p, "rclone:nas,pass=canary:backups")
	p.WantSheetStatus(sheetWarning(sheet.NoRemoteTarget))

	pdf := filepath.Join(t.TempDir(), "sheet.pdf")
	p.Coffer(cli.ExitOK, "key", "print", "--output", pdf)
	p.WantSheetStatus("")
	run := p.Flow(clitest.Script{"": clitest.NewNotepad(t).Respond}, "key", "print").WantStatus(t, cli.ExitOK)

	printed, err := os.ReadFile(pdf)
	testfiles.Must(t, err)
	for _, text := range []string{string(printed), run.VisibleText()} {
		if strings.Contains(text, "canary") || !strings.Contains(text, `rclone calls "nas"`) {
			t.Errorf("the place is wrong in\n%s", text)
		}
	}
}

// A miswritten line does not pass. Back shows the lines again.
func TestHandwritingTypo(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	deleteSheetRecord(p)
	pad := clitest.NewNotepad(t)
	miswritten := func(s clitest.Screen) clitest.Response {
		r := pad.Respond(s)
		r.Answer[3] = keyring.Paper(clitest.NewSetUpUser(t).Ring().Own[0])[3]
		return r
	}

	run := p.Flow(clitest.Script{
		"Type the four lines": clitest.InSequence(miswritten, func(clitest.Screen) clitest.Response { return clitest.Response{Back: true} }, pad.Respond),
		"":                    pad.Respond,
	}, "key", "print").WantStatus(t, cli.ExitOK)
	if s := run.Screens; len(s) != 6 || !strings.Contains(s[3].Mistake, "another key") || len(s[4].Secret) != 4 {
		t.Errorf("the user sees\n%s", run.VisibleText())
	}
	p.WantSheetStatus("")
}

// Without a record, the verdict of the service is bad. Each way of showing the key ends this. A stale page is minor.
func TestSheetInStatus(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.StartService()
	pad := clitest.NewNotepad(t)

	for _, confirm := range []func(){
		func() { p.Flow(clitest.Script{"": pad.Respond}, "key", "print").WantStatus(t, cli.ExitOK) },
		func() { p.Flow(clitest.Script{"": pad.Respond}, "key", "try").WantStatus(t, cli.ExitOK) },
		func() { p.Coffer(cli.ExitOK, "key", "try", "--paper-key", p.Home+".key") },
		func() { p.Coffer(cli.ExitOK, "key", "print", "--show") },
		func() { p.Coffer(cli.ExitOK, "key", "print", "--output", filepath.Join(t.TempDir(), "key.pdf")) },
	} {
		deleteSheetRecord(p)
		const want = "! Print a new recovery sheet, because it must show your current key.\n  Print it: coffer key print\n"
		if got := p.Coffer(cli.ExitFailed, "status"); !strings.HasPrefix(got, want) || strings.Count(got, "sheet, ") != 1 {
			t.Fatalf("got %s", got)
		}
		confirm()
		p.Coffer(cli.ExitOK, "status")
	}

	p.Coffer(cli.ExitOK, "target", "add", clitest.NewFolder(t, "third"))
	p.Coffer(cli.ExitOK, "target", "remove", "target")
	p.Coffer(cli.ExitOK, "target", "remove", "second")
	p.WantOutput("! Print a new recovery sheet, because your backups have moved.", cli.ExitOK, "status")
}

// If no disk holds the card, it needs a page of its own. The service runs before that page is shown. After Cancel, the
// status warns until the card is on paper.
func TestCancelAtCard(t *testing.T) {
	need.Slow(t)
	started := filepath.Join(t.TempDir(), "started")
	p := clitest.NewUser(t).WithSystemd("touch " + started)
	p.Write("Recipes/cake.md", "butter")
	s3 := testminio.Start(t)

	sc := invitationScript(testvault.New(t, 1).Invite(), clitest.NewNotepad(t))
	sc["What should"] = clitest.Click("All my files")
	sc[clitest.TitleTarget] = clitest.Click("Online storage")
	sc[clitest.TitleProvider] = clitest.Click("Another provider")
	sc["Online storage"] = clitest.Enter(s3.Bucket(t, "no-disk"), s3.Access, s3.Secret)
	sc["Keep a copy of your card"] = clitest.CancelFlow
	run := p.Flow(sc, "setup").WantStatus(t, cli.ExitInterrupted)
	if _, err := os.Stat(started); err != nil || !strings.Contains(run.MessageText(), "coffer key print") {
		t.Errorf("the service: %v. The flow ends with\n%s", err, run.MessageText())
	}
	p.WantSheetStatus(sheetWarning(sheet.NewCard))

	// The key is on paper already, so only the card is offered.
	var paper clitest.Printer
	run = p.Flow(clitest.Script{"": paper.Respond}, "key", "print").WantStatus(t, cli.ExitOK)
	run.WantNoSecrets(t, paper.Last.After("Code"))
	if len(run.Screens) != 2 || strings.TrimSpace(paper.Last.Key()) != "" {
		t.Errorf("after %q, the paper is %q", run.Titles(), paper.Last)
	}
	p.WantSheetStatus("")

	p.Coffer(cli.ExitOK, "backup")
	found := clitest.NewInProcessUser(t)
	card, password := found.Write("card", paper.Last.Card()), found.Write("password", clitest.Password)
	found.Coffer(cli.ExitOK, "recover", "--yes", "--card", card, "--password-file", password)
	found.WantTestFile()
}

// If nothing is stale, the owner chooses the page. A new card is confirmed, and never printed in a message.
func TestPrintKeyOrCard(t *testing.T) {
	need.Slow(t)
	p := withPassword(t)
	var paper clitest.Printer
	p.Flow(clitest.Script{"What do you want": clitest.Click("My key"), "": paper.Respond}, "key", "print").WantStatus(t, cli.ExitOK)
	if paper.Last.Key() != keyring.PaperText(p.Ring().Own[0]) || paper.Last.After("Code") != "" {
		t.Errorf("the page with the key is %q", paper.Last)
	}
	p.Flow(clitest.Script{"What do you want": clitest.Click("My card"), "": paper.Respond}, "key", "print").WantStatus(t, cli.ExitOK)
	old := paper.Last

	renews := clitest.Script{"Make a new card": clitest.Click("Yes"), "": paper.Respond}
	renews["Print the card"] = clitest.InSequence(old.Respond, clitest.CancelFlow)
	run := p.Flow(renews, "page", "password new card").WantStatus(t, cli.ExitInterrupted)
	last := run.Screens[len(run.Screens)-1]
	run.WantNoSecrets(t, clitest.ReadPage(last.Papers[0].PDF).After("Code"))
	if !strings.Contains(last.Mistake, "another card") {
		t.Errorf("for the old card, the mistake is %q", last.Mistake)
	}
	p.WantSheetStatus(sheetWarning(sheet.NewCard))

	p.Flow(clitest.Script{"": clitest.NewNotepad(t).Respond}, "key", "print").WantStatus(t, cli.ExitOK)
	p.WantSheetStatus("")
}

// The old sheet stays good until the new key is in use, and the new key is in use only when it is on paper.
func TestKeyReplaceFlow(t *testing.T) {
	clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		p := clitest.NewSetUpUser(t)
		var paper clitest.Printer
		sc := clitest.Script{"Make a new key?": clitest.Click("Yes"), "": paper.Respond}
		again := func() []string {
			p.WantSheetStatus("")
			p.Coffer(cli.ExitOK, "key", "try", "--paper-key", p.Home+".key")
			return []string{"key", "replace"}
		}
		end := func(*clitest.FlowRun) string {
			p.WantSheetStatus("")
			return fmt.Sprint(len(p.Ring().Own), paper.Last.Key() == keyring.PaperText(p.Ring().Own[0]))
		}
		return clitest.FlowCase{User: p, Args: []string{"key", "replace"}, Script: sc, Again: again, End: end}
	}).WantStatus(t, cli.ExitOK)
}

// A bucket never gets the card, so a move from the only disk must ask for it on paper.
func TestCardAfterMoveToBucket(t *testing.T) {
	need.Slow(t)
	p, s3 := withBackupDisk(t), testminio.Start(t)
	p.Flow(invitationScript(testvault.New(t, 1).Invite(), nil), "page", "friends", "join").WantStatus(t, cli.ExitOK)
	p.WantSheetStatus("")

	var paper clitest.Printer
	sc := clitest.Script{clitest.TitleTarget: clitest.Click("Online storage"), "Online storage": clitest.Enter(s3.Bucket(t, "moved"), s3.Access, s3.Secret), "": paper.Respond}
	sc[clitest.TitleProvider] = clitest.Click("Another provider")
	run := p.Flow(sc, "page", "target", "move").WantStatus(t, cli.ExitOK)
	if !slices.Contains(run.Titles(), "Keep a copy of your card") {
		t.Errorf("the move has shown only %q", run.Titles())
	}
	p.WantSheetStatus("")
}

// A bucket is added in case the laptop and the disk are stolen together, so the card on the disk no longer suffices.
func TestCardAfterAddingBucket(t *testing.T) {
	need.Slow(t)
	p, s3 := withBackupDisk(t), testminio.Start(t)
	p.Flow(invitationScript(testvault.New(t, 1).Invite(), nil), "page", "friends", "join").WantStatus(t, cli.ExitOK)

	var paper clitest.Printer
	p.Flow(clitest.Script{
		clitest.TitleTarget:        clitest.Click("Online storage"),
		clitest.TitleProvider:      clitest.Click("Another provider"),
		"Online storage":           clitest.Enter(s3.Bucket(t, "later"), s3.Access, s3.Secret),
		"Keep a copy of your card": clitest.Click("Not now"),
		"":                         paper.Respond,
	}, "page", "target", "add").WantStatus(t, cli.ExitOK)
	p.WantSheetStatus(sheetWarning(sheet.NewCard))

	manager := clitest.NewNotepad(t)
	p.Flow(clitest.Script{"Keep a copy of your card": clitest.Click("password manager"), "": manager.Respond}, "key", "print").
		WantStatus(t, cli.ExitOK)
	p.WantSheetStatus("")
	p.SaveLetter("dear")
	testfiles.Must(t, os.RemoveAll(p.Settings().Targets[0].Path))

	testuser.LockDisks(t)
	found := clitest.NewUser(t).WithSystemd("")
	sc := clitest.RecoveryScript("A card and a password")
	sc["Which disk"] = clitest.Click("somewhere else")
	sc[clitest.TitleCard] = clitest.Enter(manager.Lines["Your card"], "")
	sc[clitest.TitlePassword] = clitest.Enter(clitest.Password)
	found.Flow(sc, "recover").WantStatus(t, cli.ExitIncomplete) // the lost disk may have a later backup
	found.WantFile("letter", "dear")
}

// With three friends, the founder's card becomes stale.
func TestFoundersCard(t *testing.T) {
	need.Slow(t)
	anna, _, _ := newFriendGroup(t).threeFriends()
	testuser.Eventually(t, "Anna knows all servers", func() bool {
		return strings.Count(anna.Coffer(cli.ExitOK, "friends", "--json"), `"online": true`) == 3
	})
	anna.WantSheetStatus(sheetWarning(sheet.FewFriends))
	anna.Coffer(cli.ExitOK, "password", "--card")
	anna.WantSheetStatus("")
}

// The only server dies, and the new one has another address. The code stays, but the old card leads nowhere.
func TestCardOfReplacedServer(t *testing.T) {
	need.Slow(t)
	v, p := testvault.New(t, 0), withBackupDisk(t)
	first, second := v.NewServer(), v.NewServer()
	p.Flow(invitationScript(first.Pairing().String(), clitest.NewNotepad(t)), "page", "friends", "join").WantStatus(t, cli.ExitOK)
	p.Coffer(cli.ExitOK, "password", "--card")
	p.WantSheetStatus("")

	first.Stop()
	sc := invitationScript(second.Pairing().String(), nil)
	sc["Move your password to the new server?"] = clitest.Click("Move the password")
	sc["Keep a copy of your card"] = clitest.Click("Not now")
	run := p.Flow(sc, "page", "friends", "join").WantStatus(t, cli.ExitOK)
	if strings.Contains(run.MessageText(), "stays the same") || !strings.Contains(run.VisibleText(), string(sheet.ServersOffline)) {
		t.Errorf("the user sees\n%s", run.VisibleText())
	}
	if !strings.Contains(run.VisibleText(), "Move your password") || strings.Contains(run.MessageText(), "does not work") {
		t.Errorf("the password has not moved:\n%s", run.VisibleText())
	}
	p.WantSheetStatus(sheetWarning(sheet.ServersOffline))

	var paper clitest.Printer
	p.Flow(clitest.Script{"": paper.Respond}, "key", "print").WantStatus(t, cli.ExitOK)
	p.WantSheetStatus("")
	if !strings.HasPrefix(paper.Last.Card(), second.Pairing().Address) {
		t.Errorf("the paper is %q", paper.Last)
	}
}

// Scripts get a good sheet. A new machine knows only the page that the owner has used, and that is enough.
func TestSheetOfScripts(t *testing.T) {
	need.Slow(t)
	v, place, old := testvault.New(t, 3), testfiles.OtherDisk(t), clitest.NewInProcessUser(t)
	card := old.SetUp(v, place)
	old.WantSheetStatus("")

	paper := filepath.Join(t.TempDir(), "key")
	const password = "violet-umbrella-acorn-cactus-kettle"
	other := clitest.NewInProcessUser(t)
	other.Coffer(cli.ExitOK, "recover", "--yes", "--card", other.Write("card", card),
		"--password-file", other.Write("password", clitest.Password))
	other.WantSheetStatus("")

	old.Coffer(cli.ExitOK, "key", "replace", "--paper-key", paper, "--password-file", old.Write("password", password))
	old.Coffer(cli.ExitOK, "backup")
	old.WantSheetStatus("")
	other.Coffer(cli.ExitOK, "recover", "--paper-key", paper)
	other.WantSheetStatus("")

	for _, flag := range [][]string{{"--paper-key", paper}, {"--password-file", old.Write("password", password)}} {
		found := clitest.NewInProcessUser(t)
		found.Coffer(cli.ExitOK, append([]string{"recover", "--yes", "--target", place}, flag...)...)
		found.WantSheetStatus("")
	}
}

// A recovery from a disk does not show that the owner could reach their online storage after a fire.
func TestRecoveryFromDiskAlone(t *testing.T) {
	need.Slow(t)
	s3, v, place, old := testminio.Start(t), testvault.New(t, 1), testfiles.OtherDisk(t), clitest.NewInProcessUser(t)
	old.Env = map[string]string{"AWS_ACCESS_KEY_ID": s3.Access, "AWS_SECRET_ACCESS_KEY": s3.Secret}
	card := old.Write("card", old.SetUp(v, place))
	old.Coffer(cli.ExitOK, "target", "add", s3.Bucket(t, "online"))
	old.WantSheetStatus(sheetWarning(sheet.NoRemoteTarget))
	old.Coffer(cli.ExitOK, "backup")

	password := []string{"--password-file", old.Write("password", clitest.Password)}
	paper := old.Write("paper", old.Coffer(cli.ExitOK, "key", "print", "--show"))
	for _, c := range []struct {
		flags  []string
		status int
		want   string
	}{
		// Only the vault has the access key of the bucket. The owner has a sheet, which may well list the bucket.
		{[]string{"--paper-key", paper}, cli.ExitIncomplete, ""},
		{password, cli.ExitOK, sheetWarning(sheet.NoRemoteTarget)},
		{append([]string{"--card", card}, password...), cli.ExitOK, ""},
	} {
		found := clitest.NewInProcessUser(t)
		found.Coffer(c.status, append([]string{"recover", "--yes", "--target", place}, c.flags...)...)
		found.WantSheetStatus(c.want)
	}
}

// A file that looks like a recovery sheet is backed up like any other.
func TestSheetIsNotExcluded(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	var paper ask.Paper
	p.Flow(clitest.Script{"Make your": clitest.Click("Print it"), "Print the sheet": func(s clitest.Screen) clitest.Response {
		paper = s.Papers[0]
		return clitest.CancelFlow(s)
	}}, "key", "print")

	name := "Downloads/" + paper.Name + ".pdf"
	p.Write(name, string(paper.PDF))
	p.Coffer(cli.ExitOK, "backup")
	if got := p.Coffer(cli.ExitOK, "restore", p.Path(name), "--to", "-"); !strings.Contains(got, string(paper.PDF)) {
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
			testfiles.Write(t, dir, "key", keyring.PaperText(p.Ring().Own[0]))
			args = append(args, filepath.Join(dir, "key"))
		}

		p.Coffer(cli.ExitOK, append([]string{"key"}, args...)...)
		p.WantOutput(`"paper"`, cli.ExitOK, "key", "list", "--json")
	}
}
