package targets_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"coffer/app/apptest"
	"coffer/app/install"
	"coffer/app/op"
	"coffer/app/targets"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/upstream/s3"
)

func TestMistypedBucketIsNotCreated(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	t.Setenv("AWS_ACCESS_KEY_ID", server.Access)
	t.Setenv("AWS_SECRET_ACCESS_KEY", server.Secret)
	typo, key := server.Endpoint+"/bakcups", filepath.Join(t.TempDir(), "key")
	refused := func(operation string, err error) {
		t.Helper()
		if _, hint := op.Explain(err); !errors.Is(err, s3.ErrNoBucket) || !strings.Contains(hint.Line(), "create the bucket") {
			t.Errorf("%s gives %v, with the hint %q", operation, err, hint)
		}
	}

	c, _, _ := apptest.SetUp(t)
	refused("adding", targets.Add(t.Context(), c.Unattended(), c.Open(), targets.AddOptions{Location: typo}))
	refused("moving", targets.Move(t.Context(), c.Unattended(), c.Open(), targets.MoveOptions{Location: typo}))

	c = apptest.NewMachine(t)
	_, err := install.Recover(t.Context(), c.Unattended(), install.RecoverOptions{Target: typo, PaperKey: key})
	refused("a recovery", err)
	_, err = install.Setup(t.Context(), c.Unattended(), install.SetupOptions{Target: typo, PaperKey: key})
	refused("a setup", err)

	// A key from the credentials file is not tested and saved first.
	testfiles.Write(t, c.Home, ".aws/credentials",
		"[default]\naws_access_key_id="+server.Access+"\naws_secret_access_key="+server.Secret+"\n")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	_, err = install.Setup(t.Context(), c.Unattended(), install.SetupOptions{Target: typo, PaperKey: key})
	refused("a setup with a credentials file", err)

	if buckets, err := server.Client(t).ListBuckets(t.Context()); err != nil || len(buckets) > 0 {
		t.Errorf("the server has the buckets %v: %v", buckets, err)
	}
}
