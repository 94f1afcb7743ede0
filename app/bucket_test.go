package app

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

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
		if _, hint := Explain(err); !errors.Is(err, s3.ErrNoBucket) || !strings.Contains(hint.Line(), "create the bucket") {
			t.Errorf("%s gives %v, with the hint %q", operation, err, hint)
		}
	}

	c, _, _ := setUp(t)
	refused("adding", c.unattended().AddTarget(t.Context(), c.open(), TargetOptions{Location: typo}))
	refused("moving", c.unattended().MoveTarget(t.Context(), c.open(), MoveOptions{Location: typo}))

	c = newTestMachine(t)
	_, err := c.unattended().Recover(t.Context(), RecoverOptions{Target: typo, PaperKey: key})
	refused("a recovery", err)
	_, err = c.unattended().Setup(t.Context(), SetupOptions{Target: typo, PaperKey: key})
	refused("a setup", err)

	// A key from the credentials file is not tested and saved first.
	testfiles.Write(t, c.home, ".aws/credentials",
		"[default]\naws_access_key_id="+server.Access+"\naws_secret_access_key="+server.Secret+"\n")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	_, err = c.unattended().Setup(t.Context(), SetupOptions{Target: typo, PaperKey: key})
	refused("a setup with a credentials file", err)

	if buckets, err := server.Client(t).ListBuckets(t.Context()); err != nil || len(buckets) > 0 {
		t.Errorf("the server has the buckets %v: %v", buckets, err)
	}
}
