package cli_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Find names the files that have disappeared from a folder, and the command that it prints brings them back.
func TestFindFolder(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	testuser.Shell(t, p.Home, "mkdir -p Photos/trip; cd Photos; touch kept again lost trip/a trip/b many{10..21}")
	for _, script := range []string{"true", "rm many*", "rm -r again lost trip", "touch again"} {
		testuser.Shell(t, p.Path("Photos"), script)
		p.Coffer(cli.ExitOK, "backup")
	}
	var many string
	for i := range cli.MaxListLines {
		many += fmt.Sprintf("  ~/Photos/many%d\n", 10+i)
	}
	p.WantTranscript(`Disappeared today …:
  ~/Photos/lost
  ~/Photos/trip
  Get back: coffer restore ~/Photos/lost ~/Photos/trip

Disappeared today …:
`+many+`  ... and 2 more
  Get back: coffer restore ~/Photos --at … --missing

Changes:
  today … added again
  today … deleted again, lost and 2 more
  today … deleted many10, many11 and 10 more
  today … added again, kept and 15 more

~/Photos/again 0 B
~/Photos/kept 0 B`, "find", p.Path("Photos"))
	_, second, _ := strings.Cut(p.Coffer(cli.ExitOK, "find", p.Path("Photos")), "... and 2 more")

	// A terminal shows the end of the list.
	s := p.Terminal("find", p.Path("Photos"))
	s.Expect("~/Photos/kept")
	s.Expect("coffer restore ~/Photos/lost ~/Photos/trip")
	s.ExpectExit(cli.ExitOK)

	p.Coffer(cli.ExitOK, "restore", "Photos/lost", "Photos/trip")
	testuser.Shell(t, p.Path("Photos"), "ls lost trip/b")
	p.RunHint(second)
	testuser.Shell(t, p.Path("Photos"), "ls many21")
}

func TestFindAndRestore(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("Recipes/cake.md", "one")
	p.Write("Recipes/old/cheese cake.md", "cheese")
	p.Coffer(cli.ExitOK, "backup")
	p.Write("Recipes/cake.md", "second")
	p.Write("Recipes/bread.md", "flour")
	if err := os.RemoveAll(p.Path("Recipes/old")); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "backup")

	p.WantTranscript("~/Recipes/cake.md 2 versions, last today …\n~/Recipes/old/cheese\\ cake.md deleted today …", "find", "cake")
	p.WantTranscript("~ 2 versions, last today …", "find", filepath.Base(p.Home))
	p.WantTranscript("today … 6 B\ntoday … 3 B", "find", p.Path("Recipes/cake.md"))
	p.WantTranscript("today … changed cake.md, added bread.md, deleted old/cheese cake.md\ntoday … added cake.md, old/cheese cake.md", "history", p.Path("Recipes"))
	p.WantTranscript("today … ~ changed Recipes/cake.md, added Recipes/bread.md, deleted Recipes/old/cheese cake.md\ntoday … ~ 3 files, … B", "history")
	p.WantTranscript("✓ cheese cake.md is back, as of today …", "restore", p.Path("Recipes/old/cheese cake.md"))
	p.Write("Recipes/cake.md", "by mistake")
	p.WantTranscript("✓ cake.md is back, as of today …\n  The file that was here is now ~/Replaced/…/Recipes/cake.md", "restore", p.Path("Recipes/cake.md"))
	p.WantTranscript("✓ The last restore was undone: 1 file is back.", "restore", "--undo")
	if got, err := os.ReadFile(p.Path("Recipes/cake.md")); err != nil || string(got) != "by mistake" {
		t.Errorf("after the undo: %q, %v", got, err)
	}
	p.WantTranscript("✓ bread.md is already as it was today …\n  List older versions: coffer find ~/Recipes/bread.md", "restore", p.Path("Recipes/bread.md"))
	p.WantTranscript("✓ 2 files, 11 B, are in ~/Desktop/Recipes.", "restore", p.Path("Recipes"), "--to", p.Path("Desktop"))
	p.Write("Desktop/Recipes/cake.md", "edited")
	p.Write("Desktop/Recipes/bread.md", "edited")
	if got := p.Coffer(cli.ExitIncomplete, "restore", "--undo"); strings.Count(got, "has changed since the restore and was kept") != 2 {
		t.Errorf("undo does not name both files that stay: %s", got)
	}
	if got := p.Coffer(cli.ExitOK, "restore", p.Path("Recipes/cake.md"), p.Path("Recipes/cake.*"), "--to", "-"); got != "secondsecond" {
		t.Errorf("printed %q", got)
	}
	p.Coffer(cli.ExitFailed, "history", p.Path("Recipe"))
	if got := p.Coffer(cli.ExitUsage, "restore"); !strings.Contains(got, "For everything: coffer restore ~\n") {
		t.Errorf("got %s", got)
	}
	if got := p.Coffer(cli.ExitFailed, "find", "zzz"); got != "✗ No file named \"zzz\" in any backup.\n  See what is excluded: coffer exclude\n" {
		t.Errorf("got %s", got)
	}
	p.Coffer(cli.ExitFailed, "restore", p.Path("Recipes/cake.md"), "--at", "yesterday")
	p.WantTranscript(`✓ "target" is intact: 2 backups, … read.`, "check")
}

