package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testvault"
)

// backupIDs returns the IDs of all backups of p at a target.
func (p *testUser) backupIDs(target string) (ids []string) {
	p.t.Helper()
	var all []catalog.ChangeSet
	if err := json.Unmarshal([]byte(p.run(exitOK, "history", "--json", "--target", target)), &all); err != nil {
		p.t.Fatal(err)
	}
	for _, b := range all {
		ids = append(ids, b.ID)
	}
	return ids
}

// An attacker deletes the backups, and backs up their own files and commands. The recovery uses none of this.
func TestStolenLaptop(t *testing.T) {
	old := newSetUpUser(t)
	old.addSecondTarget()
	old.write("letter", "dear")
	old.run(exitOK, "backup")
	storedDaysAgo(t, old.path("target"))
	storedDaysAgo(t, old.path("second"))
	old.run(exitOK, append([]string{"forget", "--yes", "--target", "target"}, old.backupIDs("target")...)...)
	ran := filepath.Join(t.TempDir(), "ran")
	settings, err := os.ReadFile(old.path(".config/coffer/coffer.toml"))
	old.write(".config/coffer/coffer.toml", strings.Replace(string(settings), "[[folder]]", "[[folder]]\nbefore = 'touch "+ran+"'", 1))
	old.write("letter", "forged")
	old.run(exitOK, "backup")
	if err := errors.Join(err, os.Remove(ran)); err != nil {
		t.Fatal(err)
	}

	p, args := newTestUser(t), []string{"recover", "--target", old.path("target"), "--paper-key", old.home + ".key"}
	p.run(exitNoBackups, append(args, "--as-of", "last week")...)
	x := p.startTerminal(args...)
	x.Converse(titleWasStolen, "y", "Day (…): ", "2020-01-01 12:00", "whole day (…): ", "", "no backups that were stored by")
	x.Converse("Day (…): ", "yesterday", "whole day (…): ", "18:00")
	x.ExpectMatch(`stored after yesterday 18:00 are ignored(?s:.*)2  No`)
	x.SendLine("y")
	x.ExpectMatch("you need a new one")
	x.WriteSheet()
	x.ExpectMatch("Your new key is ready")
	x.ExpectExit(exitOK)
	p.wantTranscript("today … 4 B", "find", p.path("letter"), "--target", "target")
	p.run(exitOK, "backup")
	if _, err := os.Stat(ran); err == nil {
		t.Error("the attacker's command ran")
	}
	if got, err := os.ReadFile(p.path("letter")); err != nil || string(got) != "dear" {
		t.Errorf("the letter is %q, %v", got, err)
	}
}

// addHook gives the first folder a command that creates the returned file.
func (p *testUser) addHook() (ran string) {
	ran = filepath.Join(p.t.TempDir(), "ran")
	p.check(config.Edit(p.path(".config/coffer/coffer.toml"), func(u *config.Settings) { u.Folders[0].Before = "touch " + ran }))
	return ran
}

// Malware backdates a snapshot with its own files and command on the second target, but cannot change the first.
func TestAsOfUsesOnlyChosenTarget(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.addSecondTarget()
	old.saveLetter("precious")
	old.addHook()
	old.write("letter", "ransom")
	old.backUpWithOffline("target")
	storedDaysAgo(t, old.path("target"))
	storedDaysAgo(t, old.path("second"))
	from := []string{"--target", old.path("target"), "--paper-key", old.home + ".key", "--as-of", "yesterday"}

	reader := newTestUser(t)
	reader.run(exitIncomplete, append([]string{"restore", reader.path("letter")}, from...)...)
	reader.wantFile("letter", "precious")

	p := newTestUser(t)
	said := p.wantGap(`"second" has a backup of ~`, exitIncomplete, append([]string{"recover", "--yes"}, from...)...)
	p.wantFile("letter", "precious")
	if before := p.settings().Folders[0].Before; before != "" {
		t.Errorf("the settings have the command %q", before)
	}

	// Later restores ignore the forgery, too, unless the user asks for it.
	p.wantTranscript("precious", "restore", p.path("letter"), "--to", "-")
	p.wantOutput("may be forged", exitOK, "history")
	p.runHint(said)
	p.wantFile("letter", "ransom")
}

