//go:build linux

package main

import (
	"testing"

	"coffer/test/testuser"
)

func TestConfigEdit(t *testing.T) {
	p := newSetUpUser(t)
	p.env = []string{"EDITOR=false"}
	p.wantOutput("Running false", exitFailed, "config", "edit")

	p.env = []string{"EDITOR=sed -i 1imistake=1"}
	p.wantOutput("Correct it: coffer config edit", exitConfig, "config", "edit")

	// The command also opens settings that have a mistake.
	p.env = []string{"EDITOR=false", "VISUAL=sed -i 1d"}
	p.run(exitOK, "config", "edit")
}

// The service refuses a state folder without the key. The default socket moves with the folder, so it cannot say so.
func TestStateFolderWithoutKey(t *testing.T) {
	p := newSetUpUser(t)
	p.env = []string{`EDITOR=sed -i -e '/^state_dir/d' -e '1istate_dir = "` + p.path("typo") + `"'`}
	p.wantIncomplete("state_dir", "config", "edit")
	p.wantIncomplete("state_dir", "config", "test")
	p.wantOutput("If state_dir is wrong, correct it", exitNoBackups, "status")

	// A machine that is not set up can still test its notifications.
	p.wantIncomplete("tests the notifications itself", "config", "test")

	p.env = []string{"EDITOR=sed -i 1d"}
	p.run(exitOK, "config", "edit")
}

// "coffer off" removes the key, so it does nothing unless the user types the name of the machine.
func TestOffNeedsConfirmation(t *testing.T) {
	p := newSetUpUser(t)
	p.wantOutput("Missing --yes", exitUsage, "off")

	terminal := p.startTerminal("off")
	terminal.ExpectMatch("to continue: ")
	terminal.SendLine("yes")
	terminal.ExpectExit(exitFailed)
	p.saveLetter("the key is still here")
}

func TestUnknownCommand(t *testing.T) {
	p := newTestUser(t)
	p.wantOutput("Did you mean: coffer restore", exitUsage, "restor")
	p.wantOutput("coffer key --help", exitUsage, "key", "marmalade")
}

func TestImportFromRestic(t *testing.T) {
	restic := testuser.Program(t, "restic")
	p := newSetUpUser(t)
	p.write("password", "secret")
	p.write("docs/letter", "Dear Anna,")
	p.Env = append(p.Env, "RESTIC_REPOSITORY=old", "RESTIC_PASSWORD_FILE=password")
	p.Sh(restic + " init; " + restic + " backup ~/docs; rm docs/letter")

	p.wantOutput("Mount it as a folder first", exitUsage, "import", "sftp:nas:/old")
	p.run(exitOK, "import", "old")
	p.run(exitOK, "restore", p.path("docs/letter"))
	if got := p.Read("docs/letter"); got != "Dear Anna," {
		t.Errorf("the letter contains %q", got)
	}
}
