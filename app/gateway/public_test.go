package gateway_test

import (
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
)

// Public access survives a move, and a restore never brings it back.
func TestPublicReads(t *testing.T) {
	need.Slow(t)
	p, app := clitest.WithGateway(t, "--public-reads")
	publish := func(key string) {
		options := minio.PutObjectOptions{UserMetadata: map[string]string{"x-amz-acl": "public-read"}}
		_, err := app.Client.PutObject(t.Context(), "app", key, strings.NewReader(key), int64(len(key)), options)
		p.Check(err)
	}
	wantPublic := func(want string) {
		t.Helper()
		var public []string
		for _, key := range []string{"kept", "hidden", "deleted", "img/a"} {
			response, err := http.Head(app.EndpointURL().JoinPath("app", key).String())
			p.Check(err)
			if response.StatusCode != http.StatusForbidden {
				public = append(public, key+" "+response.Status[:3])
			}
		}
		if got := strings.Join(public, ", "); got != want {
			t.Fatalf("anyone gets %q, want %q", got, want)
		}
	}

	publish("kept")
	publish("hidden")
	publish("deleted")
	app.Put("img/a", "a")
	p.Check(app.SetBucketPolicy(t.Context(), "app",
		`{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::app/img/*"}}`))
	p.WantOutput(`Public reads are allowed in "app"`, cli.ExitOK, "status")

	// Running the command again keeps the grants, and so does the move that follows a new key.
	p.Coffer(cli.ExitOK, "s3", "add", "app", "--public-reads")
	p.Coffer(cli.ExitOK, "s3", "add", "app")
	p.Coffer(cli.ExitOK, "key", "replace", "--paper-key", filepath.Join(t.TempDir(), "key"))
	app.Contents() // waits for the new gateway
	wantPublic("kept 200, hidden 200, deleted 200, img/a 200")

	backup := regexp.MustCompile(`"backup": *"(\w+)"`).FindStringSubmatch(p.Coffer(cli.ExitOK, "backup", "/s3/app", "--json"))[1]
	app.Put("hidden", "private")
	app.Delete("deleted")
	p.Check(app.SetBucketPolicy(t.Context(), "app", ""))
	p.WantOutput("Restored objects are private", cli.ExitOK, "restore", "/s3/app", "--at", backup, "--exact")
	if got := app.Contents(); got["hidden"] != "hidden" || got["deleted"] != "deleted" {
		t.Fatalf("the restore has left %q", got)
	}
	wantPublic("kept 200")

	p.Coffer(cli.ExitOK, "s3", "add", "app", "--no-public-reads")
	wantPublic("")
	if out := p.Coffer(cli.ExitOK, "status"); strings.Contains(out, "Public") {
		t.Errorf("the status is\n%s", out)
	}
}
