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

const unrestored = "that has not been restored"

// startsWithoutFiles replaces the machine of p with one that backs up a folder in which the file "notes" is missing.
func (p *person) startsWithoutFiles() *person {
	p.t.Helper()
	next := newPerson(p.t)
	next.run(exitOK, "recover", "--yes", "--no-files", "--target", p.path("target"), "--paper-key", p.path("key"))
	next.write("files/fresh", "new")
	next.run(exitOK, "backup")
	return next
}

// hasNoPredecessorLeft checks that the user may now change the file "notes" without being reminded of its old version.
func (p *person) hasNoPredecessorLeft() {
	p.t.Helper()
	p.write("files/notes", "edited later")
	p.run(exitOK, "backup")
	p.run(exitOK, "restore", "~/files", "--to", p.path("checked"))
}

func TestPredecessorIsReportedUntilRestored(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old := withFiles(t)
	old.run(exitOK, "backup")
	next := old.startsWithoutFiles()
	restore := []string{"restore", "~/files"}

	// Neither a backup nor a restore that is undone ends the report.
	next.pastesHint(next.hasGap(unrestored, exitIncomplete, restore...))
	next.run(exitOK, "restore", "--undo")
	next.write("files/fresh", "changed")
	next.run(exitOK, "backup")

	next.pastesHint(next.hasGap(unrestored, exitIncomplete, restore...))
	next.hasFile("files/notes", "one")
	next.hasNoPredecessorLeft()
}

func TestPredecessorOutlivesItsSuccessor(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old := withFiles(t)
	old.run(exitOK, "backup")
	old.startsWithoutFiles()

	third, _ := old.successor(exitIncomplete)
	third.run(exitOK, "backup")
	third.pastesHint(third.hasGap(unrestored, exitIncomplete, "restore", "~/files"))
	third.hasFile("files/notes", "one")
	third.hasNoPredecessorLeft()
}

func TestEarlierTimeDeclinesLaterSnapshots(t *testing.T) {
	need.Slow(t)
	old := withFiles(t)
	old.run(exitOK, "backup")
	_, first := old.lastBackup("target")
	old.write("files/notes", "later")
	old.run(exitOK, "backup")

	next := old.startsWithoutFiles()
	next.run(exitOK, "restore", "~/files", "--at", first.ID)
	next.hasFile("files/notes", "one")
	next.hasLaterWork("notes", "later")
	next.hasNoPredecessorLeft()
}

// Only the backups in which a restore has looked for later work count as declined.
func TestEarlierTimeOnOneTargetDeclinesNothingOnAnother(t *testing.T) {
	need.Slow(t)
	old := withFiles(t)
	old.check(os.Mkdir(old.path("second"), 0o700))
	old.run(exitOK, "target", "add", old.path("second"), "--history=false")
	old.run(exitOK, "backup")
	_, first := old.lastBackup("target")
	old.write("files/notes", "later")
	old.check(os.Rename(old.path("target"), old.path("away")))
	old.run(exitTemporary, "backup")
	old.check(os.Rename(old.path("away"), old.path("target")))

	next := old.startsWithoutFiles()
	next.run(exitOK, "restore", "~/files", "--target", "target", "--at", first.ID)
	next.pastesHint(next.hasUnrestored()[1])
	next.hasFile("files/notes", "later")
}

// unrestoredProblems returns the problems of that kind in the status.
func (p *person) unrestoredProblems() problem.List {
	p.t.Helper()
	return slices.DeleteFunc(p.problems(), func(x problem.Problem) bool { return x.Kind != problem.Unrestored })
}

// hasUnrestored checks that the status has exactly one such problem, and returns its advice.
func (p *person) hasUnrestored() (steps []string) {
	p.t.Helper()
	found := p.unrestoredProblems()
	if len(found) != 1 || found[0].Severity != problem.Error {
		p.t.Fatalf("got the problems %+v, want one error", found)
	}
	return strings.Split(found[0].Hint.String(), "\n")
}

func (p *person) hasRestoredEverything() {
	p.t.Helper()
	if found := p.unrestoredProblems(); len(found) > 0 {
		p.t.Fatalf("the status still has %+v", found)
	}
}

func TestNewerDiskTurnsUp(t *testing.T) {
	need.Slow(t)
	old := withFiles(t)
	old.addSecond()
	old.run(exitOK, "backup")
	old.write("files/thesis", "only on the second disk")
	old.backsUpWithout("target")

	old.Sh("mv second away")
	next, _ := old.successor(exitIncomplete)
	next.hasRestoredEverything()
	next.write("files/notes", "newer work")
	old.Sh("mv away second")
	next.says(unrestored, exitOK, "backup")

	next.pastesHint(next.hasUnrestored()[0])
	next.hasFile("files/thesis", "only on the second disk")
	next.hasFile("files/notes", "newer work")
	next.hasRestoredEverything()

	next.run(exitOK, "restore", "--undo")
	next.hasUnrestored()
	next.run(exitOK, "dismiss", "--unrestored", "~/files")
	next.hasRestoredEverything()
	next.run(exitOK, "backup")
	third, _ := old.successor(exitOK)
	third.hasRestoredEverything()
}

