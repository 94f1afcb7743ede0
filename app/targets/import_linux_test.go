package targets_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/testuser"
)

func TestImportFromRestic(t *testing.T) {
	restic := testuser.Program(t, "restic")
	p := clitest.NewSetUpUser(t)
	p.Write("password", "\ufeff secret \r\n") // restic ignores all but the word
	p.Write("docs/letter", "Dear Anna,")
	p.Env = append(p.Env, "RESTIC_REPOSITORY=old", "RESTIC_PASSWORD_FILE=password")
	p.Sh(restic + " init; " + restic + " backup ~/docs; rm docs/letter")

	p.WantOutput("a REST server is not supported", cli.ExitUsage, "import", "rest:https://nas/old")
	p.Coffer(cli.ExitOK, "import", "old")
	p.Coffer(cli.ExitOK, "restore", p.Path("docs/letter"))
	if got := p.Read("docs/letter"); got != "Dear Anna," {
		t.Errorf("the letter contains %q", got)
	}
}
