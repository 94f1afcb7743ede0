package gateway_test

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

func works(t *testing.T, b *clitest.Bucket) bool {
	exists, err := b.BucketExists(t.Context(), "app")
	return exists && err == nil
}

func TestKeysWhileTargetIsDown(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	u, bucket := clitest.WithGateway(t, "--no-backup")
	u.Check(os.Rename(u.Path("target"), u.Path("unplugged")))

	u.WantOutput("The access key was not created", cli.ExitFailed, "s3", "key", "add", "new")
	u.WantNoFile(".config/coffer/secrets/s3-key-new")
	u.WantIncomplete("The revocation has not reached the target", "s3", "key", "remove", "app")
	if list := u.Coffer(cli.ExitOK, "s3", "key", "list"); strings.TrimSpace(list) != "" {
		t.Errorf("the keys are %q", list)
	}
	if status, _ := u.Cmd("status").Output(); !strings.Contains(string(status), "not up to date on its target") {
		t.Errorf("the status is:\n%s", status)
	}

	u.Check(os.Rename(u.Path("unplugged"), u.Path("target")))
	u.Coffer(cli.ExitOK, "s3", "key", "add", "new")
	if status, _ := u.Cmd("status").Output(); strings.Contains(string(status), "not up to date") || works(t, bucket) {
		t.Errorf("the removed key works, or the status is:\n%s", status)
	}
}

func TestOldSettingsReviveNoKey(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	u, bucket := clitest.WithGateway(t, "--no-backup")
	const settings, secret = ".config/coffer/coffer.toml", ".config/coffer/secrets/s3-key-app"
	saved := make(map[string][]byte)
	for _, name := range []string{secret, settings} {
		content, err := os.ReadFile(u.Path(name))
		u.Check(err)
		saved[name] = content
	}
	u.WantOutput("is not revoked", cli.ExitUsage, "s3", "key", "restore", "app")
	u.Coffer(cli.ExitOK, "s3", "key", "remove", "app")

	u.WantOutput("coffer s3 key add --bucket app", cli.ExitOK, "s3", "add", "app")
	u.Coffer(cli.ExitOK, "s3", "add", "app", "--no-backup")
	u.WantNoFile(secret)

	for _, name := range []string{secret, settings} {
		u.Check(os.WriteFile(u.Path(name), saved[name], 0o600))
	}
	u.Coffer(cli.ExitOK, "s3", "on")
	testuser.Eventually(t, "a report of the revoked key", func() bool {
		status, _ := u.Cmd("status").Output()
		return strings.Contains(string(status), "coffer s3 key restore app")
	})
	if works(t, bucket) {
		t.Error("the revoked key works")
	}

	u.Coffer(cli.ExitOK, "s3", "key", "restore", "app")
	if !works(t, bucket) {
		t.Error("the restored key does not work")
	}
}
