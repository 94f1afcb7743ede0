package install_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testssh"
)

func TestRecoveryKeepsLogins(t *testing.T) {
	old, next := clitest.NewSetUpUser(t), clitest.NewUser(t)
	next.Check(os.Symlink(t.TempDir(), next.Path(".aws")))
	logins := []string{".ssh/id_ed25519", ".ssh/authorized_keys", ".aws/credentials", ".config/rclone/rclone.conf", "ben/.ssh/config"}
	for _, name := range append(logins, "letter") {
		old.Write(name, "revoked")
		next.Write(name, "new")
	}
	old.Write(".ssh/other", "only old")
	old.SaveLetter("saved")

	said := next.Coffer(cli.ExitOK, "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	aside, _ := filepath.Glob(next.Path("Old logins *"))
	if len(aside) != 1 || !strings.Contains(said, filepath.Base(aside[0])) {
		t.Fatalf("the old logins are in %q, and coffer says\n%s", aside, said)
	}
	for _, name := range logins {
		next.WantFile(name, "new")
		next.WantFile(filepath.Base(aside[0])+"/"+name, "revoked")
	}
	next.WantFile(".ssh/other", "only old")
	next.WantFile("letter", "saved")
	next.WantNoFile(filepath.Base(aside[0]) + "/letter")
}

func TestPostponedRecoveryKeepsLogins(t *testing.T) {
	need.Slow(t)
	const key = ".ssh/id_ed25519"
	old, next := clitest.NewSetUpUser(t), clitest.NewUser(t)
	old.Write(key, "revoked")
	old.SaveLetter("saved")
	next.Write(key, "new")
	next.Coffer(cli.ExitOK, "recover", "--yes", "--no-files", "--target", old.Path("target"), "--paper-key", old.Home+".key")

	if said := next.Coffer(cli.ExitOK, "restore", next.Home, "--dry-run"); strings.Contains(said, key) {
		t.Errorf("the preview lists the key:\n%s", said)
	}
	next.WantOutput("Old logins", cli.ExitOK, "restore", next.Home)
	next.WantFile(key, "new")
	next.WantFile("letter", "saved")

	next.Coffer(cli.ExitOK, "restore", "--undo")
	next.WantNoFile("letter")

	next.Coffer(cli.ExitOK, "restore", next.Path(".ssh"))
	next.WantFile(key, "revoked")
}

// Whoever can write to the top of a source can predict the folder's name.
func TestBlockedOldLoginsFailAlone(t *testing.T) {
	old, next := clitest.NewSetUpUser(t), clitest.NewUser(t)
	old.Write(".ssh/config", "revoked")
	old.SaveLetter("saved")
	next.Write(".ssh/config", "new")
	next.ExtraEnv = []string{"TZ=UTC"}
	now := time.Now().UTC()
	for minutes := range time.Duration(30) {
		next.Write(now.Add(minutes*time.Minute).Format("Old logins 2006-01-02 15.04"), "")
	}

	next.WantIncomplete("Not all of your files", "recover", "--yes", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	next.WantFile(".ssh/config", "new")
	next.WantFile("letter", "saved")
}

// The old computer's SSH settings come back, and make the new one trust no server.
func TestRecoveryReconnects(t *testing.T) {
	need.Slow(t)
	server := testssh.Start(t)
	old, next := clitest.NewUser(t), clitest.NewUser(t)
	old.ExtraEnv = []string{"PATH=" + server.Path}
	next.ExtraEnv = old.ExtraEnv
	settings, err := os.ReadFile(server.File("ssh_config"))
	old.Check(err)
	old.Check(os.WriteFile(server.File("ssh_config"), append([]byte("Include "+next.Path(".ssh/config")+"\n"), settings...), 0o600))

	address, key := "sftp://"+server.Address+t.TempDir(), filepath.Join(t.TempDir(), "key")
	old.Coffer(cli.ExitOK, "setup", "--yes", "--target", address, "--paper-key", key)
	old.Write(".ssh/config", "UserKnownHostsFile /dev/null\n")
	old.SaveLetter("saved")

	next.WantIncomplete("can no longer reach", "recover", "--yes", "--target", address, "--paper-key", key)
	next.WantFile("letter", "saved")
}
