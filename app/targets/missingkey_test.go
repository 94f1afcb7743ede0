package targets_test

import (
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
)

// The key in ~/.aws/credentials opens a second bucket on the server that the user has named. It goes to no other server,
// and coffer keeps no copy of it.
func TestRecoveryWithCredentialsFile(t *testing.T) {
	need.Slow(t)
	server, old := testminio.Start(t), clitest.NewInProcessUser(t)
	old.Env = map[string]string{"AWS_ACCESS_KEY_ID": server.Access, "AWS_SECRET_ACCESS_KEY": server.Secret}
	first, paper := server.Bucket(t, "first"), filepath.Join(t.TempDir(), "key")
	old.Write("Recipes/cake.md", "butter")
	old.Coffer(cli.ExitOK, "setup", "--yes", "--target", first, "--paper-key", paper)
	old.Coffer(cli.ExitOK, "target", "add", server.Bucket(t, "second"))
	old.Coffer(cli.ExitOK, "backup")

	withFile := func() *clitest.InProcessUser {
		u := clitest.NewInProcessUser(t)
		u.Write(".aws/credentials", "[default]\naws_access_key_id="+server.Access+"\naws_secret_access_key="+server.Secret+"\n")
		return u
	}
	withFile().Coffer(cli.ExitOK, "history", "--target", first, "--paper-key", paper)

	// The key would work at this address too, but the user has not named it.
	elsewhere := strings.Replace(server.Bucket(t, "third"), "127.0.0.1", "localhost", 1)
	old.Coffer(cli.ExitOK, "target", "add", elsewhere)
	old.Coffer(cli.ExitOK, "backup")
	out := withFile().Pipe(cli.ExitIncomplete, "", "history", "--target", first, "--paper-key", paper)
	if !strings.Contains(out, "third") {
		t.Errorf("the bucket without a key is not reported:\n%s", out)
	}
	old.Coffer(cli.ExitOK, "target", "remove", "third")
	old.Coffer(cli.ExitOK, "backup")

	found := withFile()
	found.Coffer(cli.ExitOK, "recover", "--yes", "--target", first, "--paper-key", paper)
	found.WantTestFile()
	found.Coffer(cli.ExitOK, "backup")
	settings, err := config.Load(filepath.Join(found.Home, ".config/coffer/coffer.toml"))
	testfiles.Must(t, err)
	if len(settings.Targets) != 2 || settings.Targets[0].SecretKeyFile != "" || settings.Targets[1].SecretKeyFile != "" {
		t.Errorf("want two targets without a copy of the key, got %+v", settings.Targets)
	}
}
