package space_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/clitest"
	"coffer/test/need"
)

// A file that existed for one afternoon survives the retention policy, even on a full target, until the user agrees to
// give up the hourly backups.
func TestFullTargetOffersHourlyBackups(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	noon := time.Date(2024, time.May, 6, 12, 0, 0, 0, time.Local)
	p.Write("letter", "dear")
	p.Write("wedding.jpg", "the only copy")
	p.BackUpAt(noon)
	p.Check(os.Remove(p.Path("wedding.jpg")))
	p.BackUpAt(noon.Add(3 * time.Hour))
	p.SaveLetter("hello")
	p.Check(p.Open().Targets()[0].Update(func(s *machine.State) { s.OutOfSpaceFolder = "~" }))

	p.WantOutput("coffer room", cli.ExitOK, "forget", "--now")
	got := p.Coffer(cli.ExitOK, "room")
	offer := regexp.MustCompile(`^Your backups take .*\n  Move to a bigger disk.*\n.*\nYou can also .*\n(?s:.*)` +
		`  .*: Delete 1 hourly backup\n    ! .* 1 file no longer on this computer.*\n    coffer (forget .*)\n`).FindStringSubmatch(got)
	if offer == nil {
		t.Fatalf("got\n%s", got)
	}
	p.WantOutput("~/wedding.jpg", cli.ExitUsage, strings.Fields(offer[1])...)
	p.WantOutput("the only copy", cli.ExitOK, "restore", "~/wedding.jpg", "--to", "-")

	got = p.Coffer(cli.ExitOK, append(strings.Fields(offer[1]), "--yes")...)
	if !strings.Contains(got, "1 backup deleted, 2 backups kept") || strings.Contains(p.Coffer(cli.ExitOK, "room"), "hourly") {
		t.Errorf("got\n%s", got)
	}
}

// The ID of a backup belongs to one target.
func TestForgetAtOneTarget(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	for _, text := range []string{"one", "two"} {
		p.Write("letter", text)
		p.Coffer(cli.ExitOK, "backup")
	}
	for _, name := range []string{"target", "second"} {
		backups := func() (all []catalog.ChangeSet) {
			if err := json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "history", "--json", "--target", name)), &all); err != nil {
				t.Fatal(err)
			}
			return all
		}
		id := backups()[1].ID
		p.Coffer(cli.ExitOK, "forget", "--yes", id)
		p.Coffer(cli.ExitUsage, "forget", "--undo", "--dry-run", id)
		if n := len(backups()); n != 1 {
			t.Errorf("%s has %d backups, want 1", name, n)
		}
		p.Coffer(cli.ExitUsage, "forget", "--undo") // says that it needs an ID
		p.Coffer(cli.ExitOK, "forget", "--undo", id)
		if n := len(backups()); n != 2 {
			t.Errorf("%s has %d backups again, want 2", name, n)
		}
	}
	p.Coffer(cli.ExitUsage, "forget", "abcdef")
}

// Each target has its own IDs. If a backup was deleted at one target only, coffer says so.
func TestForgetReportsOtherTargets(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Write("two/x", "")
	if err := os.Remove(p.Path("two/x")); err != nil {
		t.Fatal(err)
	}
	p.Coffer(cli.ExitOK, "target", "add", p.Path("two"))
	p.Coffer(cli.ExitOK, "backup")
	var all []catalog.ChangeSet
	if err := json.Unmarshal([]byte(p.Coffer(cli.ExitOK, "history", "--target", "two", "--json")), &all); err != nil || len(all) != 1 {
		t.Fatalf("%+v, %v", all, err)
	}
	p.WantTranscript("\"two\" can then no longer restore:\n• …\ntwo: 1 backup deleted, 0 backups kept, 0 B freed.\n! Nothing changed at \"target\": each target has its own IDs.\nList them: coffer history --target target", "forget", "--yes", all[0].ID)
	if got := p.Coffer(cli.ExitOK, "forget", "--undo", all[0].ID); got != "✓ 1 backup is at \"two\" again.\n" {
		t.Error(got)
	}
}

// An interrupted prune leaves deleted backups without their data.
func TestUndeleteWithoutData(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	for _, text := range []string{"one", "two", "three"} {
		p.SaveLetter(text)
	}
	ids := p.BackupIDs("target")
	p.Coffer(cli.ExitOK, append([]string{"forget", "--yes"}, ids...)...)
	packs, err := filepath.Glob(p.Path("target/repo/*/packs/*/*"))
	p.Check(err)
	for _, name := range packs {
		p.Check(os.Remove(name))
	}

	got := p.Coffer(cli.ExitDamaged, "forget", "--undo", ids[0])
	if !strings.Contains(got, "but some or all of its data is gone") || !strings.Contains(got, "To see what is missing") {
		t.Errorf("the damage or its remedy is not reported:\n%s", got)
	}
	p.WantOutput("2 backups are listed again, but some or all of their data is gone", cli.ExitDamaged, "forget", "--undo", ids[1], ids[2])
	p.WantOutput(`Backups on "target" are damaged`, cli.ExitFailed, "status")

	p.Coffer(cli.ExitOK, "check", "--repair", "--give-up")
	p.SaveLetter("four")
	p.Coffer(cli.ExitOK, "check")
	if got := p.Coffer(cli.ExitFailed, "status"); strings.Contains(got, "damaged") {
		t.Errorf("after the repair:\n%s", got)
	}
}

// Forget frees the space of a target even if another target is missing.
func TestForgetWithoutOneTarget(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.AddSecondTarget()
	p.Coffer(cli.ExitOK, "backup")
	if err := os.Rename(p.Path("target"), p.Path("away")); err != nil {
		t.Fatal(err)
	}
	if got := p.Coffer(cli.ExitTemporary, "forget", "--now"); !strings.Contains(got, "second: 0 backups deleted, 1 backup kept") {
		t.Error(got)
	}
}