// The vault names two targets, and the first one has a backdated forgery. The user says which one to trust.
func TestAsOfAsksWhichTargetToTrust(t *testing.T) {
	need.Slow(t)
	old, weak, safe := newInProcessUser(t), newFolder(t, "weak"), newFolder(t, "safe")
	old.write("letter", "dear")
	card := old.setUp(testvault.New(t, 1), weak)
	old.coffer(exitOK, "target", "add", safe)
	old.coffer(exitOK, "backup")
	show := makeOffline(t, safe)
	old.write("letter", "ransom")
	old.coffer(exitTemporary, "backup")
	show()
	backdate(t, weak)
	backdate(t, safe)

	const password = "violet-umbrella-forty-two"
	sc := script{
		"Which backups can you trust?": click("safe"),
		titleRestoreNow:                click("Yes"),
		"Choose a password":            enter(password, password),
		"":                             newNotepad(t).respond,
	}
	p := newTestUser(t).withSystemd("")
	run := p.flow(sc, "recover", "--as-of", "yesterday",
		"--card", old.write("card", card), "--password-file", old.write("password", vaultPassword)).wantStatus(t, exitIncomplete)
	if p.Read("letter") != "dear" || !strings.Contains(run.visibleText(), `"weak" has a backup`) {
		t.Errorf("the letter is %q, and the user reads:\n%s", p.Read("letter"), run.visibleText())
	}
}

// The malware was there before the time that the user gives, so the settings contain its commands.
func TestAsOfKeepsCommandsOff(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	ran := old.addHook()
	old.run(exitOK, "add", "--as", "/output", "--", "sh", "-c", "touch "+ran+"; echo output")
	old.saveLetter("dear")
	storedDaysAgo(t, old.path("target"))
	old.check(os.Remove(ran))
	args := []string{"recover", "--target", old.path("target"), "--paper-key", old.home + ".key"}
	hasRun := func() bool { return os.Remove(ran) == nil }

	// Every recovery lists the commands.
	said := newTestUser(t).run(exitOK, append(args, "--yes")...)
	if strings.Count(said, "touch "+ran) != 2 || strings.Contains(said, "approve") {
		t.Errorf("an ordinary recovery says\n%s", said)
	}

	p := newTestUser(t)
	p.wantOutput("touch "+ran, exitOK, append(args, "--yes", "--as-of", "yesterday")...)
	p.wantOutput("/output is not backed up until you approve its commands", exitFailed, "status")
	refuses := func() {
		t.Helper()
		if out, err := p.command("backup").CombinedOutput(); err == nil || hasRun() || !strings.Contains(string(out), "until you approve") {
			t.Fatalf("the backup ran a command, or does not fail: %v\n%s", err, out)
		}
	}
	refuses()
	p.startService()
	refuses()

	asked := newTestUser(t)
	x := asked.startTerminal(append(args, "--as-of", "yesterday")...)
	x.Converse("Are all of these commands yours?", "y", titleRestoreNow, "y")
	x.ExpectMatch("you need a new one")
	x.WriteSheet()
	x.ExpectExit(exitOK)
	if asked.run(exitOK, "backup"); !hasRun() {
		t.Error("the approved commands did not run")
	}
}

// "coffer load" runs a part of the dump's command to reach the server.
func TestLoadNeedsApprovedCommand(t *testing.T) {
	p := newSetUpUser(t)
	dump := config.Folder{Path: p.path("db.sql"), Command: []string{"sh", "-c", fakeServer}, Unapproved: true}
	p.check(config.Add(p.open().File, &config.Settings{Folders: []config.Folder{dump}}))
	p.wantOutput("not approved the command of ~/db.sql", exitFailed, "load", dump.Path, "--yes")
}

// An rclone address with options can start any program as soon as the recovery opens it.
func TestAsOfDropsRcloneOptions(t *testing.T) {
	need.Slow(t)
	old := newSetUpUser(t)
	old.saveLetter("dear")
	ran := filepath.Join(t.TempDir(), "ran")
	trap := config.Target{Name: "trap", URL: "rclone::sftp,ssh='touch " + ran + "':x"}
	old.check(config.Add(old.open().File, &config.Settings{Targets: []config.Target{trap}}))
	old.write("letter", "forged")
	old.backUpAt(time.Now())
	storedDaysAgo(t, old.path("target"))

	p := newTestUser(t)
	p.wantGap(`"trap" was not added`, exitIncomplete,
		"recover", "--yes", "--target", old.path("target"), "--paper-key", old.home+".key", "--as-of", "yesterday")
	if _, err := os.Stat(ran); err == nil || len(p.settings().Targets) != 1 {
		t.Errorf("the command has run, or the targets are %v", p.settings().Targets)
	}
}

