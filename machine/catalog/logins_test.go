package catalog_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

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
