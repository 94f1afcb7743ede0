package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"coffer/internal/problem"
	"coffer/test/need"
)

const unrestoredText = "that has not been restored"

// replaceWithoutFiles replaces the machine of p with one that backs up a folder in which the file "notes" is missing.
func (p *testUser) replaceWithoutFiles() *testUser {
	p.t.Helper()
	next := newTestUser(p.t)
	next.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.path("key"))
	next.write("files/fresh", "new")
	next.run(exitOK, "backup")
	return next
}

// wantNoPredecessor checks that the user may now change the file "notes" without being reminded of its old version.
func (p *testUser) wantNoPredecessor() {
	p.t.Helper()
	p.write("files/notes", "edited later")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", "~/files", "--to", p.path("checked"))
}

func TestPredecessorIsReportedUntilRestored(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old := withFilesFolder(t)
	old.run(exitOK, "backup")
	next := old.replaceWithoutFiles()
	restore := []string{"restore", "~/files"}

	// Neither a backup nor a restore that is undone ends the report.
	next.runHint(next.wantGap(unrestoredText, exitIncomplete, restore...))
	next.run(exitOK, "restore", "--undo")
	next.write("files/fresh", "changed")
	next.run(exitOK, "backup")

	next.runHint(next.wantGap(unrestoredText, exitIncomplete, restore...))
	next.wantFile("files/notes", "one")
	next.wantNoPredecessor()
}

func TestPredecessorOutlivesItsSuccessor(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old := withFilesFolder(t)
	old.run(exitOK, "backup")
	old.replaceWithoutFiles()

	third, _ := old.recoverOnNewMachine(exitIncomplete)
	third.run(exitOK, "backup")
	third.runHint(third.wantGap(unrestoredText, exitIncomplete, "restore", "~/files"))
	third.wantFile("files/notes", "one")
	third.wantNoPredecessor()
}

func TestEarlierTimeDeclinesLaterSnapshots(t *testing.T) {
	need.Slow(t)
	old := withFilesFolder(t)
	old.run(exitOK, "backup")
	_, first := old.lastBackup("target")
	old.write("files/notes", "later")
	old.run(exitOK, "backup")

	next := old.replaceWithoutFiles()
	next.run(exitOK, "restore", "~/files", "--at", first.ID)
	next.wantFile("files/notes", "one")
	next.wantLaterWork("notes", "later")
	next.wantNoPredecessor()
}

// Only the backups in which a restore has looked for later work count as declined.
func TestEarlierTimeOnOneTargetDeclinesNothingOnAnother(t *testing.T) {
	need.Slow(t)
	old := withFilesFolder(t)
	old.check(os.Mkdir(old.path("second"), 0o700))
	old.run(exitOK, "target", "add", old.path("second"), "--history=false")
	old.run(exitOK, "backup")
	_, first := old.lastBackup("target")
	old.write("files/notes", "later")
	old.check(os.Rename(old.path("target"), old.path("away")))
	old.run(exitTemporary, "backup")
	old.check(os.Rename(old.path("away"), old.path("target")))

	next := old.replaceWithoutFiles()
	next.run(exitOK, "restore", "~/files", "--target", "target", "--at", first.ID)
	next.runHint(next.wantUnrestored()[1])
	next.wantFile("files/notes", "later")
}

// unrestoredProblems returns the problems of that kind in the status.
func (p *testUser) unrestoredProblems() problem.List {
	p.t.Helper()
	return slices.DeleteFunc(p.problems(), func(x problem.Problem) bool { return x.Kind != problem.Unrestored })
}

// wantUnrestored checks that the status has exactly one such problem, and returns its advice.
func (p *testUser) wantUnrestored() (steps []string) {
	p.t.Helper()
	found := p.unrestoredProblems()
	if len(found) != 1 || found[0].Severity != problem.Error {
		p.t.Fatalf("got the problems %+v, want one error", found)
	}
	return strings.Split(found[0].Hint.String(), "\n")
}

func (p *testUser) wantAllRestored() {
	p.t.Helper()
	if found := p.unrestoredProblems(); len(found) > 0 {
		p.t.Fatalf("the status still has %+v", found)
	}
}

func TestNewerDiskComesOnline(t *testing.T) {
	need.Slow(t)
	old := withFilesFolder(t)
	old.addSecondTarget()
	old.run(exitOK, "backup")
	old.write("files/thesis", "only on the second disk")
	old.backUpWithOffline("target")

	old.Sh("mv second away")
	next, _ := old.recoverOnNewMachine(exitIncomplete)
	next.wantAllRestored()
	next.write("files/notes", "newer work")
	old.Sh("mv away second")
	next.wantOutput(unrestoredText, exitOK, "backup")

	next.runHint(next.wantUnrestored()[0])
	next.wantFile("files/thesis", "only on the second disk")
	next.wantFile("files/notes", "newer work")
	next.wantAllRestored()

	next.run(exitOK, "restore", "--undo")
	next.wantUnrestored()
	next.run(exitOK, "dismiss", "--unrestored", "~/files")
	next.wantAllRestored()
	next.run(exitOK, "backup")
	third, _ := old.recoverOnNewMachine(exitOK)
	third.wantAllRestored()
}