// The first answer replaces nothing, so it must not end the question while the late disk has a newer version.
func TestNewerVersionOnLateDisk(t *testing.T) {
	need.Slow(t)
	old := withFiles(t)
	old.addSecond()
	old.write("files/thesis", "first draft")
	old.write("files/notes", "notes")
	old.run(exitOK, "backup")
	old.write("files/thesis", "final version")
	old.backsUpWithout("target")
	_, last := old.lastBackup("second")

	old.Sh("mv second away")
	next, _ := old.successor(exitIncomplete)
	next.write("files/thesis", "first draft, edited")
	next.write("files/notes", "only this machine has changed these")
	old.Sh("mv away second")
	next.run(exitOK, "backup")

	restore := []string{"restore", "~/files", "--at", last.ID}
	next.hasGap("changes to 1 file", exitIncomplete, append(restore, "--missing")...)
	next.hasFile("files/thesis", "first draft, edited")
	next.hasUnrestored()

	next.run(exitOK, restore...)
	next.hasFile("files/thesis", "final version")
	next.hasRestoredEverything()
}

func TestPredecessorKeepsRunning(t *testing.T) {
	need.Slow(t)
	monitor := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer monitor.Close()
	server := withFiles(t)
	server.write("url", monitor.URL)
	server.run(exitOK, "notify", "ping", "--url-file", server.path("url"))
	server.run(exitOK, "backup")
	spare, _ := server.successor(exitOK)
	spare.run(exitOK, "backup")
	spare.hasRestoredEverything()

	work := func(name string) {
		server.write("files/"+name, name)
		server.run(exitOK, "backup")
		spare.run(exitOK, "backup")
	}
	work("monday")
	spare.pastesHint(spare.hasUnrestored()[0])
	spare.hasFile("files/monday", "monday")
	spare.hasRestoredEverything()

	work("tuesday")
	if steps := spare.hasUnrestored(); !strings.HasSuffix(steps[len(steps)-1], "coffer dismiss --both-in-use") {
		t.Fatalf("the advice is %q", steps)
	}
	spare.says("no longer pings", exitOK, "dismiss", "--both-in-use")
	work("wednesday")
	spare.hasRestoredEverything()
	if spare.settings().Notify.PingFile != "" || server.settings().Notify.PingFile == "" {
		t.Error("only the real server should ping its monitor")
	}
}

// The server guide suggests this instead of a recovery.
func TestDrillLeavesNoTrace(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := withFiles(t)
	server.run(exitOK, "backup")
	before := server.Sh("find target -type f -exec sha256sum {} + | sort")

	spare := newPerson(t)
	spare.run(exitOK, "restore", "~/files", "--target", server.path("target"), "--paper-key", server.path("key"),
		"--to", spare.path("drill"))
	spare.hasFile("drill/files/notes", "one")
	spare.lacksFile(".config/coffer/coffer.toml")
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
	old.encryptsAlbum()
	old.says("look encrypted", exitOK, "backup")

	// Both ways of restoring end the warning, so both have to bring the later work.
	for answer := range 2 {
		cautious := newPerson(t)
		cautious.run(exitOK, "recover", "--yes", "--no-files", "--target", old.path("target"), "--paper-key", old.path("key"))
		if !hasKind(cautious.problems(), problem.Ransomware) {
			t.Fatalf("a recovery without files has opened no alert: %+v", cautious.problems())
		}
		cautious.pastesHint(cautious.hasUnrestored()[answer])
		cautious.hasAlbum(".")
		cautious.hasLaterWork("draft", "later work")
		cautious.hasRestoredEverything()
	}

	next, _ := old.successor(exitIncomplete)
	if !hasKind(next.problems(), problem.Ransomware) {
		t.Fatalf("the recovery has opened no alert: %+v", next.problems())
	}
	next.run(exitOK, "dismiss")
	next.run(exitOK, "backup")

	third, said := old.successor(exitOK)
	if !strings.Contains(said, "You dismissed that alert") || hasKind(third.problems(), problem.Ransomware) {
		t.Errorf("got the problems %+v after\n%s", third.problems(), said)
	}
}

func TestFolderThatOnlyTheLateDiskHas(t *testing.T) {
	need.Slow(t)
	old := withFiles(t)
	old.addSecond()
	old.run(exitOK, "backup")
	old.write("projects/plan", "secret")
	old.run(exitOK, "add", old.path("projects"))
	old.backsUpWithout("target")

	old.Sh("mv second away")
	next, _ := old.successor(exitIncomplete)
	old.Sh("mv away second")
	next.run(exitOK, "backup")
	next.pastesHint(next.hasUnrestored()[0])
	next.hasFile("projects/plan", "secret")
	next.hasRestoredEverything()
}
