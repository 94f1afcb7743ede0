package install_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/ask"
	"coffer/keyring"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// A beginner chooses their disk, and meets no password, no card, no technical word and no command.
func TestSetupOfBeginner(t *testing.T) {
	disk := testuser.PlugIn(t, "Backup")
	straight := clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		testfiles.Must(t, os.RemoveAll(filepath.Join(disk.Path, "coffer")))
		p := clitest.NewUser(t).WithSystemd("")
		p.Write("Recipes/cake.md", "butter")
		pad := clitest.NewNotepad(t)
		sc := clitest.SetupScript("", pad)
		sc[clitest.TitleTarget] = clitest.Click("Backup")

		return clitest.FlowCase{User: p, Args: []string{"setup"}, Script: sc, End: func(*clitest.FlowRun) string {
			if !pad.Key().Equal(p.Ring().Own[0]) {
				t.Error("the paper has another key")
			}
			return p.Summary()
		}}
	}).WantStatus(t, cli.ExitOK)

	words := straight.VisibleText()
	if found := clitest.Jargon.FindString(words); found != "" || strings.Contains(words, "target") {
		t.Errorf("the setup says %q, or \"target\":\n%s", found, words)
	}
	if !strings.Contains(words, "Add a password") {
		t.Errorf("the setup offers no password:\n%s", words)
	}
	if !strings.Contains(straight.MessageText(), "✓ coffer now runs automatically") {
		t.Errorf("the setup ends with\n%s", straight.MessageText())
	}

	// The welcome screen and "Show my backups" are two more clicks.
	if len(straight.Screens) > 5 {
		t.Errorf("the setup needs too many clicks: %q", straight.Titles())
	}
}

// The warnings of a beginner's setup name no command either.
func TestSetupWarnsPlainly(t *testing.T) {
	disk := testuser.PlugIn(t, "Small")
	large := clitest.NewUser(t).WithSystemd("")
	testuser.Shell(t, large.Home, "truncate -s 200000000 film")
	sc := clitest.SetupScript("", clitest.NewNotepad(t))
	sc[clitest.TitleTarget] = clitest.Click("Small")
	small := large.Flow(sc, "setup").WantStatus(t, cli.ExitOK)
	isSmall := func(c ask.Choice) bool { return c.Name == "Small" && c.Warning == "too small" && c.Size > 0 }
	if s := small.Screens[1]; !slices.ContainsFunc(s.Choices, isSmall) || !strings.Contains(s.Text, "need 200 MB") {
		t.Errorf("the list of places is %+v", s)
	}

	disk.Unplug()
	near := clitest.NewUser(t).WithSystemd("").Flow(clitest.SetupScript(t.TempDir(), clitest.NewNotepad(t)), "setup").WantStatus(t, cli.ExitOK)
	for want, run := range map[string]*clitest.FlowRun{"may not fit": small, "is on the same disk": near} {
		if told := run.MessageText(); !strings.Contains(told, want) || clitest.Jargon.MatchString(told) {
			t.Errorf("want %q and no command in\n%s", want, told)
		}
	}
}

func TestSetupOfSomeFolders(t *testing.T) {
	clitest.RunWithInterruptions(t, func(t *testing.T) clitest.FlowCase {
		p := clitest.NewUser(t).WithSystemd("")
		p.Write("Recipes/Cakes/cake.md", "butter")
		p.Write("Letters/ben.md", "hello")
		place := clitest.NewFolder(t, "usb")
		sc := clitest.SetupScript(place, clitest.NewNotepad(t))
		sc["What should coffer back up?"] = clitest.Click("Only some")
		sc["Which folders?"] = clitest.Enter(p.Path("Recipes"), p.Path("Letters"), p.Path("Recipes"), p.Path("Recipes/Cakes"))

		return clitest.FlowCase{User: p, Args: []string{"setup"}, Script: sc, To: "A folder", End: func(*clitest.FlowRun) string {
			got := p.Summary()
			if !strings.HasPrefix(got, "folder ~/Recipes\nfolder ~/Letters\nfolder ~/Recipes/Cakes\nplace usb\n") {
				t.Errorf("got %s", got)
			}
			if path := p.Settings().Targets[0].Path; path != place {
				t.Errorf("the backups go to %s, want %s", path, place)
			}
			return got
		}}
	}).WantStatus(t, cli.ExitOK)
}

// Without a running service there are no backups, so the setup is not finished.
func TestSetupWithoutService(t *testing.T) {
	for want, p := range map[string]*clitest.User{
		"has no systemd": clitest.NewUser(t),
		"did not start":  clitest.NewUser(t).WithSystemd("echo The unit did not start.; exit 1"),
	} {
		run := p.Flow(clitest.SetupScript(t.TempDir(), clitest.NewNotepad(t)), "setup").WantStatus(t, cli.ExitIncomplete)
		if told := run.MessageText(); !strings.Contains(told, want) || strings.Contains(told, "Ready") {
			t.Errorf("want %q in\n%s", want, told)
		}
	}
}

