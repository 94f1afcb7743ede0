package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/machine"
	"coffer/test/need"
)

// backUpAt makes a backup of the first folder that bears the given time.
func (p *testUser) backUpAt(at time.Time) {
	p.t.Helper()
	m := p.open()
	folder := m.Settings.Folders[0]
	o := m.BackupOptions(folder)
	o.Time = at
	_, _, err := m.Targets()[0].Backup(p.t.Context(), folder, o)
	p.check(err)
}

// A file that existed for one afternoon survives the retention policy, even on a full target, until the user agrees to
// give up the hourly backups.
func TestFullTargetOffersHourlyBackups(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	noon := time.Date(2024, time.May, 6, 12, 0, 0, 0, time.Local)
	p.write("letter", "dear")
	p.write("wedding.jpg", "the only copy")
	p.backUpAt(noon)
	p.check(os.Remove(p.path("wedding.jpg")))
	p.backUpAt(noon.Add(3 * time.Hour))
	p.saveLetter("hello")
	p.check(p.open().Targets()[0].Update(func(s *machine.State) { s.OutOfSpaceFolder = "~" }))

	p.wantOutput("coffer room", exitOK, "forget", "--now")
	got := p.run(exitOK, "room")
	offer := regexp.MustCompile(`^Your backups take .*\n  Move to a bigger disk.*\n.*\nYou can also .*\n(?s:.*)` +
		`  .*: Delete 1 hourly backup\n    ! .* 1 file no longer on this computer.*\n    coffer (forget .*)\n`).FindStringSubmatch(got)
	if offer == nil {
		t.Fatalf("got\n%s", got)
	}
	p.wantOutput("~/wedding.jpg", exitUsage, strings.Fields(offer[1])...)
	p.wantOutput("the only copy", exitOK, "restore", "~/wedding.jpg", "--to", "-")

	got = p.run(exitOK, append(strings.Fields(offer[1]), "--yes")...)
	if !strings.Contains(got, "1 backup deleted, 2 backups kept") || strings.Contains(p.run(exitOK, "room"), "hourly") {
		t.Errorf("got\n%s", got)
	}
}
