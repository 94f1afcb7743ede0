package dismiss_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/problem"
	"coffer/test/clitest"
	"coffer/test/need"
)

// What a restore and the status say about a predecessor's backup.
const (
	unrestoredText    = "that has not been restored"
	unrestoredProblem = "that may have files which are missing here"
)

// replaceWithoutFiles replaces the machine of p with one that backs up a folder in which the file "notes" is missing.
func replaceWithoutFiles(p *clitest.User) *clitest.User {
	p.T.Helper()
	next := clitest.NewUser(p.T)
	next.Coffer(cli.ExitOK, "recover", "--yes", "--no-files", "--target", p.Path("target"), "--paper-key", p.Path("key"))
	next.Write("files/fresh", "new")
	next.Coffer(cli.ExitOK, "backup")
	return next
}

// dismissPredecessor checks that the status still reports a predecessor's backup of a folder, and that a dismissal ends that.
func dismissPredecessor(p *clitest.User, folder string) {
	p.T.Helper()
	wantUnrestored(p)
	p.Coffer(cli.ExitOK, "dismiss", "--unrestored", folder)
	wantAllRestored(p)
}

// wantNoPredecessor checks that the user may now change the file "notes" without being reminded of its old version.
func wantNoPredecessor(p *clitest.User) {
	p.T.Helper()
	p.Write("files/notes", "edited later")
	p.Coffer(cli.ExitOK, "backup")
	p.Coffer(cli.ExitOK, "restore", "~/files", "--to", p.Path("checked"))
}

func TestPredecessorIsReportedUntilDismissed(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.Coffer(cli.ExitOK, "backup")
	next := replaceWithoutFiles(old)
	restore := []string{"restore", "~/files"}

	// Neither a backup nor a restore ends the report.
	next.RunHint(next.WantGap(unrestoredText, cli.ExitIncomplete, restore...))
	next.Coffer(cli.ExitOK, "restore", "--undo")
	next.Write("files/fresh", "changed")
	next.Coffer(cli.ExitOK, "backup")

	next.RunHint(next.WantGap(unrestoredText, cli.ExitIncomplete, restore...))
	next.WantFile("files/notes", "one")
	dismissPredecessor(next, "~/files")
	wantNoPredecessor(next)
}

func TestPredecessorOutlivesItsSuccessor(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.Coffer(cli.ExitOK, "backup")
	replaceWithoutFiles(old)

	third, _ := old.RecoverOnNewMachine(cli.ExitIncomplete)
	third.Coffer(cli.ExitOK, "backup")
	third.RunHint(third.WantGap(unrestoredText, cli.ExitIncomplete, "restore", "~/files"))
	third.WantFile("files/notes", "one")
	dismissPredecessor(third, "~/files")
	wantNoPredecessor(third)
}

func TestEarlierTimeKeepsPredecessorsLaterWork(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.Coffer(cli.ExitOK, "backup")
	_, first := old.LastBackup("target")
	old.Write("files/notes", "later")
	old.Coffer(cli.ExitOK, "backup")

	next := replaceWithoutFiles(old)
	next.Coffer(cli.ExitOK, "restore", "~/files", "--at", first.ID)
	next.WantFile("files/notes", "one")
	next.WantLaterWork("notes", "later")
	dismissPredecessor(next, "~/files")
	wantNoPredecessor(next)
}

func TestPredecessorOnAnotherTargetStaysReported(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.Check(os.Mkdir(old.Path("second"), 0o700))
	old.Coffer(cli.ExitOK, "target", "add", old.Path("second"), "--history=false")
	old.Coffer(cli.ExitOK, "backup")
	_, first := old.LastBackup("target")
	old.Write("files/notes", "later")
	old.Check(os.Rename(old.Path("target"), old.Path("away")))
	old.Coffer(cli.ExitTemporary, "backup")
	old.Check(os.Rename(old.Path("away"), old.Path("target")))

	next := replaceWithoutFiles(old)
	next.Coffer(cli.ExitOK, "restore", "~/files", "--target", "target", "--at", first.ID)
	next.RunHint(wantUnrestored(next)[1])
	next.WantFile("files/notes", "later")
}

// unrestoredProblems returns the problems of that kind in the status.
func unrestoredProblems(p *clitest.User) problem.List {
	p.T.Helper()
	return slices.DeleteFunc(p.Problems(), func(x problem.Problem) bool { return x.Kind != problem.Unrestored })
}

