package install_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// An attacker deletes the backups, and backs up their own files and commands. The recovery uses none of this.
func TestStolenLaptop(t *testing.T) {
	old := clitest.NewSetUpUser(t)
	old.AddSecondTarget()
	old.Write("letter", "dear")
	old.Coffer(cli.ExitOK, "backup")
	clitest.Backdate(t, old.Path("target"))
	clitest.Backdate(t, old.Path("second"))
	old.Coffer(cli.ExitOK, append([]string{"forget", "--yes", "--target", "target"}, old.BackupIDs("target")...)...)
	ran := filepath.Join(t.TempDir(), "ran")
	settings, err := os.ReadFile(old.Path(".config/coffer/coffer.toml"))
	old.Write(".config/coffer/coffer.toml", strings.Replace(string(settings), "[[folder]]", "[[folder]]\nbefore = 'touch "+ran+"'", 1))
	old.Write("letter", "forged")
	old.Coffer(cli.ExitOK, "backup")
	if err := errors.Join(err, os.Remove(ran)); err != nil {
		t.Fatal(err)
	}

	p, args := clitest.NewUser(t), []string{"recover", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	p.Coffer(cli.ExitNoBackups, append(args, "--as-of", "last week")...)
	x := p.Terminal(args...)
	x.Converse(clitest.TitleWasStolen, "y", "Day (…): ", "2020-01-01 12:00", "whole day (…): ", "", "no backups that were stored by")
	x.Converse("Day (…): ", "yesterday", "whole day (…): ", "18:00")
	x.ExpectMatch(`stored after yesterday 18:00 are ignored(?s:.*)2  No`)
	x.SendLine("y")
	x.ExpectMatch("you need a new one")
	x.WriteSheet()
	x.ExpectMatch("Your new key is ready")
	x.ExpectExit(cli.ExitOK)
	p.WantTranscript("today … 4 B", "find", p.Path("letter"), "--target", "target")
	p.Coffer(cli.ExitOK, "backup")
	if _, err := os.Stat(ran); err == nil {
		t.Error("the attacker's command ran")
	}
	if got, err := os.ReadFile(p.Path("letter")); err != nil || string(got) != "dear" {
		t.Errorf("the letter is %q, %v", got, err)
	}
}

// addHook gives the first folder a command that creates the returned file.
func addHook(p *clitest.User) (ran string) {
	ran = filepath.Join(p.T.TempDir(), "ran")
	p.Check(config.Edit(p.Path(".config/coffer/coffer.toml"), func(u *config.Settings) { u.Folders[0].Before = "touch " + ran }))
	return ran
}

// Malware backdates a snapshot with its own files and command on the second target, but cannot change the first.
func TestAsOfUsesOnlyChosenTarget(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.AddSecondTarget()
	old.SaveLetter("precious")
	addHook(old)
	old.Write("letter", "ransom")
	old.BackUpWithOffline("target")
	clitest.Backdate(t, old.Path("target"))
	clitest.Backdate(t, old.Path("second"))
	from := []string{"--target", old.Path("target"), "--paper-key", old.Home + ".key", "--as-of", "yesterday"}

	reader := clitest.NewUser(t)
	reader.Coffer(cli.ExitIncomplete, append([]string{"restore", reader.Path("letter")}, from...)...)
	reader.WantFile("letter", "precious")

	p := clitest.NewUser(t)
	said := p.WantGap(`"second" has a backup of ~`, cli.ExitIncomplete, append([]string{"recover", "--yes"}, from...)...)
	p.WantFile("letter", "precious")
	if before := p.Settings().Folders[0].Before; before != "" {
		t.Errorf("the settings have the command %q", before)
	}

	// Later restores ignore the forgery, too, unless the user asks for it.
	p.WantTranscript("precious", "restore", p.Path("letter"), "--to", "-")
	p.WantOutput("may be forged", cli.ExitOK, "history")
	p.RunHint(said)
	p.WantFile("letter", "ransom")
}

// The vault names two targets, and the first one has a backdated forgery. The user says which one to trust.
func TestAsOfAsksWhichTargetToTrust(t *testing.T) {
	need.Slow(t)
	testuser.LockDisks(t) // with a card, the recovery opens every disk
	old, weak, safe := clitest.NewInProcessUser(t), clitest.NewFolder(t, "weak"), clitest.NewFolder(t, "safe")
	old.Write("letter", "dear")
	card := old.SetUp(testvault.New(t, 1), weak)
	old.Coffer(cli.ExitOK, "target", "add", safe)
	old.Coffer(cli.ExitOK, "backup")
	show := clitest.MakeOffline(t, safe)
	old.Write("letter", "ransom")
	old.Coffer(cli.ExitTemporary, "backup")
	show()
	clitest.Backdate(t, weak)
	clitest.Backdate(t, safe)

	const password = "violet-umbrella-acorn-cactus-kettle"
	sc := clitest.Script{
		"Which backups can you trust?": clitest.Click("safe"),
		clitest.TitleRestoreNow:        clitest.Click("Yes"),
		"Choose a password":            clitest.Enter(password, password),
		"":                             clitest.NewNotepad(t).Respond,
	}
	p := clitest.NewUser(t).WithSystemd("")
	run := p.Flow(sc, "recover", "--as-of", "yesterday",
		"--card", old.Write("card", card), "--password-file", old.Write("password", clitest.Password)).WantStatus(t, cli.ExitIncomplete)
	if p.Read("letter") != "dear" || !strings.Contains(run.VisibleText(), `"weak" has a backup`) {
		t.Errorf("the letter is %q, and the user reads:\n%s", p.Read("letter"), run.VisibleText())
	}
}

// The malware was there before the time that the user gives, so the settings contain its commands.
func TestAsOfKeepsCommandsOff(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	ran := addHook(old)
	old.Coffer(cli.ExitOK, "add", "--as", "/output", "--", "sh", "-c", "touch "+ran+"; echo output")
	old.SaveLetter("dear")
	clitest.Backdate(t, old.Path("target"))
	old.Check(os.Remove(ran))
	args := []string{"recover", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
	hasRun := func() bool { return os.Remove(ran) == nil }

	// Every recovery lists the commands.
	said := clitest.NewUser(t).Coffer(cli.ExitOK, append(args, "--yes")...)
	if strings.Count(said, "touch "+ran) != 2 || strings.Contains(said, "approve") {
		t.Errorf("an ordinary recovery says\n%s", said)
	}

	p := clitest.NewUser(t)
	p.WantOutput("touch "+ran, cli.ExitOK, append(args, "--yes", "--as-of", "yesterday")...)
	p.WantOutput("/output is not backed up until you approve its commands", cli.ExitFailed, "status")
	refuses := func() {
		t.Helper()
		if out, err := p.Cmd("backup").CombinedOutput(); err == nil || hasRun() || !strings.Contains(string(out), "until you approve") {
			t.Fatalf("the backup ran a command, or does not fail: %v\n%s", err, out)
		}
	}
	refuses()
	p.StartService()
	refuses()

	asked := clitest.NewUser(t)
	x := asked.Terminal(append(args, "--as-of", "yesterday")...)
	x.Converse("Are all of these commands yours?", "y", clitest.TitleRestoreNow, "y")
	x.ExpectMatch("you need a new one")
	x.WriteSheet()
	x.ExpectExit(cli.ExitOK)
	if asked.Coffer(cli.ExitOK, "backup"); !hasRun() {
		t.Error("the approved commands did not run")
	}
}

// "coffer load" runs a part of the dump's command to reach the server.
func TestLoadNeedsApprovedCommand(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	dump := config.Folder{Path: p.Path("db.sql"), Command: []string{"sh", "-c", clitest.FakeServer}, Unapproved: true}
	p.Check(config.Add(p.Open().File, &config.Settings{Folders: []config.Folder{dump}}))
	p.WantOutput("not approved the command of ~/db.sql", cli.ExitFailed, "load", dump.Path, "--yes")
}

// An rclone address with options can start any program as soon as the recovery opens it.
func TestAsOfDropsRcloneOptions(t *testing.T) {
	need.Slow(t)
	old := clitest.NewSetUpUser(t)
	old.SaveLetter("dear")
	ran := filepath.Join(t.TempDir(), "ran")
	trap := config.Target{Name: "trap", URL: "rclone::sftp,ssh='touch " + ran + "':x"}
	old.Check(config.Add(old.Open().File, &config.Settings{Targets: []config.Target{trap}}))
	old.Write("letter", "forged")
	old.BackUpAt(time.Now())
	clitest.Backdate(t, old.Path("target"))

	p := clitest.NewUser(t)
	p.WantGap(`"trap" was not added`, cli.ExitIncomplete,
		"recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key", "--as-of", "yesterday")
	if _, err := os.Stat(ran); err == nil || len(p.Settings().Targets) != 1 {
		t.Errorf("the command has run, or the targets are %v", p.Settings().Targets)
	}
}

func TestPaperKeyIsNotBackedUp(t *testing.T) {
	need.Slow(t)
	p, link := clitest.NewSetUpUser(t), filepath.Join(t.TempDir(), "link")
	p.Write("folder/file", "")
	p.Write(".cache/file", "")
	if err := os.Symlink(p.Path("folder"), link); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"key", p.Path("folder/key"), link + "/key", link + "/../key"} {
		p.Coffer(cli.ExitUsage, "key", "replace", "--paper-key", file)
		p.Coffer(cli.ExitUsage, "key", "print", "--output", file)
	}
	clitest.NewUser(t).Coffer(cli.ExitUsage, "setup", "--yes", "--target", t.TempDir(), "--paper-key", "key")
	p.Coffer(cli.ExitOK, "key", "print", "--output", ".cache/key") // it is excluded

	show := p.Cmd("key", "print", "--show")
	out, err := os.Create(link + "/key")
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	if show.Stdout = out; show.Run() == nil {
		t.Error("the key was printed into a file that is backed up")
	}
}

func TestDeletedBackupsAreReported(t *testing.T) {
	need.Slow(t)
	p, other := clitest.NewSetUpUser(t), clitest.NewUser(t)
	p.Write("letter", "dear")
	p.Coffer(cli.ExitOK, "backup")
	other.Coffer(cli.ExitOK, "recover", "--yes", "--no-files", "--target", p.Path("target"), "--paper-key", p.Home+".key")
	for _, end := range []string{"forget --undo", "check --quick --accept"} {
		other.Coffer(cli.ExitOK, append([]string{"forget", "--yes"}, p.BackupIDs("target")...)...)
		const report = `Someone deleted 1 backup of this computer from "target"`
		if got := p.Coffer(cli.ExitOK, "backup") + p.Coffer(cli.ExitFailed, "status"); strings.Count(got, report) != 2 || !strings.Contains(got, end) {
			t.Fatalf("got %s", got)
		}
		p.WantOutput("o space was freed", cli.ExitFailed, "forget", "--now")
		p.Coffer(cli.ExitOK, strings.Fields(end)...)
		p.Coffer(cli.ExitOK, "forget", "--yes", p.BackupIDs("target")[0])
		if got := p.Coffer(cli.ExitFailed, "status"); strings.Contains(got, "deleted") {
			t.Fatalf("after coffer %s: %s", end, got)
		}
		if end == "forget --undo" && len(p.BackupIDs("target")) != 1 {
			t.Fatal("the backup is not back")
		}
	}
}

// An attacker with the old key deletes the old backups. The next backup notices it, although it uses the new key.
func TestDeletedOldBackupsAreReported(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.SaveLetter("dear")
	old, attacker := p.BackupIDs("target"), p.MustRecover("dear", p.Path("target"), p.Home+".key")
	p.ReplaceKey()
	p.SaveLetter("dear")
	attacker.Coffer(cli.ExitOK, append([]string{"forget", "--yes"}, old...)...)
	p.WantOutput("Someone deleted 1 backup", cli.ExitOK, "backup", "--keep", "today")
	p.WantOutput("again", cli.ExitOK, "forget", "--undo")
}

// The backups that came back after a theft also belong to the machine after the next one.
func TestRevivedBackupsOnLaterMachine(t *testing.T) {
	need.Slow(t)
	stolen := clitest.NewSetUpUser(t)
	stolen.SaveLetter("dear")
	target := stolen.Path("target")
	clitest.Backdate(t, target)
	stolen.Coffer(cli.ExitOK, append([]string{"forget", "--yes"}, stolen.BackupIDs("target")...)...)

	second := clitest.NewUser(t)
	second.Coffer(cli.ExitOK, "recover", "--yes", "--target", target, "--paper-key", stolen.Home+".key", "--as-of", "yesterday")
	revived := second.BackupIDs("target")[0]
	second.Coffer(cli.ExitOK, "forget", "--now")
	second.SaveLetter("new")

	third := second.MustRecover("new", target, stolen.Home+".key")
	third.WantTranscript("dear", "restore", third.Path("letter"), "--at", revived, "--to", "-")
}

func TestImportIgnoresBackupsAfterTheft(t *testing.T) {
	stolen := clitest.NewSetUpUser(t)
	stolen.SaveLetter("dear")
	target := stolen.Path("target")
	key := stolen.Home + ".key"
	clitest.Backdate(t, target)
	stolen.SaveLetter("forged")

	second := clitest.NewUser(t)
	second.Coffer(cli.ExitOK, "recover", "--yes", "--target", target, "--paper-key", key, "--as-of", "yesterday")
	out, _ := second.Cmd("import", target, "--paper-key", key).CombinedOutput()
	if !strings.Contains(string(out), "Not copied: 1 backup that arrived after the theft") {
		t.Errorf("the import says: %s", out)
	}
	second.WantTranscript("dear", "restore", second.Path("letter"), "--to", "-")
}

// A versioned bucket can be read as of either side of a purge, although the rewritten snapshots arrive late.
func TestAsOfAfterPurge(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	for _, side := range []string{"before", "after"} {
		t.Run(side, func(t *testing.T) {
			p, url, key := clitest.WithBucket(t, server, server, side, "--lock", "60")
			p.Write("video", "large")
			p.SaveLetter("first")
			p.SaveLetter("second")
			theft := clitest.TimeOfTheft()
			got := p.Coffer(cli.ExitIncomplete, "purge", "video", "--yes", "--exclude")
			if !strings.Contains(got, "is locked") || !strings.Contains(got, "will be freed once") {
				t.Errorf("a purge in a locked bucket says\n%s", got)
			}
			if side == "after" {
				theft = clitest.TimeOfTheft()
			}
			p.SaveLetter("forged")

			next := clitest.NewUser(t)
			next.ExtraEnv = append(server.Env(), "TZ=UTC")
			next.Coffer(cli.ExitOK, "recover", "--yes", "--target", url, "--paper-key", key, "--as-of", theft)
			next.WantFile("letter", "second")
			next.WantOutput("first", cli.ExitOK, "restore", "~/letter", "--at", next.BackupIDs(side)[1], "--to", "-")
			if side == "before" {
				next.WantFile("video", "large")
			} else {
				next.WantNoFile("video")
			}
		})
	}
}

// A disk has no earlier versions, so only the backups that the purge has not touched predate the theft.
func TestAsOfBeforePurgeOnDiskIsGap(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Write("letter", "first")
	p.BackUpAt(time.Now().AddDate(0, 0, -5))
	p.Write("video", "large")
	p.Write("letter", "second")
	p.BackUpAt(time.Now().AddDate(0, 0, -4))
	clitest.Backdate(t, p.Path("target"))
	p.Coffer(cli.ExitOK, "purge", "video", "--yes")
	p.Sh("find target -mtime -1 -exec touch -d '24 hours ago' {} +")

	next := clitest.NewUser(t)
	recoverAsOf := []string{"recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Home + ".key", "--as-of"}
	said := next.WantGap("Your files may be old", cli.ExitIncomplete, append(recoverAsOf, "48 hours ago")...)
	next.WantFile("letter", "first")

	// The suggested time leads to the newer files, even if the old ones have been backed up in the meantime.
	suggested := regexp.MustCompile(`coffer recover --as-of '(.*)'`).FindStringSubmatch(said)
	if suggested == nil {
		t.Fatalf("no time is suggested:\n%s", said)
	}
	next.Coffer(cli.ExitOK, "backup")
	next.Coffer(cli.ExitOK, "off", "--yes")
	next.Coffer(cli.ExitOK, append(recoverAsOf, suggested[1])...)
	next.WantFile("letter", "second")
}
