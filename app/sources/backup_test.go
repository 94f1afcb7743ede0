package sources_test

import (
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/op"
	"coffer/app/sources"
	"coffer/backup/report"
	"coffer/test/testfiles"
)

// A backup reports its warnings once for all targets, and only the first file of each kind.
func TestBackupShowsWarnings(t *testing.T) {
	const changed = "changed while being read"
	r := &report.Report{Warnings: []report.FileError{{Path: "/vm/a.img", Err: changed}, {Path: "/vm/b.img", Err: changed}}}

	u := new(apptest.User)
	s := &op.Session{Frontend: u}
	_, err := sources.ReportBackups(s, []sources.BackupFolderResult{{Target: "one", Report: r}, {Target: "two", Report: r}})
	testfiles.Must(t, err)
	if strings.Count(u.Transcript(), "! /vm/a.img and 1 more: "+changed+"\n") != 1 {
		t.Error(u.Transcript())
	}
}
