package proxy

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/proxy/objects"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// testHost is an [ExpiryHost] whose answers a test sets.
type testHost struct {
	held    bool
	alert   func() bool // may be nil
	skew    time.Duration
	routine []objects.ExpiredObject
}

func (h *testHost) MayExpire() bool { return !h.held }

func (h *testHost) HasAlert(string) bool { return h.alert != nil && h.alert() }

func (h *testHost) TargetSkew(context.Context) (time.Duration, error) { return h.skew, nil }

func (h *testHost) RecordExpired(_ string, expired []objects.ExpiredObject) error {
	h.routine = append(h.routine, expired...)
	return nil
}

func lifecycleRequest(rule string) testRequest {
	body := "<LifecycleConfiguration><Rule><Status>Enabled</Status>" + rule + "</Rule></LifecycleConfiguration>"
	return testRequest{method: "PUT", path: "/bucket", query: "lifecycle", body: []byte(body)}
}

func TestRulesAreRefused(t *testing.T) {
	w := newBucket(t)
	const daily, tag = "<Expiration><Days>1</Days></Expiration>", "<Tag><Key>a</Key><Value>b</Value></Tag>"
	for rule, code := range map[string]string{
		"<Filter/>": "InvalidRequest",
		daily + "<Transition><Days>1</Days></Transition>":                                                                  "NotImplemented",
		daily + "<Filter><Suffix>.log</Suffix></Filter>":                                                                   "MalformedXML",
		daily + "<Filter><Prefix>a</Prefix>" + tag + "</Filter>":                                                           "MalformedXML",
		daily + "<Filter><Prefix>a</Prefix></Filter><Filter/>":                                                             "MalformedXML",
		"<Expiration><Days>0</Days></Expiration>":                                                                          "InvalidArgument",
		"<Expiration><Date>2030-01-01T12:00:00Z</Date></Expiration>":                                                       "InvalidArgument",
		"<Filter>" + tag + "</Filter><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>": "InvalidRequest",
	} {
		if got := w.do(lifecycleRequest(rule)).code(); got != code {
			t.Errorf("%s: got %q, want %s", rule, got, code)
		}
	}
	if got := w.must(testRequest{method: "GET", path: "/bucket", query: "lifecycle"}, 404).code(); got != "NoSuchLifecycleConfiguration" {
		t.Errorf("got %s", got)
	}
}

func TestAbortDateIsWithinAWeek(t *testing.T) {
	w := newBucket(t)
	w.must(lifecycleRequest("<AbortIncompleteMultipartUpload><DaysAfterInitiation>30</DaysAfterInitiation></AbortIncompleteMultipartUpload>"), 200)
	started := w.must(testRequest{method: "POST", path: "/bucket/key", query: "uploads"}, 200)
	if date, err := http.ParseTime(started.header.Get("X-Amz-Abort-Date")); err != nil || time.Until(date) > objects.MaxUploadAge {
		t.Errorf("got %v: %v", date, err)
	}
}

