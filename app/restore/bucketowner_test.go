package restore_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/app/cli"
	"coffer/machine"
	"coffer/test/clitest"
	"coffer/test/need"
)

// A bucket with locks and a rule is removed, and then restored.
func TestRestoreLocksAndRules(t *testing.T) {
	need.Slow(t)
	ctx := t.Context()
	u, app := clitest.WithGateway(t, "--object-lock")
	app.Put("held", "one")
	app.Put("retained", "two")
	u.Coffer(cli.ExitOK, "backup", "/s3/app")

	// A new lock changes neither the ETag nor the time, but the next backup must have it.
	until := time.Now().Add(time.Hour).Truncate(time.Second)
	u.Check(app.PutObjectRetention(ctx, "app", "retained", minio.PutObjectRetentionOptions{Mode: new(minio.Compliance), RetainUntilDate: &until}))
	u.Check(app.PutObjectLegalHold(ctx, "app", "held", minio.PutObjectLegalHoldOptions{Status: new(minio.LegalHoldEnabled)}))
	rule := lifecycle.Rule{Status: "Enabled", RuleFilter: lifecycle.Filter{Prefix: "logs/"}, Expiration: lifecycle.Expiration{Days: 30}}
	u.Check(app.SetBucketLifecycle(ctx, "app", &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}))
	u.Coffer(cli.ExitOK, "backup", "/s3/app")

	status, _ := u.Cmd("status").CombinedOutput()
	for _, want := range []string{`deletes objects after 30 days (prefix "logs/")`, "stay in its backups"} {
		if !strings.Contains(strings.Join(strings.Fields(string(status)), " "), want) {
			t.Errorf("no %q in\n%s", want, status)
		}
	}

	u.WantOutput("--ignore-locks", cli.ExitUsage, "s3", "remove", "app", "--yes")
	u.Coffer(cli.ExitOK, "s3", "remove", "app", "--yes", "--keep-keys", "--ignore-locks")
	u.WantOutput("not reinstated", cli.ExitOK, "restore", "/s3/app")
	if _, got, err := app.GetObjectRetention(ctx, "app", "retained", ""); err != nil || !got.Equal(until) {
		t.Errorf("retained until %v: %v", got, err)
	}
	if got, err := app.GetObjectLegalHold(ctx, "app", "held", minio.GetObjectLegalHoldOptions{}); err != nil || *got != minio.LegalHoldEnabled {
		t.Errorf("legal hold %v: %v", got, err)
	}
	if _, err := app.GetBucketLifecycle(ctx, "app"); err == nil {
		t.Error("the rules are back without a question")
	}

	terminal := u.Terminal("restore", "/s3/app")
	terminal.Converse("Reinstate the lifecycle rules", "y")
	terminal.ExpectExit(cli.ExitOK)
	if got, err := app.GetBucketLifecycle(ctx, "app"); err != nil || len(got.Rules) != 1 {
		t.Errorf("the rules are %v: %v", got, err)
	}

	app.Delete("held")
	u.WantOutput("has lifecycle rules", cli.ExitOK, "restore", "/s3/app")
}

func TestRoutineExpiryIsNoMassDeletion(t *testing.T) {
	need.Slow(t)
	u, app := clitest.WithGateway(t)
	var routine []machine.ExpiredObject
	for i := range 30 {
		app.Put(fmt.Sprint("logs/", i), fmt.Sprint(100+i))
		routine = append(routine, machine.ExpiredObject{Key: fmt.Sprint("logs/", i), Size: 3})
	}
	u.Coffer(cli.ExitOK, "backup", "/s3/app")
	deleteAndBackUp := func(objects []machine.ExpiredObject, wantHold bool) {
		t.Helper()
		for _, o := range objects {
			app.Delete(o.Key)
		}
		out, _ := u.Cmd("backup", "/s3/app").CombinedOutput()
		if m := u.Open(); (len(m.Deletions()) > 0) != wantHold || m.BucketHasAlert("app") != wantHold {
			t.Fatalf("mass deletions: %v, after\n%s", m.Deletions(), out)
		}
	}

	u.Check(u.Open().RecordExpired("app", routine[:18]))
	deleteAndBackUp(routine[:18], false)
	deleteAndBackUp(routine[18:29], true)
}
