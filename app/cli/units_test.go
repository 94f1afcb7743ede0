package cli_test

import (
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// A date with the wrong year must not select the latest backup, which may be an attacker's.
func TestFutureDayIsRefused(t *testing.T) {
	p := clitest.WithFilesFolder(t)
	p.Coffer(cli.ExitOK, "backup")
	wrongYear := time.Now().AddDate(1, 0, -12).Format(time.DateOnly)
	p.WantOutput("is in the future", cli.ExitUsage, "restore", "~/files", "--at", wrongYear, "--exact")

	next := clitest.NewUser(t)
	next.WantOutput("is in the future", cli.ExitUsage,
		"recover", "--yes", "--target", p.Path("target"), "--paper-key", p.Path("key"), "--as-of", wrongYear)
	next.WantNoFile("files/notes")

	// If the clock is behind, there are backups from such days.
	ahead := time.Now().AddDate(0, 0, 5)
	p.Write("files/notes", "later")
	p.BackUpAt(ahead)
	p.WantOutput("later", cli.ExitOK, "restore", "~/files/notes", "--at", ahead.Format(time.DateOnly), "--to", "-")
}

func TestPauseTakesDurationsOfSettings(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.StartService()
	p.WantOutput("Paused until", cli.ExitOK, "pause", "1d")
	p.WantOutput(`"3" is not a duration`, cli.ExitUsage, "pause", "3")
	p.WantOutput("coffer pause off", cli.ExitUsage, "pause", "0")
}

// Settings that an earlier release misread stop neither backups nor a recovery, and the status names the value.
func TestNumberWithoutUnit(t *testing.T) {
	need.Slow(t)
	p := clitest.WithFilesFolder(t)
	p.Append(".config/coffer/coffer.toml", "\n[notify]\nremind = 3\n[keep]\nwithin = '12m'\n")
	p.Coffer(cli.ExitOK, "backup")
	p.WantOutput("notify.remind: 3 has no unit", cli.ExitOK, "config", "show")

	next, _ := p.RecoverOnNewMachine(cli.ExitOK)
	next.WantFile("files/notes", "one")
	next.StartService()
	next.Coffer(cli.ExitOK, "backup")
	next.WantOutput("so the default applies: 3 has no unit", cli.ExitOK, "status")
	next.WantOutput(`so no backups expire: "12m" could mean minutes or months`, cli.ExitOK, "status")
}
