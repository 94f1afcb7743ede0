package main

import (
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/test/need"
)

// The report mentions failures, but nothing that the user has named or typed.
func TestBugReport(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	p.check(os.Mkdir(p.path("canary"), 0o700))
	p.run(exitOK, "target", "add", p.path("canary"))
	p.check(os.RemoveAll(p.path("canary")))
	p.check(config.Edit(p.open().File, func(u *config.Settings) {
		u.Host = "canary"
		u.Folders = []config.Folder{
			{Path: "/canary", Exclude: []string{"canary"}},
			{Path: "/canary.sql", Command: []string{"ls", "/canary"}},
		}
	}))

	reports := p.run(exitOK, "status", "--report")
	p.startService()
	p.run(exitFailed, "backup", "/canary.sql")
	reports += p.run(exitOK, "status", "--report")

	for _, want := range []string{"key: paper", "folder: 1 pattern", "service: not running", "problem: a folder is"} {
		if !strings.Contains(reports, want) {
			t.Errorf("%q is missing:\n%s", want, reports)
		}
	}
	if strings.Contains(reports, "canary") || strings.Contains(reports, p.home) {
		t.Error(reports)
	}
	p.wantOutput("does not support JSON", exitUsage, "status", "--report", "--json")
}

// People report bugs when coffer does not work at all, too.
func TestBugReportWithInvalidSettings(t *testing.T) {
	p := newSetUpUser(t)
	p.check(os.WriteFile(p.open().File, []byte("canary = 1\n"), 0o600))

	// Output returns only the standard output, which is the report.
	report, err := p.command("status", "--report").Output()
	want := regexp.MustCompile(`^coffer .*\nsettings and key: cannot be read, exit status 78\n$`)
	if err == nil || !want.Match(report) {
		t.Errorf("got %q and the error %v", report, err)
	}
	p.wantOutput("canary: unknown key", exitConfig, "status", "--report")
}

func TestBugReportOfHangingService(t *testing.T) {
	p := newSetUpUser(t)
	silent, err := net.Listen("unix", p.open().Settings.Control)
	p.check(err)
	defer silent.Close()

	p.wantOutput("service: not responding", exitOK, "status", "--report")
}
