package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/test/need"
	"coffer/test/testminio"
)

// refusal is the error with which a provider answers the requests that have a method, and a text in their path.
type refusal struct{ method, path, code, message string }

// refusingBucket returns the address of a bucket behind a proxy that applies the current refusal, if there is one.
func refusingBucket(t *testing.T, server *testminio.Server) (address string, current *atomic.Pointer[refusal]) {
	to, err := url.Parse(server.Endpoint)
	must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(to)
	current = new(atomic.Pointer[refusal])
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		no := current.Load()
		if no == nil || r.Method != no.method || !strings.Contains(r.URL.Path, no.path) {
			proxy.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", no.code, no.message)
	}))
	t.Cleanup(front.Close)
	server.Bucket(t, "backups")
	return front.URL + "/backups", current
}

// A bucket that is full or read-only still gives everything back, and archived data is not called damaged.
func TestBucketRefuses(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := testminio.Start(t)
	address, refuse := refusingBucket(t, server)
	m := newMachine(t, server.Env()...)
	m.setUpS3(address)
	m.Write("src/letter", "Dear Anna")
	m.Must("coffer", "backup")
	service, c := m.serveS3("photos")
	must(t, putObject(t, c, "photos", "cat", "a cat"))
	service.Kill()

	refuse.Store(&refusal{"GET", "/packs/", "InvalidObjectState", "archived"})
	m.wantRun(3, []string{"archive storage", "Nothing is lost"}, "restore", m.Path("src"), "--to", m.Path("out"))
	if out, errs, code := m.Run("coffer", "check"); code == 0 || !strings.Contains(errs, "archive storage") || strings.Contains(out+errs, "damaged") {
		t.Errorf("check of archived packs: exit status %d\n%s%s", code, out, errs)
	}

	readOnly := &refusal{"PUT", "/", "AccessDenied", "Access Denied"}
	refuse.Store(readOnly)
	m.wantRun(1, []string{"Access Denied"}, "target", "edit", "backups")

	full := &refusal{"PUT", "/", "AccessDenied", "Cannot upload files, storage cap exceeded."}
	for _, no := range []*refusal{readOnly, full} {
		refuse.Store(no)
		heir := newMachine(t, server.Env()...)
		heir.wantRun(0, []string{"cannot add new ones"}, "recover", "--yes", "--no-files", "--target", address, "--paper-key", m.Path("key"))
		if out, errs, _ := heir.Run("coffer", "restore", heir.Path("src/letter"), "--to", "-"); out != "Dear Anna" {
			t.Errorf("%s: the restore prints %q\n%s", no.message, out, errs)
		}
	}
	m.Write("src/second", "more")
	m.wantRun(1, []string{"is full"}, "backup")

	// The gateway starts although it cannot store its claim, and writes again as soon as there is room.
	m.Start("cofferd")
	expectObject(t, c, "cat", "a cat")
	if err := putObject(t, c, "photos", "dog", "a dog"); minio.ToErrorResponse(err).StatusCode != http.StatusInsufficientStorage {
		t.Errorf("writing to a full bucket: %v", err)
	}
	refuse.Store(nil)
	must(t, putObject(t, c, "photos", "dog", "a dog"))
	expectObject(t, c, "dog", "a dog")
}

// A versioned bucket gets a warning until a lifecycle rule removes its old versions.
func TestVersionedBucket(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := testminio.Start(t)
	admin, err := minio.New(strings.TrimPrefix(server.Endpoint, "http://"),
		&minio.Options{Creds: credentials.NewStaticV4(server.Access, server.Secret, "")})
	must(t, err)
	must(t, admin.MakeBucket(t.Context(), "backups", minio.MakeBucketOptions{}))
	must(t, admin.EnableVersioning(t.Context(), "backups"))

	const warning = "keeps old versions"
	m := newMachine(t, server.Env()...)
	m.Write("files/letter", "Dear Anna")
	m.wantRun(0, []string{warning}, "setup", "--yes", "--folder", m.Path("files"), "--target", server.Endpoint+"/backups/anna",
		"--paper-key", m.Path("key"))

	// The rule that coffer prints must be the one that ends the warning.
	out, errs, _ := m.Run("coffer", "status", "--full")
	_, rule, found := strings.Cut(out+errs, `{"ID"`)
	if !found {
		t.Fatalf("status shows no rule:\n%s%s", out, errs)
	}
	config := lifecycle.Configuration{Rules: make([]lifecycle.Rule, 1)}
	must(t, json.NewDecoder(strings.NewReader(`{"ID"`+rule)).Decode(&config.Rules[0]))
	must(t, admin.SetBucketLifecycle(t.Context(), "backups", &config))

	if out, errs, _ := m.Run("coffer", "status", "--full"); strings.Contains(out+errs, warning) || strings.Contains(out+errs, "by age") {
		t.Errorf("with the rule, status prints\n%s%s", out, errs)
	}
}
