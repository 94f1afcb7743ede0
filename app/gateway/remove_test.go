package gateway_test

import (
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestRemoveBucket(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	u, bucket := clitest.WithGateway(t)
	u.Check(bucket.EnableVersioning(t.Context(), "app"))
	bucket.Put("cat", "meow")
	bucket.Put("cat", "purr")
	bucket.Put("dog", "woof")
	bucket.Delete("dog")
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	u.Coffer(cli.ExitOK, "s3", "key", "add", "all")
	u.WantOutput("keys: app all", cli.ExitOK, "s3", "list")

	u.WantOutput(`no bucket "other"`, cli.ExitUsage, "s3", "remove", "other", "--yes")
	u.WantOutput("would delete the bucket", cli.ExitUsage, "s3", "remove", "app")
	u.WantOutput("coffer purge /s3/app", cli.ExitOK, "s3", "remove", "app", "--yes")
	u.WantOutput("There are no buckets", cli.ExitOK, "s3", "list")
	if keys := u.Coffer(cli.ExitOK, "s3", "key", "list"); strings.Contains(keys, "app") || !strings.Contains(keys, "all") {
		t.Errorf("the keys are:\n%s", keys)
	}

	// The backups are still there, and the name can be used again.
	u.Coffer(cli.ExitOK, "s3", "add", "app")
	u.Coffer(cli.ExitOK, "restore", "/s3/app")
	if got := u.Bucket("app").Contents(); len(got) != 1 || got["cat"] != "purr" {
		t.Errorf("the restored bucket has %q", got)
	}

	u.Coffer(cli.ExitOK, "s3", "add", "app", "--no-backup")
	u.Coffer(cli.ExitOK, "s3", "remove", "app", "--yes", "--keep-keys", "--delete-backups")
	u.WantOutput("app", cli.ExitOK, "s3", "key", "list")
	if history, _ := u.Cmd("history").CombinedOutput(); strings.Contains(string(history), "/s3/app") {
		t.Errorf("the history is:\n%s", history)
	}
	if settings, err := os.ReadFile(u.Path(".config/coffer/coffer.toml")); err != nil || strings.Contains(string(settings), "no_backup") {
		t.Errorf("the settings are:\n%s%v", settings, err)
	}
}

func TestRemoveBucketShowsBackupsFirst(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	u, bucket := clitest.WithGateway(t)
	bucket.Put("only-in-backup", "woof")
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	bucket.Delete("only-in-backup")

	// With the flag, typing the name is the only confirmation.
	terminal := u.Terminal("s3", "remove", "app", "--delete-backups")
	terminal.Expect("only-in-backup")
	terminal.Converse("To delete the bucket", "no")
	terminal.ExpectExit(cli.ExitFailed)

	terminal = u.Terminal("s3", "remove", "app", "--keep-keys")
	terminal.Converse("To delete the bucket", "app")
	terminal.Expect("only-in-backup")
	terminal.Converse("Delete its backups, too?", "y")
	terminal.ExpectExit(cli.ExitOK)
	if history, _ := u.Cmd("history").CombinedOutput(); strings.Contains(string(history), "/s3/app") {
		t.Errorf("the history is:\n%s", history)
	}
}
