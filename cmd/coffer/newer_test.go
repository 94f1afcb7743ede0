package main

import (
	"testing"

	"coffer/backup/backuptest"
	"coffer/internal/ask"
	"coffer/test/need"
)

// An attacker with the old key plants objects that look newer. The backups with the new key work as before.
func TestNewerObjectsOfAttacker(t *testing.T) {
	need.Slow(t)
	p := withFilesFolder(t)
	save := func(text string) {
		p.write("files/letter", text)
		p.run(exitOK, "backup")
	}
	save("with the old key")
	old, last := p.lastBackup("target")
	paper := p.replaceKey()

	plant := func(novelty backuptest.FormatChange) {
		_, err := backuptest.WriteNewer(t.Context(), old, last, novelty)
		p.check(err)
	}
	plant(backuptest.ReadVersion)
	save("with the new key")
	const refusal = `"target, old key" has backups from a newer coffer. Nothing was deleted.`
	p.wantOutput(refusal, exitFailed, "forget", "--old-key", "--yes")

	for _, novelty := range backuptest.FormatChanges {
		plant(novelty)
	}
	save("later")
	p.wantOutput("was left alone", exitOK, "forget", "--now")
	p.wantOutput(`"target" is intact`, exitIncomplete, "check", "--repair")
	p.wantOutput(ask.CheckMark, exitOK, "restore", p.path("files"), "--to", p.path("out"))

	next := newTestUser(t)
	next.run(exitOK, "recover", "--yes", "--target", p.path("target"), "--paper-key", paper)
	next.wantFile("files/letter", "later")
}