// The first answer replaces nothing, so it must not end the question while the late disk has a newer version.
func TestNewerVersionOnOfflineDisk(t *testing.T) {
	need.Slow(t)
	old := withFilesFolder(t)
	old.addSecondTarget()
	old.write("files/thesis", "first draft")
	old.write("files/notes", "notes")
	old.run(exitOK, "backup")
	old.write("files/thesis", "final version")
	old.backUpWithOffline("target")
	_, last := old.lastBackup("second")

	old.Sh("mv second away")
	next, _ := old.recoverOnNewMachine(exitIncomplete)
	next.write("files/thesis", "first draft, edited")
	next.write("files/notes", "only this machine has changed these")
	old.Sh("mv away second")
	next.run(exitOK, "backup")

	restore := []string{"restore", "~/files", "--at", last.ID}
	next.wantGap("changes to 1 file", exitIncomplete, append(restore, "--missing")...)
	next.wantFile("files/thesis", "first draft, edited")
	next.wantUnrestored()

	next.run(exitOK, restore...)
	next.wantFile("files/thesis", "final version")
	next.wantAllRestored()
}

func TestPredecessorKeepsRunning(t *testing.T) {
	need.Slow(t)
	monitor := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer monitor.Close()
	server := withFilesFolder(t)
	server.write("url", monitor.URL)
	server.run(exitOK, "notify", "ping", "--url-file", server.path("url"))
	server.run(exitOK, "backup")
	spare, _ := server.recoverOnNewMachine(exitOK)
	spare.run(exitOK, "backup")
	spare.wantAllRestored()

	work := func(name string) {
		server.write("files/"+name, name)
		server.run(exitOK, "backup")
		spare.run(exitOK, "backup")
	}
	work("monday")
	spare.runHint(spare.wantUnrestored()[0])
	spare.wantFile("files/monday", "monday")
	spare.wantAllRestored()

	work("tuesday")
	if steps := spare.wantUnrestored(); !strings.HasSuffix(steps[len(steps)-1], "coffer dismiss --both-in-use") {
		t.Fatalf("the advice is %q", steps)
	}
	spare.wantOutput("no longer pings", exitOK, "dismiss", "--both-in-use")
	work("wednesday")
	spare.wantAllRestored()
	if spare.settings().Notify.PingFile != "" || server.settings().Notify.PingFile == "" {
		t.Error("only the real server should ping its monitor")
	}
}

// The server guide suggests this instead of a recovery.
func TestTrialRestoreChangesNothing(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := withFilesFolder(t)
	server.run(exitOK, "backup")
	before := server.Sh("find target -type f -exec sha256sum {} + | sort")

	spare := newTestUser(t)
	spare.run(exitOK, "restore", "~/files", "--target", server.path("target"), "--paper-key", server.path("key"),
		"--to", spare.path("drill"))
	spare.wantFile("drill/files/notes", "one")
	spare.wantNoFile(".config/coffer/coffer.toml")
	if after := server.Sh("find target -type f -exec sha256sum {} + | sort"); after != before {
		t.Error("the drill has changed the target")
	}
}

func TestAlertsOutliveTheMachine(t *testing.T) {
	need.Slow(t)
	old := withPhotos(t)
	for i := range 200 {
		old.write(fmt.Sprintf("files/letters/%d.txt", i), fmt.Sprint("letter ", i))
	}
	old.run(exitOK, "backup")
	old.write("files/draft", "later work")
	old.encryptAlbum()
	old.wantOutput("look encrypted", exitOK, "backup")

	// Both ways of restoring end the warning, so both have to bring the later work.
	for answer := range 2 {
		cautious := newTestUser(t)
		cautious.run(exitOK, "recover", "--yes", "--no-files", "--target", old.path("target"), "--paper-key", old.path("key"))
		if !hasKind(cautious.problems(), problem.Ransomware) {
			t.Fatalf("a recovery without files has opened no alert: %+v", cautious.problems())
		}
		cautious.runHint(cautious.wantUnrestored()[answer])
		cautious.wantAlbum(".")
		cautious.wantLaterWork("draft", "later work")
		cautious.wantAllRestored()
	}

	next, _ := old.recoverOnNewMachine(exitIncomplete)
	if !hasKind(next.problems(), problem.Ransomware) {
		t.Fatalf("the recovery has opened no alert: %+v", next.problems())
	}
	next.run(exitOK, "dismiss")
	next.run(exitOK, "backup")

	third, said := old.recoverOnNewMachine(exitOK)
	if !strings.Contains(said, "You dismissed that alert") || hasKind(third.problems(), problem.Ransomware) {
		t.Errorf("got the problems %+v after\n%s", third.problems(), said)
	}
}

func TestFolderOnlyOnOfflineDisk(t *testing.T) {
	need.Slow(t)
	old := withFilesFolder(t)
	old.addSecondTarget()
	old.run(exitOK, "backup")
	old.write("projects/plan", "secret")
	old.run(exitOK, "add", old.path("projects"))
	old.backUpWithOffline("target")

	old.Sh("mv second away")
	next, _ := old.recoverOnNewMachine(exitIncomplete)
	old.Sh("mv away second")
	next.run(exitOK, "backup")
	next.runHint(next.wantUnrestored()[0])
	next.wantFile("projects/plan", "secret")
	next.wantAllRestored()
}
