package targets_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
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

// A setup tests whether the bucket accepts large uploads, but a recovery has to work without them.
func TestRecoveryUploadsNothingLarge(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	t.Setenv("AWS_ACCESS_KEY_ID", server.Access)
	t.Setenv("AWS_SECRET_ACCESS_KEY", server.Secret)
	server.Bucket(t, "backups")
	to, err := url.Parse(server.Endpoint)
	testfiles.Must(t, err)

	var large atomic.Int64
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 1<<20 {
			large.Add(1)
		}
		httputil.NewSingleHostReverseProxy(to).ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	place := front.URL + "/backups"

	_, key := setUpAt(t, place)
	if large.Swap(0) == 0 {
		t.Error("the setup has not tested a large upload")
	}

	m := apptest.NewMachine(t)
	_, err = install.Recover(t.Context(), m.Unattended(), install.RecoverOptions{Yes: true, Target: place, PaperKey: key})
	testfiles.Must(t, err)
	m.CheckLetter("draft")
	if n := large.Load(); n > 0 {
		t.Errorf("the recovery has made %d large uploads", n)
	}
}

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