// The files are back, but the person must not believe that backups go on by themselves.
func TestRecoveryWithoutSystemd(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.Write("cake.md", "butter")
	old.Coffer(cli.ExitOK, "backup")

	sc := clitest.Script{"stolen?": clitest.Click("No"), "Put ": clitest.Click("Yes")}
	run := clitest.NewUser(t).Flow(sc, "recover", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	told := run.WantStatus(t, cli.ExitOK).MessageText()
	if !strings.Contains(told, "! This computer has no systemd") || strings.Contains(told, "Ready") {
		t.Errorf("want a warning in\n%s", told)
	}
}

// Each target that cannot work is refused before the sheet, at the question that has named it.
func TestSetupTestsTargetFirst(t *testing.T) {
	need.Mounts(t)
	p := clitest.NewUser(t)
	started := p.Path("started")
	readOnly := t.TempDir()
	p.Must("mount", "-t", "tmpfs", "-o", "ro", "none", readOnly)
	t.Cleanup(func() { p.Must("umount", "--lazy", readOnly) })

	for _, tt := range []struct{ kind, place, want string }{
		{"A folder", p.Path("missing"), "there is no"},
		{"A folder", readOnly, "cannot write"},
		{"A folder", "rclone::sftp,ssh=touch " + started + ":backups", "without options"},
		{"A cloud drive", "rclone:drive,ssh=touch " + started + ":backups", "without options"},
		{"A NAS", "https://s3.example.org/anna", "address of online storage"},
		{"A NAS", "nas", "An address looks like"},
	} {
		run := p.Flow(clitest.Script{
			"What should":       clitest.Click("All my files"),
			clitest.TitleTarget: clitest.Click(tt.kind),
			tt.kind:             clitest.InSequence(clitest.Enter(tt.place), clitest.CancelFlow),
		}, "setup").WantStatus(t, cli.ExitInterrupted)
		if last := run.Screens[len(run.Screens)-1]; !strings.Contains(last.Mistake+last.Hint, tt.want) {
			t.Errorf("%s: want %q in\n%s", tt.place, tt.want, last.AllText())
		}
	}
	if _, err := os.Stat(started); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("an address has started a program: %v", err)
	}
}

// At a target with backups, the setup offers another target, or continues as a recovery.
func TestSetupFindsBackups(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.Write("cake.md", "butter")
	old.Coffer(cli.ExitOK, "backup")
	const taken = "This place already has backups."

	elsewhere := clitest.NewUser(t).WithSystemd("")
	sc := clitest.SetupScript("", clitest.NewNotepad(t))
	sc["A folder"] = clitest.InSequence(clitest.Enter(old.Path("target")), clitest.Enter(clitest.NewFolder(t, "usb")))
	sc[taken] = clitest.Click("Choose another place")
	run := elsewhere.Flow(sc, "setup").WantStatus(t, cli.ExitOK)
	if run.Screens[3].Title != taken || !strings.Contains(elsewhere.Summary(), "place usb") {
		t.Errorf("after %q, the settings are %s", run.Titles(), elsewhere.Summary())
	}

	pad := clitest.NewNotepad(t)
	for i, line := range keyring.Paper(old.Ring().Own[0]) {
		pad.Lines[fmt.Sprint("Line ", i+1)] = line
	}
	sc = clitest.SetupScript(old.Path("target"), pad)
	sc[taken] = clitest.Click("Get my files back")
	sc["How can you open"] = clitest.Click("My recovery sheet")
	sc["stolen?"] = clitest.Click("No")
	sc["Put "] = clitest.Click("Yes")
	next := clitest.NewUser(t).WithSystemd("")
	next.Flow(sc, "setup").WantStatus(t, cli.ExitOK)
	if next.Read("cake.md") != "butter" || !next.Ring().Own[0].Equal(old.Ring().Own[0]) || next.Ring().Recovering {
		t.Error("the new machine does not continue the backups")
	}
}

// An attacker may have the key that an unfinished recovery has left, so new backups must not use it.
func TestSetupAfterUnfinishedRecovery(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.Write("cake.md", "butter")
	old.Coffer(cli.ExitOK, "backup")
	stolen := old.Ring().Own[0]

	p := clitest.NewUser(t)
	stops := clitest.Script{"stolen?": clitest.Click("No"), "Put ": clitest.CancelFlow}
	p.Flow(stops, "recover", "--target", old.Path("target"), "--paper-key", old.Home+".key").WantStatus(t, cli.ExitInterrupted)
	if !slices.ContainsFunc(p.Ring().Own, stolen.Equal) {
		t.Fatal("the recovery has left no key")
	}

	p.Coffer(cli.ExitOK, "setup", "--yes", "--target", t.TempDir(), "--paper-key", filepath.Join(t.TempDir(), "key"))
	if slices.ContainsFunc(p.Ring().All(), stolen.Equal) {
		t.Error("the new setup has the key of the recovery")
	}
	p.Write("bread.md", "flour")
	p.Coffer(cli.ExitOK, "backup")
	p.WantTranscript("~/bread.md 1 version, last today …", "find", "bread")
}
