package gateway_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/app/cli"
	"coffer/app/gateway"
	"coffer/daemon/service"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// Only a flag changes whether an existing bucket is backed up.
func TestBackupIsAChoice(t *testing.T) {
	p, _ := clitest.WithGateway(t, "--no-backup")
	for _, step := range []struct {
		args     string
		backedUp bool
		want     string
	}{
		{"s3 add app", false, "To back it up: coffer s3 add app --backup"},
		{"s3 add app --backup", true, "twice its size"},
		{"s3 add app", true, "coffer s3 add app --no-backup"},
		{"s3 add app --no-backup", false, "Its backups are kept"},
	} {
		p.WantOutput(step.want, cli.ExitOK, strings.Fields(step.args)...)
		if got := p.Settings().BacksUpBucket("app"); got != step.backedUp {
			t.Errorf("after coffer %s, backed up = %v", step.args, got)
		}
	}
}

// A computer that takes the gateway over follows the last choices, although no backup has them.
func TestSuccessorAdoptsBackupChoices(t *testing.T) {
	need.Slow(t)
	p, _ := clitest.WithGateway(t, "--retention", "7d")
	p.Coffer(cli.ExitOK, "s3", "add", "cache")
	p.Coffer(cli.ExitOK, "s3", "add", "photos", "--no-backup")
	stopService := func() { p.Check(service.NewClient(p.Open().Settings.Control).Stop(t.Context())) }
	const file = ".config/coffer/coffer.toml"
	outdated, err := os.ReadFile(p.Path(file))
	p.Check(err)

	p.Coffer(cli.ExitOK, "s3", "add", "app", "--retention", "1y")
	p.Coffer(cli.ExitOK, "s3", "add", "photos", "--backup")
	p.Coffer(cli.ExitOK, "remove", "/s3/cache")
	stopService()

	p.Check(os.WriteFile(p.Path(file), outdated, 0o600))
	p.Check(os.RemoveAll(filepath.Join(p.Open().Settings.StateDir, "s3")))
	p.StartService()
	testuser.Eventually(t, "the last choices", func() bool {
		s := p.Settings()
		return s.DeclinesBucket("cache") && s.BacksUpBucket("photos") && s.Policies().For("/s3/app").Daily == 365
	})

	// From now on its own settings decide, even if they change while it is not running.
	p.Coffer(cli.ExitOK, "s3", "add", "cache")
	stopService()
	p.Check(config.Edit(p.Path(file), func(s *config.Settings) { s.SetBucketBackup("cache", true) }))
	p.StartService()
	p.WantOutput("Its changes are backed up", cli.ExitOK, "s3", "add", "cache")
}

// The user's choice is newer than the predecessor's, although the gateway reads that one later.
func TestChoiceBeforeTakeoverStays(t *testing.T) {
	need.Slow(t)
	p, _ := clitest.WithGateway(t)
	p.Coffer(cli.ExitOK, "s3", "add", "photos")
	p.Check(service.NewClient(p.Open().Settings.Control).Stop(t.Context()))
	p.Check(os.RemoveAll(filepath.Join(p.Open().Settings.StateDir, "s3")))
	p.Check(config.Edit(p.Open().File, func(s *config.Settings) { s.SetBucketBackup("photos", false) }))

	p.Coffer(cli.ExitOK, "remove", "/s3/app")
	p.StartService()
	testuser.Eventually(t, "the adoption", func() bool { return p.Settings().BacksUpBucket("photos") })
	if !p.Settings().DeclinesBucket("app") {
		t.Error("the predecessor's choice has turned the backup on again")
	}
}

// withClientKey returns a user with a gateway, and a client's view of the bucket "films", which does not exist yet. The client's
// access key has the same name, but may use every bucket.
func withClientKey(t *testing.T) (*clitest.User, *clitest.Bucket) {
	p, _ := clitest.WithGateway(t, "--no-backup")
	p.Coffer(cli.ExitOK, "s3", "key", "add", "films")
	return p, p.Bucket("films")
}