// wantUnrestored checks that the status has exactly one such problem, and returns its advice.
func wantUnrestored(p *clitest.User) (steps []string) {
	p.T.Helper()
	found := unrestoredProblems(p)
	if len(found) != 1 || found[0].Severity != problem.Error {
		p.T.Fatalf("got the problems %+v, want one error", found)
	}
	return strings.Split(found[0].Hint.String(), "\n")
}

func wantAllRestored(p *clitest.User) {
	p.T.Helper()
	if found := unrestoredProblems(p); len(found) > 0 {
		p.T.Fatalf("the status still has %+v", found)
	}
}

func TestNewerDiskComesOnline(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.AddSecondTarget()
	old.Coffer(cli.ExitOK, "backup")
	old.Write("files/thesis", "only on the second disk")
	old.BackUpWithOffline("target")

	old.Sh("mv second away")
	next, _ := old.RecoverOnNewMachine(cli.ExitIncomplete)
	wantAllRestored(next)
	next.Write("files/notes", "newer work")
	old.Sh("mv away second")
	next.WantOutput(unrestoredProblem, cli.ExitOK, "backup")

	next.RunHint(wantUnrestored(next)[0])
	next.WantFile("files/thesis", "only on the second disk")
	next.WantFile("files/notes", "newer work")

	next.Coffer(cli.ExitOK, "restore", "--undo")
	dismissPredecessor(next, "~/files")
	next.Coffer(cli.ExitOK, "backup")
	third, _ := old.RecoverOnNewMachine(cli.ExitOK)
	wantAllRestored(third)
}

// The first answer replaces nothing, so it must not end the question while the late disk has a newer version.
func TestNewerVersionOnOfflineDisk(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.AddSecondTarget()
	old.Write("files/thesis", "first draft")
	old.Write("files/notes", "notes")
	old.Coffer(cli.ExitOK, "backup")
	old.Write("files/thesis", "final version")
	old.BackUpWithOffline("target")
	_, last := old.LastBackup("second")

	old.Sh("mv second away")
	next, _ := old.RecoverOnNewMachine(cli.ExitIncomplete)
	next.Write("files/thesis", "first draft, edited")
	next.Write("files/notes", "only this machine has changed these")
	old.Sh("mv away second")
	next.Coffer(cli.ExitOK, "backup")

	restore := []string{"restore", "~/files", "--at", last.ID}
	next.WantGap("changes to 1 file", cli.ExitIncomplete, append(restore, "--missing")...)
	next.WantFile("files/thesis", "first draft, edited")
	wantUnrestored(next)

	next.Coffer(cli.ExitOK, restore...)
	next.WantFile("files/thesis", "final version")
	dismissPredecessor(next, "~/files")
}

// After a look at an older backup, a dismissal would end the report about the last one, which has the thesis.
func TestOnlyStatusOffersDismissal(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.Coffer(cli.ExitOK, "backup")
	_, first := old.LastBackup("target")
	old.Write("files/thesis", "only in the last backup")
	old.Coffer(cli.ExitOK, "backup")
	_, last := old.LastBackup("target")

	next := replaceWithoutFiles(old)
	next.Write("files/notes", "written on the new machine")
	for _, id := range []string{first.ID, last.ID} {
		said := next.Coffer(cli.ExitIncomplete, "restore", "~/files", "--missing", "--at", id)
		if !strings.Contains(said, "changes to 1 file") || strings.Contains(said, "dismiss") {
			t.Errorf("the restore says:\n%s", said)
		}
	}
	next.WantFile("files/thesis", "only in the last backup")

	if steps := wantUnrestored(next); !strings.HasSuffix(steps[2], "coffer dismiss --unrestored ~/files") {
		t.Fatalf("the advice is %q", steps)
	}
	next.Coffer(cli.ExitOK, "dismiss", "--unrestored", "~/files")
	wantAllRestored(next)
}

