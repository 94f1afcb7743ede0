package cli_test

import (
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
)

// The report mentions failures, but nothing that the user has named or typed.
func TestBugReport(t *testing.T) {
	need.Slow(t)
	p := clitest.NewSetUpUser(t)
	p.Check(os.Mkdir(p.Path("canary"), 0o700))
	p.Coffer(cli.ExitOK, "target", "add", p.Path("canary"))
	p.Check(os.RemoveAll(p.Path("canary")))
	p.Check(config.Edit(p.Open().File, func(u *config.Settings) {
		u.Host = "canary"
		u.Folders = []config.Folder{
			{Path: "/canary", Exclude: []string{"canary"}},
			{Path: "/canary.sql", Command: []string{"ls", "/canary"}},
		}
	}))

	reports := p.Coffer(cli.ExitOK, "status", "--report")
	p.StartService()
	p.Coffer(cli.ExitFailed, "backup", "/canary.sql")
	reports += p.Coffer(cli.ExitOK, "status", "--report")

	for _, want := range []string{"key: paper", "folder: 1 pattern", "service: not running", "problem: a folder is"} {
		if !strings.Contains(reports, want) {
			t.Errorf("%q is missing:\n%s", want, reports)
		}
	}
	if strings.Contains(reports, "canary") || strings.Contains(reports, p.Home) {
		t.Error(reports)
	}
	p.WantOutput("does not support JSON", cli.ExitUsage, "status", "--report", "--json")
}

// People report bugs when coffer does not work at all, too.
func TestBugReportWithInvalidSettings(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.Check(os.WriteFile(p.Open().File, []byte("canary = 1\n"), 0o600))

	// Output returns only the standard output, which is the report.
	report, err := p.Cmd("status", "--report").Output()
	want := regexp.MustCompile(`^coffer .*\nsettings and key: cannot be read, exit status 78\n$`)
	if err == nil || !want.Match(report) {
		t.Errorf("got %q and the error %v", report, err)
	}
	p.WantOutput("canary: unknown key", cli.ExitConfig, "status", "--report")
}

func TestBugReportOfHangingService(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	silent, err := net.Listen("unix", p.Open().Settings.Control)
	p.Check(err)
	defer silent.Close()

	p.WantOutput("service: not responding", cli.ExitOK, "status", "--report")
}