func TestExpirer(t *testing.T) {
	w := newBucket(t)
	e, host := w.endpoint, &testHost{held: true}
	for _, key := range []string{"logs/old", "keep"} {
		w.must(testRequest{method: "PUT", path: "/bucket/" + key, body: []byte("x")}, 200)
	}
	date := time.Now().UTC().AddDate(0, 0, -1).Format(time.DateOnly)
	w.must(lifecycleRequest("<Filter><Prefix>logs/</Prefix></Filter><Expiration><Date>"+date+"T00:00:00Z</Date></Expiration>"), 200)
	if _, err := e.Check(t.Context(), nil, false); err != nil {
		t.Fatal(err)
	}
	run := func(key string, want int) {
		t.Helper()
		if err := NewExpirer(e.Endpoint, host).ExpireDue(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.must(testRequest{method: "HEAD", path: "/bucket/" + key}, want)
		w.get("/bucket/keep")
	}

	// Nothing expires during an alert or a move, or while the target's clock disagrees.
	run("logs/old", 200)
	*host = testHost{skew: -72 * time.Hour}
	run("logs/old", 200)
	*host = testHost{}
	if err := e.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	run("logs/old", 200)
	e.Thaw()

	run("logs/old", 404)
	w.must(testRequest{method: "PUT", path: "/bucket/logs/new", body: []byte("x")}, 200)
	run("logs/new", 404)
	if len(host.routine) != 1 || host.routine[0].Key != "logs/new" {
		t.Errorf("only the second run is routine, but got %v", host.routine)
	}
}

// newExpiringBucket returns a client of a bucket with the given number of objects, and a new rule that expires them all.
func newExpiringBucket(t *testing.T, count int) *rawClient {
	w := newBucket(t)
	for i := range count {
		w.must(testRequest{method: "PUT", path: fmt.Sprintf("/bucket/%03d", i), body: []byte("x")}, 200)
	}
	w.must(lifecycleRequest("<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>"), 200)
	_, err := w.endpoint.Check(t.Context(), nil, false)
	testfiles.Must(t, err)
	return w
}

// releaseHold answers an alert as the owner does.
func (rc *rawClient) releaseHold() {
	testfiles.Must(rc.t, rc.endpoint.Write(rc.t.Context(), func(ctx context.Context, s *objects.Store) error {
		return s.SetBucketOptions(ctx, "bucket", objects.BucketOptions{ExpiryHeld: true}, objects.BucketOptions{})
	}))
}

func TestHoldLastsUntilOwnerAnswers(t *testing.T) {
	w := newExpiringBucket(t, 0)
	e, host := w.endpoint, new(testHost)
	expirer := NewExpirer(e.Endpoint, host)
	testfiles.Must(t, expirer.ExpireDue(t.Context()))

	// The alert comes after the day's run.
	w.must(testRequest{method: "PUT", path: "/bucket/key", body: []byte("x")}, 200)
	host.alert = func() bool { return true }
	testfiles.Must(t, expirer.ExpireDue(t.Context()))

	// The successor has neither the index nor the alert, and a client cannot end the hold by replacing the rules.
	e.stop()
	testfiles.Must(t, os.RemoveAll(e.config.StateDir))
	e.start()
	_, err := e.Check(t.Context(), nil, false)
	testfiles.Must(t, err)
	w.must(testRequest{method: "DELETE", path: "/bucket", query: "lifecycle"}, 204)
	w.must(lifecycleRequest("<Expiration><Date>2021-01-01T00:00:00Z</Date></Expiration>"), 200)

	expirer = NewExpirer(e.Endpoint, new(testHost))
	testfiles.Must(t, expirer.ExpireDue(t.Context()))
	w.get("/bucket/key")
	if got := expirer.Expiries()["bucket"]; !got.Held || got.Err != nil {
		t.Errorf("got %+v", got)
	}

	w.releaseHold()
	testfiles.Must(t, expirer.ExpireDue(t.Context()))
	w.must(testRequest{method: "HEAD", path: "/bucket/key"}, 404)
}

func TestInterruptedFirstRunRaisesOneAlert(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	w := newExpiringBucket(t, 251)
	host := &testHost{alert: func() bool { return w.do(testRequest{method: "HEAD", path: "/bucket/000"}).status == 404 }}
	expirer := NewExpirer(w.endpoint.Endpoint, host)
	testfiles.Must(t, expirer.ExpireDue(t.Context()))
	w.get("/bucket/250")

	host.alert = nil
	w.releaseHold()
	testfiles.Must(t, expirer.ExpireDue(t.Context()))
	if len(host.routine) != 1 || host.routine[0].Key != "250" {
		t.Errorf("the rest of the run is routine, but got %v", host.routine)
	}
}

// newLockedBucket returns a client of a bucket with Object Lock. The access key "admin" has the same secret, and may bypass governance.
func newLockedBucket(t *testing.T) *rawClient {
	w := newBucket(t, func(c *Config) { c.Access = append(c.Access, NewAccessKey("admin", testSecret, nil, "bypass")) })
	err := w.endpoint.Write(t.Context(), func(ctx context.Context, s *objects.Store) error {
		return s.SetBucketOptions(ctx, "bucket", objects.BucketOptions{}, objects.BucketOptions{ObjectLock: true})
	})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func TestOrdinaryKeyOnlyExtendsDefaultRetention(t *testing.T) {
	w := newLockedBucket(t)
	for _, step := range []struct {
		mode, period string
		status       int
	}{
		{"GOVERNANCE", "<Days>30</Days>", 200},
		{"GOVERNANCE", "<Days>30</Days>", 200},
		{"GOVERNANCE", "<Days>29</Days>", 403},
		{"GOVERNANCE", "<Years>1</Years>", 200},
		{"GOVERNANCE", "<Days>300</Days>", 403},
		{"COMPLIANCE", "<Years>2</Years>", 403},
		{"", "", 403},
	} {
		body := "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"
		if step.mode != "" {
			body += "<Rule><DefaultRetention><Mode>" + step.mode + "</Mode>" + step.period + "</DefaultRetention></Rule>"
		}
		w.must(testRequest{method: "PUT", path: "/bucket", query: "object-lock", body: []byte(body + "</ObjectLockConfiguration>")}, step.status)
	}

	got := w.must(testRequest{method: "GET", path: "/bucket", query: "object-lock"}, 200).body
	if !strings.Contains(string(got), "<Mode>GOVERNANCE</Mode><Years>1</Years>") {
		t.Errorf("got %s", got)
	}
}

func TestAnonymousReaderSeesNoLockOrExpiry(t *testing.T) {
	w := newLockedBucket(t)
	err := w.endpoint.Write(t.Context(), func(ctx context.Context, s *objects.Store) error {
		return s.SetBucketOptions(ctx, "bucket", objects.BucketOptions{ObjectLock: true}, objects.BucketOptions{ObjectLock: true, PublicReads: true})
	})
	if err != nil {
		t.Fatal(err)
	}
	w.must(lifecycleRequest("<Expiration><Days>1</Days></Expiration>"), 200)
	w.must(testRequest{method: "PUT", path: "/bucket/key", header: header("X-Amz-Acl", "public-read", "X-Amz-Object-Lock-Legal-Hold", "ON",
		"X-Amz-Object-Lock-Mode", "GOVERNANCE", "X-Amz-Object-Lock-Retain-Until-Date", "2090-01-01T00:00:00Z")}, 200)

	for _, method := range []string{"GET", "HEAD"} {
		signed, anonymous := w.must(testRequest{method: method, path: "/bucket/key"}, 200), w.unsigned(method, "/bucket/key", "")
		for _, name := range []string{"Expiration", "Object-Lock-Legal-Hold", "Object-Lock-Mode", "Object-Lock-Retain-Until-Date"} {
			name = "X-Amz-" + name
			if signed.header.Get(name) == "" || anonymous.status != 200 || anonymous.header.Get(name) != "" {
				t.Errorf("%s, %s: %q with a signature, and %d %q without", method, name,
					signed.header.Get(name), anonymous.status, anonymous.header.Get(name))
			}
		}
	}
}

func TestMCRulesAndLocks(t *testing.T) {
	mc := testuser.Program(t, "mc")
	t.Parallel()
	g := newLockedBucket(t).endpoint
	s := newShell(t, g)
	for alias, key := range map[string]string{"c": testAccess, "admin": "admin"} {
		s.env = append(s.env, "MC_HOST_"+alias+"="+strings.Replace(g.url, "http://", "http://"+key+":"+testSecret+"@", 1))
	}
	want := func(text, command string) {
		t.Helper()
		if out, _ := s.try(mc, strings.Fields(command)...); !strings.Contains(out, text) {
			t.Errorf("mc %s: no %q in\n%s", command, text, out)
		}
	}

	want("added", "ilm rule add c/bucket --expire-days 30 --prefix logs/ --tags a=b --size-gt 1KiB")
	want("added", "ilm rule add c/bucket --noncurrent-expire-days 7 --noncurrent-expire-newer 2 --expire-delete-marker")
	want(`"NewerNoncurrentVersions":2`, "ilm rule ls c/bucket --json")
	want("removed", "ilm rule rm c/bucket --all --force")

	want("GOVERNANCE", "retention set --default governance 1d c/bucket")
	s.run(mc, "cp", "rclone.conf", "c/bucket/key")
	want("GOVERNANCE", "retention info c/bucket/key")
	want("object lock", "rm --versions --force --bypass c/bucket/key")
	want("successfully set", "legalhold set c/bucket/key")
	want("legal hold", "rm --versions --force --bypass admin/bucket/key")
	want("Only an access key", "legalhold clear c/bucket/key")
	want("successfully cleared", "legalhold clear admin/bucket/key")
	want("Removed", "rm --versions --force --bypass admin/bucket/key")

	want("Only an access key", "retention clear --default c/bucket")
	s.run(mc, "retention", "clear", "--default", "admin/bucket")
	s.run(mc, "retention", "set", "--default", "compliance", "1d", "c/bucket")
}

// TestRulesAndLocksLikeMinIO sends the same requests with boto3 to the gateway and to MinIO.
func TestRulesAndLocksLikeMinIO(t *testing.T) {
	need.Programs(t, "python3", "/usr/lib/python3/dist-packages/boto3")
	t.Parallel()
	script, err := filepath.Abs("testdata/rules.py")
	if err != nil {
		t.Fatal(err)
	}
	s := newShell(t, newLockedBucket(t).endpoint)
	s.env = append(s.env, "AWS_ACCESS_KEY_ID=admin")
	got := s.run("python3", script)

	server := testminio.Start(t)
	s.env = append(s.env, "AWS_ENDPOINT_URL=http://"+strings.TrimPrefix(server.Endpoint, "http://"),
		"AWS_ACCESS_KEY_ID="+server.Access, "AWS_SECRET_ACCESS_KEY="+server.Secret)
	s.run("python3", "-c", "import boto3, os; boto3.client('s3', endpoint_url=os.environ['AWS_ENDPOINT_URL'])"+
		".create_bucket(Bucket='bucket', ObjectLockEnabledForBucket=True)")
	if want := s.run("python3", script); got != want {
		t.Errorf("the gateway answers\n%s\nand MinIO\n%s", got, want)
	}
}