func TestPredecessorKeepsRunning(t *testing.T) {
	need.Slow(t)
	monitor := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer monitor.Close()
	server := clitest.WithFilesFolder(t)
	server.Write("url", monitor.URL)
	server.Coffer(cli.ExitOK, "notify", "ping", "--url-file", server.Path("url"))
	server.Coffer(cli.ExitOK, "backup")
	spare, _ := server.RecoverOnNewMachine(cli.ExitOK)
	spare.Coffer(cli.ExitOK, "backup")
	wantAllRestored(spare)

	work := func(name string) {
		server.Write("files/"+name, name)
		server.Coffer(cli.ExitOK, "backup")
		spare.Coffer(cli.ExitOK, "backup")
	}
	work("monday")

	// The computer may be in a thief's hands, so nothing of it is offered in place.
	advice := wantUnrestored(spare)
	if !strings.Contains(advice[0], "If you no longer have it: coffer key replace") || strings.Contains(strings.Join(advice, " "), "--missing") {
		t.Fatalf("the advice is %q", advice)
	}
	spare.RunHint(strings.Replace(advice[1], "--to DIR", "--to "+spare.Path("look"), 1))
	spare.WantFile("look/files/monday", "monday")
	spare.WantNoFile("files/monday")
	dismissPredecessor(spare, "~/files")

	work("tuesday")
	if steps := wantUnrestored(spare); !strings.HasSuffix(steps[len(steps)-1], "coffer dismiss --both-in-use") {
		t.Fatalf("the advice is %q", steps)
	}
	spare.WantOutput("no longer pings", cli.ExitOK, "dismiss", "--both-in-use")
	work("wednesday")
	wantAllRestored(spare)
	if spare.Settings().Notify.PingFile != "" || server.Settings().Notify.PingFile == "" {
		t.Error("only the real server should ping its monitor")
	}
}

// The server guide suggests this instead of a recovery.
func TestTrialRestoreChangesNothing(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := clitest.WithFilesFolder(t)
	server.Coffer(cli.ExitOK, "backup")
	before := server.Sh("find target -type f -exec sha256sum {} + | sort")

	spare := clitest.NewUser(t)
	spare.Coffer(cli.ExitOK, "restore", "~/files", "--target", server.Path("target"), "--paper-key", server.Path("key"),
		"--to", spare.Path("drill"))
	spare.WantFile("drill/files/notes", "one")
	spare.WantNoFile(".config/coffer/coffer.toml")
	if after := server.Sh("find target -type f -exec sha256sum {} + | sort"); after != before {
		t.Error("the drill has changed the target")
	}
}

func TestAlertsOutliveTheMachine(t *testing.T) {
	need.Slow(t)
	old := clitest.WithPhotos(t)
	for i := range 200 {
		old.Write(fmt.Sprintf("files/letters/%d.txt", i), fmt.Sprint("letter ", i))
	}
	old.Coffer(cli.ExitOK, "backup")
	old.Write("files/draft", "later work")
	old.EncryptAlbum()
	old.WantOutput("look encrypted", cli.ExitOK, "backup")

	// The user may dismiss the report after either way of restoring, so both have to bring the later work.
	for answer := range 2 {
		cautious := clitest.NewUser(t)
		cautious.Coffer(cli.ExitOK, "recover", "--yes", "--no-files", "--target", old.Path("target"), "--paper-key", old.Path("key"))
		if !clitest.HasKind(cautious.Problems(), problem.Ransomware) {
			t.Fatalf("a recovery without files has opened no alert: %+v", cautious.Problems())
		}
		cautious.RunHint(wantUnrestored(cautious)[answer])
		cautious.WantAlbum(".")
		cautious.WantLaterWork("draft", "later work")
		dismissPredecessor(cautious, "~/files")
	}

	next, _ := old.RecoverOnNewMachine(cli.ExitIncomplete)
	if !clitest.HasKind(next.Problems(), problem.Ransomware) {
		t.Fatalf("the recovery has opened no alert: %+v", next.Problems())
	}
	next.Coffer(cli.ExitOK, "dismiss")
	next.Coffer(cli.ExitOK, "backup")

	third, said := old.RecoverOnNewMachine(cli.ExitOK)
	if !strings.Contains(said, "You dismissed that alert") || clitest.HasKind(third.Problems(), problem.Ransomware) {
		t.Errorf("got the problems %+v after\n%s", third.Problems(), said)
	}
}

func TestFolderOnlyOnOfflineDisk(t *testing.T) {
	need.Slow(t)
	old := clitest.WithFilesFolder(t)
	old.AddSecondTarget()
	old.Coffer(cli.ExitOK, "backup")
	old.Write("projects/plan", "secret")
	old.Coffer(cli.ExitOK, "add", old.Path("projects"))
	old.BackUpWithOffline("target")

	old.Sh("mv second away")
	next, _ := old.RecoverOnNewMachine(cli.ExitIncomplete)
	old.Sh("mv away second")
	next.Coffer(cli.ExitOK, "backup")
	next.RunHint(wantUnrestored(next)[0])
	next.WantFile("projects/plan", "secret")
	dismissPredecessor(next, "~/projects")
}
