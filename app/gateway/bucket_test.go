package gateway_test

import (
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/app/cli"
	"coffer/test/clitest"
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
