package cli_test

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testmount"
)

// The settings of each backup decide what it has excluded. Later settings do not change the past.
func TestHistoryOfExcludedFiles(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	large := strings.Repeat("x", 2000)
	for _, name := range []string{"gone", "grows", "raw/a", "cache/deep/b"} {
		p.Write("d/"+name, "x")
	}
	p.Write("d/large", large)
	p.Coffer(cli.ExitOK, "backup")

	p.Check(os.Remove(p.Path("d/gone")))
	p.Write("d/cache/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55")
	p.Coffer(cli.ExitOK, "exclude", "raw/")
	p.Coffer(cli.ExitOK, "backup")

	p.Write("d/grows", large)
	p.Check(config.Edit(p.Open().File, func(u *config.Settings) {
		u.Folders[0].Exclude = []string{"gone"}
		u.Folders[0].ExcludeLarger = 1000
	}))
	p.Coffer(cli.ExitOK, "backup")

	p.WantOutput("deleted d/gone, excluded d/cache/deep/b, d/raw/a\n", cli.ExitOK, "history")
	p.WantOutput("added raw/a, excluded grows, large\n", cli.ExitOK, "history", p.Path("d"))
	p.WantOutput("d/large  excluded ", cli.ExitOK, "find", "large")
	p.WantOutput("d/gone  deleted ", cli.ExitOK, "find", "gone")
	p.WantOutput("deleted or excluded before", cli.ExitFailed, "restore", p.Path("d/large"), "--at", "today")
}

func TestHistoryOfOtherFileSystem(t *testing.T) {
	need.Mounts(t)
	p := clitest.NewSetUpUser(t)
	p.Write("d/gone", "x")
	p.Check(os.Mkdir(p.Path("d/disk"), 0o700))
	p.Check(testmount.Mount("tmpfs", p.Path("d/disk"), "tmpfs", 0, ""))
	defer func() { p.Check(testmount.Unmount(p.Path("d/disk"), testmount.Detach)) }()
	p.Write("d/disk/a", "x")
	p.Coffer(cli.ExitOK, "backup")

	p.Check(os.Remove(p.Path("d/gone")))
	p.Check(config.Edit(p.Open().File, func(u *config.Settings) { u.Folders[0].OneFileSystem = true }))
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("deleted gone, excluded disk/a\n", cli.ExitOK, "history", p.Path("d"))
}

// A machine loses the state file with its ID, and continues its earlier backups from the second copy.
func TestLostStateFile(t *testing.T) {
	need.Slow(t)
	for name, lose := range map[string]func(file string) error{
		"deleted":    os.Remove,
		"damaged":    func(file string) error { return os.WriteFile(file, make([]byte, 100), 0o600) },
		"unreadable": func(file string) error { return errors.Join(os.Remove(file), os.Mkdir(file, 0o700)) },
	} {
		t.Run(name, func(t *testing.T) {
			p := clitest.NewSetUpUser(t)
			p.Write("kept.md", "kept")
			p.Write("letter.md", "letter")
			p.Coffer(cli.ExitOK, "backup")
			p.Check(os.Remove(p.Path("letter.md")))
			p.Coffer(cli.ExitOK, "backup")

			p.Check(lose(p.Path(".local/state/coffer/history")))
			p.WantTranscript("today … 4 B", "find", p.Path("kept.md"))
			p.Write("new.md", "new")
			p.Coffer(cli.ExitOK, "backup")
			p.Coffer(cli.ExitOK, "restore", p.Path("letter.md"))
			if got, err := os.ReadFile(p.Path("letter.md")); string(got) != "letter" {
				t.Errorf("restored %q, %v", got, err)
			}
		})
	}
}

// A machine loses both copies of its machine ID. "coffer history" and a failed restore still mention the backups from before.
func TestLostMachineID(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("cake.md", "one")
	p.Write("pie.md", "one")
	p.Coffer(cli.ExitOK, "backup")
	p.Check(os.Remove(p.Path("pie.md")))
	p.Check(snapshot.ForgetMachine(p.Path(".local/state/coffer")))
	from := regexp.MustCompile(`add --from (.+)\n`).FindStringSubmatch(p.Coffer(cli.ExitNoBackups, "history"))
	if from == nil {
		t.Fatal("the error does not name the machine")
	}
	p.WantTranscript("today … 3 B", "find", p.Path("cake.md"), "--from", from[1])
	p.Write("cake.md", "changed")
	p.Coffer(cli.ExitOK, "backup")
	more := regexp.MustCompile(`There are more backups of .+: coffer history --from '(.+)'`).FindStringSubmatch(p.Coffer(cli.ExitOK, "history"))
	if more == nil {
		t.Fatal("the history does not mention the older backup")
	}
	p.WantTranscript("today … 3 B", "find", p.Path("cake.md"), "--from", more[1])
	p.WantOutput("--from '"+more[1]+"'", cli.ExitFailed, "restore", p.Path("pie.md"))
}

// Four machines have the same name and the same two targets. At both targets, each machine sees its own history. With
// --from, it can choose another machine.
func TestMachinesWithSameName(t *testing.T) {
	need.Slow(t)
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	first := clitest.NewSetUpUser(t)
	if err := os.Mkdir(first.Path("second"), 0o700); err != nil {
		t.Fatal(err)
	}
	first.Coffer(cli.ExitOK, "target", "add", first.Path("second"))
	first.Write("letter", "1")
	first.Coffer(cli.ExitOK, "backup")
	recovery := []string{"recover", "--yes", "--target", first.Path("target"), "--paper-key", first.Home + ".key"}
	heir, other, last := clitest.NewUser(t), clitest.NewUser(t), clitest.NewUser(t)
	heir.Coffer(cli.ExitOK, recovery...)
	other.Coffer(cli.ExitOK, recovery...)
	heir.Write("letter", "22")
	heir.Coffer(cli.ExitOK, "backup")
	other.Write("letter", "333")
	other.Coffer(cli.ExitOK, "backup")
	first.Write("letter", "4444")
	first.Coffer(cli.ExitOK, "backup")

	// Nobody guesses which of the three the last one replaces. The first has saved most recently, so it leads the list.
	choices := regexp.MustCompile(`--from '(.+)', last saved today`)
	offered := choices.FindAllStringSubmatch(last.Coffer(cli.ExitUsage, recovery...), -1)
	if len(offered) != 3 {
		t.Fatalf("the choices are %q", offered)
	}
	last.WantOutput("continued the same backups", cli.ExitOK, append(recovery, "--from", offered[0][1])...)
	if got := last.Coffer(cli.ExitNoBackups, "history", "--from", "nobody"); !strings.Contains(got, "There are backups of "+host) {
		t.Errorf("history of an unknown machine: %s", got)
	}
	for _, target := range []string{"target", "second"} {
		last.WantTranscript("today … 4 B\ntoday … 1 B", "find", last.Path("letter"), "--target", target)
		got := last.Coffer(cli.ExitUsage, "find", last.Path("letter"), "--target", target, "--from", host)
		names := choices.FindAllStringSubmatch(got, -1)
		if len(names) != 2 {
			t.Fatalf("got %s", got)
		}
		last.WantTranscript("today … 3 B\ntoday … 1 B", "find", last.Path("letter"), "--from", names[0][1])
		last.WantTranscript("today … 2 B\ntoday … 1 B", "find", last.Path("letter"), "--from", names[1][1])
	}
}