// In a search, * matches any text. Files with a * in their names can still be found.
func TestWildcards(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	for _, name := range []string{"Recipes/cake.md", "Recipes/Bread.MD", "Recipes/old/pie.md", "Recipes/a[1].txt", "Recipes/we*ird.txt"} {
		p.Write(name, name)
	}
	p.Coffer(cli.ExitOK, "backup")
	for word, want := range map[string]string{"*.md": "~/Recipes/Bread.MD …\n~/Recipes/cake.md …\n~/Recipes/old/pie.md …", "c*.md": "~/Recipes/cake.md …", "a[1]": `~/Recipes/a\[1\].txt …`, "e*ir": `~/Recipes/we\*ird.txt …`} {
		p.WantTranscript(want, "find", word)
	}
	if err := os.RemoveAll(p.Path("Recipes")); err != nil {
		t.Fatal(err)
	}
	p.WantTranscript("✓ Bread.MD is back, as of today …\n✓ cake.md is back, as of today …", "restore", p.Path("Recipes/*.md"))
	p.WantTranscript("✓ we*ird.txt is back, as of today …", "restore", p.Path("Recipes/we*ird.txt"))
	p.Coffer(cli.ExitFailed, "restore", p.Path("Recipes/*.pdf"))
}

// TestTimes uses --at with a time before the first backup, and with a time that the shell has split into two arguments.
func TestTimes(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("cake.md", "butter")
	p.Coffer(cli.ExitOK, "backup")
	for want, args := range map[string][]string{
		"✗ ~/cake.md: the first backup is from today …\n  List its versions: coffer find ~/cake.md":          {"restore", "cake.md", "--at", "yesterday"},
		"✗ No file named \"cake\" in the backups up to yesterday 23:59.\n  The first backup is from today …": {"find", "cake", "--at", "yesterday"},
	} {
		if got := p.Coffer(cli.ExitFailed, args...); !testuser.Transcript(want).MatchString(got) {
			t.Errorf("%q prints\n%s", args, got)
		}
	}
	p.Coffer(cli.ExitFailed, "restore", "2024", "--at", "3 December") // a folder, not the year
	for _, command := range []string{"find", "restore"} {
		if got := p.Coffer(cli.ExitUsage, command, "cake.md", "--at", "today", "05:06:24"); !strings.Contains(got, `Put the time in quotes: --at "today 05:06:24"`) {
			t.Errorf("%s prints\n%s", command, got)
		}
	}
}

// The newest backup usually lacks what the user has lost, so restoring it over a folder earns no check mark.
func TestRestoreOverExistingFolder(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Sh("mkdir Cloud; cd Cloud; echo 1 | tee lost kept other sync.db")
	p.Coffer(cli.ExitOK, "backup")
	p.Sh("rm Cloud/lost")
	p.Coffer(cli.ExitOK, "backup")

	const hint = "  To list the files that were deleted before that backup: coffer find ~/Cloud"
	p.Sh("echo 22 >Cloud/sync.db")
	p.WantTranscript("Restored 1 file in Cloud from the backup of today …\n  The file that was here is now …\n"+hint, "restore", "Cloud")
	p.WantTranscript("No file was written, because Cloud has all files from the backup of today …\n"+hint, "restore", "Cloud")
	p.WantOutput("because Home has all files", cli.ExitOK, "restore", p.Home)

	p.WantOutput("files of Cloud: coffer find ~/Cloud", cli.ExitOK, "find", "Cloud")

	p.Sh("rm -r Cloud")
	p.WantTranscript("✓ Cloud is back, as of today …", "restore", "Cloud")
}

// A restore follows no link, so it must not report success for a folder that the user knows by the name of one.
func TestRestoreOfLinkToFolder(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Sh("mkdir -p disk/photos; echo 1 | tee disk/photos/lost disk/photos/kept; ln -s disk/photos Photos")
	p.Coffer(cli.ExitOK, "backup")
	p.Sh("rm Photos/lost")

	p.WantIncomplete("Repeat the command with ~/disk/photos instead.", "restore", "Photos")
	p.WantOutput("coffer find ~/disk/photos", cli.ExitOK, "find", p.Path("Photos"))

	p.Sh("rm Photos")
	p.WantTranscript("✓ Photos is back, as of today …", "restore", "Photos")
}

// The same holds for a file, whether it has been overwritten or deleted.
func TestRestoreOfLinkToFile(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Sh("mkdir disk; echo secret >disk/passwords; ln -s disk/passwords link")
	p.Coffer(cli.ExitOK, "backup")

	for _, accident := range []string{"echo broken >link", "rm disk/passwords"} {
		p.Sh(accident)
		p.WantIncomplete("Repeat the command with ~/disk/passwords instead.", "restore", "link")
	}
	p.Coffer(cli.ExitOK, "restore", p.Path("disk/passwords"))
	p.WantFile("link", "secret\n")
}
