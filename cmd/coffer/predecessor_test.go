package main

import (
	"testing"

	"coffer/test/need"
)

const unrestored = "that has not been restored."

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
	old.write("files/notes", "unwanted")
	old.run(exitOK, "backup")

	next := old.startsWithoutFiles()
	next.run(exitOK, "restore", "~/files", "--at", first.ID)
	next.hasFile("files/notes", "one")
	next.hasNoPredecessorLeft()
}
