package dismiss_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/app/cli"
	"coffer/app/dismiss"
	"coffer/app/gateway"
	"coffer/daemon/service"
	"coffer/daemon/service/endpoint"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
)

func TestOwnerEndsExpiryHold(t *testing.T) {
	need.Slow(t)
	ctx := t.Context()
	u, app := clitest.WithGateway(t)
	rule := lifecycle.Rule{Status: "Enabled", Expiration: lifecycle.Expiration{Days: 30}}
	u.Check(app.SetBucketLifecycle(ctx, "app", &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}))
	app.Put("kept", "x")

	deleteMany := func() {
		for i := range 15 {
			app.Put(fmt.Sprint("logs/", i), fmt.Sprint(100+i))
		}
		u.Coffer(cli.ExitOK, "backup", "/s3/app")
		for i := range 15 {
			app.Delete(fmt.Sprint("logs/", i))
		}
		u.WantOutput("disappeared", cli.ExitOK, "backup", "/s3/app")
	}
	wantHold := func(want bool) {
		t.Helper()
		if status, _ := u.Cmd("status").CombinedOutput(); strings.Contains(string(status), "coffer s3 resume app") != want {
			t.Fatalf("the status is\n%s", status)
		}
	}

	// The gateway takes up to a minute to do this itself.
	storeHold := func() {
		u.Check(gateway.ChangeOptions(ctx, u.Open(), "app", func(o *endpoint.BucketOptions) { o.ExpiryHeld = true }))
	}

	// The alert is over, or was another machine's.
	storeHold()
	wantHold(true)
	u.WantOutput(`no bucket "other"`, cli.ExitUsage, "s3", "resume", "other")
	u.Coffer(cli.ExitOK, "s3", "resume", "app")
	wantHold(false)

	deleteMany()
	wantHold(true)
	storeHold()
	u.Coffer(cli.ExitOK, "s3", "resume", "app")
	wantHold(false)

	// Dismissing a deletion, as the web UI offers after a restore, says nothing about the rules that may have caused it.
	deleteMany()
	storeHold()
	u.Check(dismiss.Deletion(u.Open(), u.Open().Deletions()[0]))
	wantHold(true)
	u.Coffer(cli.ExitOK, "s3", "resume", "app")
	wantHold(false)

	// The backup of an emptied bucket fails instead of reporting a mass deletion.
	app.Delete("kept")
	u.WantOutput("unexpectedly empty", cli.ExitFailed, "backup", "/s3/app")
	wantHold(true)
	u.Coffer(cli.ExitOK, "s3", "resume", "app")
	u.WantOutput("unexpectedly empty", cli.ExitFailed, "backup", "/s3/app")
	wantHold(false)

	// That answer does not cover the next time, and a client cannot end the hold by refilling the bucket.
	app.Put("kept", "x")
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	app.Delete("kept")
	u.WantOutput("unexpectedly empty", cli.ExitFailed, "backup", "/s3/app")
	wantHold(true)
	storeHold()
	app.Put("kept", "x")
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	wantHold(true)
	u.Coffer(cli.ExitOK, "s3", "resume", "app")
	wantHold(false)
}

func TestRoutineDeletionsHoldNoRules(t *testing.T) {
	need.Slow(t)
	u, app := clitest.WithGateway(t)
	app.Put("kept", "x")
	for i := range 15 {
		app.Put(fmt.Sprint("logs/", i), fmt.Sprint(100+i))
	}
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	u.Check(config.Edit(u.Open().File, func(c *config.Settings) {
		for i, f := range c.Folders {
			c.Folders[i].AllowDeletions = f.Bucket == "app"
		}
	}))
	_, err := service.NewClient(u.Open().Settings.Control).ReloadSettings(t.Context())
	u.Check(err)

	const letters = 25
	for i := range 15 {
		app.Delete(fmt.Sprint("logs/", i))
	}
	for i := range letters {
		app.Put(fmt.Sprintf("%d.txt", i), strings.Repeat(fmt.Sprint("Dear Anna, ", i), 400))
	}
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	if m := u.Open(); m.BucketHasAlert("app") {
		t.Fatalf("mass deletions: %v", m.Deletions())
	}

	// Ransomware deletes the originals too.
	for i := range letters {
		encrypted := make([]byte, 5000)
		rand.Read(encrypted)
		app.Put(fmt.Sprintf("%d.txt.locked", i), string(encrypted))
		app.Delete(fmt.Sprintf("%d.txt", i))
	}
	u.WantOutput("look encrypted", cli.ExitOK, "backup", "/s3/app")
	u.WantOutput("open ransomware alert", cli.ExitFailed, "s3", "resume", "app")
}
