package cli_test

import (
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
)

func TestConfigEdit(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.ExtraEnv = []string{"EDITOR=false"}
	p.WantOutput("Running false", cli.ExitFailed, "config", "edit")

	p.ExtraEnv = []string{"EDITOR=sed -i 1imistake=1"}
	p.WantOutput("Correct it: coffer config edit", cli.ExitConfig, "config", "edit")

	// The command also opens settings that have a mistake.
	p.ExtraEnv = []string{"EDITOR=false", "VISUAL=sed -i 1d"}
	p.Coffer(cli.ExitOK, "config", "edit")
}

// The service refuses a state folder without the key. The default socket moves with the folder, so it cannot say so.
func TestStateFolderWithoutKey(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.ExtraEnv = []string{`EDITOR=sed -i -e '/^state_dir/d' -e '1istate_dir = "` + p.Path("typo") + `"'`}
	p.WantIncomplete("state_dir", "config", "edit")
	p.WantIncomplete("state_dir", "config", "test")
	p.WantOutput("If state_dir is wrong, correct it", cli.ExitNoBackups, "status")

	// A machine that is not set up can still test its notifications.
	p.WantIncomplete("tests the notifications itself", "config", "test")

	p.ExtraEnv = []string{"EDITOR=sed -i 1d"}
	p.Coffer(cli.ExitOK, "config", "edit")
}

// "coffer off" removes the key, so it does nothing unless the user types the name of the machine.
func TestOffNeedsConfirmation(t *testing.T) {
	p := clitest.NewSetUpUser(t)
	p.WantOutput("Missing --yes", cli.ExitUsage, "off")

	terminal := p.Terminal("off")
	terminal.ExpectMatch("to continue: ")
	terminal.SendLine("yes")
	terminal.ExpectExit(cli.ExitFailed)
	p.SaveLetter("the key is still here")
}

func TestUnknownCommand(t *testing.T) {
	p := clitest.NewUser(t)
	p.WantOutput("Did you mean: coffer restore", cli.ExitUsage, "restor")
	p.WantOutput("coffer key --help", cli.ExitUsage, "key", "marmalade")
}
