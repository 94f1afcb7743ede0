package install_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/app/cli"
	"coffer/daemon/service"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

const titleTakeover = "Take over the S3 gateway?"

// withObject returns a user whose running gateway has an object, and the arguments with which another one recovers.
func withObject(t *testing.T) (old *clitest.User, bucket *clitest.Bucket, recovery []string) {
	old, bucket = clitest.WithGateway(t)
	bucket.Put("cat", "meow")
	old.SaveLetter("dear")

	// Both users share a network, so the port in the backup must become free.
	old.Coffer(cli.ExitOK, "s3", "on", "--listen", testuser.FreeAddress(t))
	return old, bucket, []string{"recover", "--target", old.Path("target"), "--paper-key", old.Home + ".key"}
}

func TestRecoveryTakesOverGateway(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old, bucket, recovery := withObject(t)

	// No backup has the rotation of the access key.
	old.Coffer(cli.ExitOK, "s3", "key", "add", "later", "--bucket", "app")
	old.Coffer(cli.ExitOK, "s3", "key", "remove", "app")
	current := old.Bucket("later")

	next := clitest.NewUser(t)
	sc := clitest.RecoveryScript("")
	sc[titleTakeover] = func(s clitest.Screen) clitest.Response {
		next.StartService() // as systemd would have done by now
		return clitest.Click("Take it over")(s)
	}
	text := next.Flow(sc, recovery...).WantStatus(t, cli.ExitOK).VisibleText()
	if !strings.Contains(text, "its gateway stops") || strings.Contains(text, "coffer s3 on") {
		t.Errorf("the user reads:\n%s", text)
	}

	// The gateway has kept its address and its access keys.
	if _, err := bucket.BucketExists(t.Context(), "app"); minio.ToErrorResponse(err).StatusCode != http.StatusForbidden {
		t.Errorf("the removed key gets %v", err)
	}
	access, err := current.GetCreds()
	next.Check(err)
	bucket.Client, err = minio.New(bucket.EndpointURL().Host, &minio.Options{
		Creds: credentials.NewStaticV4(access.AccessKeyID, access.SecretAccessKey, ""),
	})
	next.Check(err)
	if got := bucket.Contents()["cat"]; got != "meow" {
		t.Errorf("the object contains %q", got)
	}
	if _, err := current.BucketExists(t.Context(), "app"); err == nil {
		t.Error("the old gateway still answers")
	}
}

// People practise a recovery while the old gateway is in use.
func TestRecoveryLeavesGateway(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old, _, recovery := withObject(t)
	unattended, declining := clitest.NewUser(t), clitest.NewUser(t)
	sc := clitest.RecoveryScript("")
	sc[titleTakeover] = clitest.Click("Do it later")
	for _, text := range []string{
		declining.Flow(sc, recovery...).MessageText(),
		unattended.Coffer(cli.ExitOK, append(recovery, "--yes")...),
	} {
		if !strings.Contains(text, "which stops the old one: coffer s3 on") {
			t.Errorf("the user reads:\n%s", text)
		}
	}

	// This fails if another machine has claimed the objects.
	old.Coffer(cli.ExitOK, "s3", "on")

	// "s3 off" deletes the access keys, so it must not be the first advice.
	unattended.StartService()
	var status []byte
	testuser.Eventually(t, "advice about the gateway", func() bool {
		status, _ = unattended.Cmd("status").Output()
		return strings.Contains(string(status), "coffer s3 off")
	})
	if before, _, _ := strings.Cut(string(status), "coffer s3 off"); !strings.Contains(before, "coffer s3 on") {
		t.Errorf("the status is:\n%s", status)
	}
}

// Repeating a takeover cannot help while the target is read-only.
func TestTakeoverOfDownloadSuggestsMove(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	old, _, recovery := withObject(t)
	old.Check(service.NewClient(old.Settings().Control).Stop(t.Context()))
	turnIntoDownload(t, old.Path("target"))

	sc := clitest.RecoveryScript("")
	sc[titleTakeover] = clitest.Click("Take it over")
	text := clitest.NewUser(t).Flow(sc, recovery...).MessageText()
	if _, advice, _ := strings.Cut(text, "gateway is not back"); !strings.Contains(advice, "Move its backups to another place") {
		t.Errorf("the user reads:\n%s", text)
	}
}