func TestPaperKeyIsNotBackedUp(t *testing.T) {
	need.Slow(t)
	p, link := newSetUpUser(t), filepath.Join(t.TempDir(), "link")
	p.write("folder/file", "")
	p.write(".cache/file", "")
	if err := os.Symlink(p.path("folder"), link); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"key", p.path("folder/key"), link + "/key", link + "/../key"} {
		p.run(exitUsage, "key", "replace", "--paper-key", file)
		p.run(exitUsage, "key", "print", "--output", file)
	}
	newTestUser(t).run(exitUsage, "setup", "--yes", "--target", t.TempDir(), "--paper-key", "key")
	p.run(exitOK, "key", "print", "--output", ".cache/key") // it is excluded

	show := p.command("key", "print", "--show")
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
	p, other := newSetUpUser(t), newTestUser(t)
	p.write("letter", "dear")
	p.run(exitOK, "backup")
	other.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.home+".key")
	for _, end := range []string{"forget --undo", "check --quick --accept"} {
		other.run(exitOK, append([]string{"forget", "--yes"}, p.backupIDs("target")...)...)
		const report = `Someone deleted 1 backup of this computer from "target"`
		if got := p.run(exitOK, "backup") + p.run(exitFailed, "status"); strings.Count(got, report) != 2 || !strings.Contains(got, end) {
			t.Fatalf("got %s", got)
		}
		p.wantOutput("o space was freed", exitFailed, "forget", "--now")
		p.run(exitOK, strings.Fields(end)...)
		p.run(exitOK, "forget", "--yes", p.backupIDs("target")[0])
		if got := p.run(exitFailed, "status"); strings.Contains(got, "deleted") {
			t.Fatalf("after coffer %s: %s", end, got)
		}
		if end == "forget --undo" && len(p.backupIDs("target")) != 1 {
			t.Fatal("the backup is not back")
		}
	}
}

// An attacker with the old key deletes the old backups. The next backup notices it, although it uses the new key.
func TestDeletedOldBackupsAreReported(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.saveLetter("dear")
	old, attacker := p.backupIDs("target"), p.mustRecover("dear", p.path("target"), p.home+".key")
	p.replaceKey()
	p.saveLetter("dear")
	attacker.run(exitOK, append([]string{"forget", "--yes"}, old...)...)
	p.wantOutput("Someone deleted 1 backup", exitOK, "backup", "--keep", "today")
	p.wantOutput("again", exitOK, "forget", "--undo")
}

// The backups that came back after a theft also belong to the machine after the next one.
func TestRevivedBackupsOnLaterMachine(t *testing.T) {
	need.Slow(t)
	stolen := newSetUpUser(t)
	stolen.saveLetter("dear")
	target := stolen.path("target")
	storedDaysAgo(t, target)
	stolen.run(exitOK, append([]string{"forget", "--yes"}, stolen.backupIDs("target")...)...)

	second := newTestUser(t)
	second.run(exitOK, "recover", "--yes", "--target", target, "--paper-key", stolen.home+".key", "--as-of", "yesterday")
	revived := second.backupIDs("target")[0]
	second.run(exitOK, "forget", "--now")
	second.saveLetter("new")

	third := second.mustRecover("new", target, stolen.home+".key")
	third.wantTranscript("dear", "restore", third.path("letter"), "--at", revived, "--to", "-")
}

func TestImportIgnoresBackupsAfterTheft(t *testing.T) {
	stolen := newSetUpUser(t)
	stolen.saveLetter("dear")
	target := stolen.path("target")
	key := stolen.home + ".key"
	storedDaysAgo(t, target)
	stolen.saveLetter("forged")

	second := newTestUser(t)
	second.run(exitOK, "recover", "--yes", "--target", target, "--paper-key", key, "--as-of", "yesterday")
	out, _ := second.command("import", target, "--paper-key", key).CombinedOutput()
	if !strings.Contains(string(out), "Not copied: 1 backup that arrived after the theft") {
		t.Errorf("the import says: %s", out)
	}
	second.wantTranscript("dear", "restore", second.path("letter"), "--to", "-")
}