// A bucket that a client creates is backed up until the client deletes it, and its history outlives it.
func TestClientBucketIsBackedUp(t *testing.T) {
	p, films := withClientKey(t)
	p.Check(films.MakeBucket(t.Context(), films.Name, minio.MakeBucketOptions{}))
	films.Put("cat", "a cat")
	p.Coffer(cli.ExitOK, "backup")

	films.Delete("cat")
	p.Check(films.RemoveBucket(t.Context(), films.Name))
	if p.Settings().HasBucketChoice(films.Name) {
		t.Error("the settings still have the deleted bucket")
	}
	p.Coffer(cli.ExitOK, "backup")

	p.Coffer(cli.ExitOK, "restore", "/s3/films")
	if got := films.Contents()["cat"]; got != "a cat" || !p.Settings().BacksUpBucket(films.Name) {
		t.Errorf("the restored object contains %q, and the sources are %+v", got, p.Settings().Folders)
	}
}

// Settings of 1.0.0-rc.5 do not say why a bucket has no backup, so the status fails until the user has chosen.
func TestUndecidedBucketFailsStatus(t *testing.T) {
	p, films := withClientKey(t)
	p.Check(films.MakeBucket(t.Context(), films.Name, minio.MakeBucketOptions{}))
	films.Put("cat", "a cat")

	for _, answer := range []string{"--backup", "--no-backup"} {
		p.Check(config.Edit(p.Open().File, func(s *config.Settings) { s.Folders, s.S3.NoBackup = s.Folders[:1], nil }))
		p.Coffer(cli.ExitOK, "s3", "on")

		// Some applications create their bucket at each start.
		p.Check(films.MakeBucket(t.Context(), films.Name, minio.MakeBucketOptions{}))
		p.WaitForOutput(cli.ExitFailed, "coffer s3 add films "+answer, "coffer", "status")

		// The other bucket is empty, so nobody is asked about it.
		p.Coffer(cli.ExitOK, "s3", "add", "films", answer)
		p.WaitForOutput(cli.ExitOK, "Paused", "coffer", "status")
		if got := p.Settings().BacksUpBucket(films.Name); got != (answer == "--backup") {
			t.Errorf("after %s, backed up = %v", answer, got)
		}
	}
}

// The status and "room" count everything that the gateway stores, and "room" leads to aborting the unfinished uploads.
func TestUsage(t *testing.T) {
	p, app := clitest.WithGateway(t)
	ctx := t.Context()
	p.Check(app.EnableVersioning(ctx, app.Name))
	app.Put("kept", strings.Repeat("1", 2000))
	app.Put("kept", strings.Repeat("2", 1000))
	app.Put("deleted", strings.Repeat("3", 3000))
	app.Delete("deleted")
	id, err := app.NewMultipartUpload(ctx, app.Name, "video", minio.PutObjectOptions{})
	p.Check(err)
	_, err = app.PutObjectPart(ctx, app.Name, "video", id, 1, strings.NewReader(strings.Repeat("4", 6e6)), 6e6, minio.PutObjectPartOptions{})
	p.Check(err)

	const contents = "1.0 kB in 1 object, 5.0 kB in 2 old versions and 6.0 MB in 1 unfinished upload"
	p.WaitForOutput(cli.ExitOK, contents, "coffer", "status")
	p.WantOutput(contents, cli.ExitOK, "room")
	p.WantOutput("6.0 MB: Abort all unfinished uploads", cli.ExitOK, "room")

	// The upload may still be running.
	p.WantOutput("No upload has been abandoned", cli.ExitOK, "s3", "abort")
	p.WantOutput("Aborted 1 unfinished upload", cli.ExitOK, "s3", "abort", "--all")
	p.WaitForOutput(cli.ExitOK, "1 object and 5.0 kB in 2 old versions at", "coffer", "status")
	if got := app.Contents(); len(got) != 1 || len(got["kept"]) != 1000 {
		t.Errorf("the bucket has %d objects left", len(got))
	}
}

func TestBypassKeyIsNotSuggested(t *testing.T) {
	s3 := &config.S3{Keys: []config.S3Key{
		{AccessKey: "admin", Buckets: []string{"app"}, Rights: "bypass"},
		{AccessKey: "app", Buckets: []string{"app"}, Rights: "write"},
	}}
	if keys := gateway.KeysOf(s3, "app"); len(keys) != 2 || keys[0].AccessKey != "app" {
		t.Errorf("got %v", keys)
	}
}
