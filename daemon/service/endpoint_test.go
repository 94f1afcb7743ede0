package service

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// s3 runs an S3 client. Its environment variables contain the address of the gateway and the access key.
func (m *testMachine) s3(url string, name string, args ...string) (string, error) {
	cmd := m.Command(name, args...)
	cmd.Env = append(cmd.Env, "AWS_ACCESS_KEY_ID=anna", "AWS_SECRET_ACCESS_KEY="+secretKey, "AWS_DEFAULT_REGION=us-east-1",
		"AWS_ENDPOINT_URL="+url, "AWS_EC2_METADATA_DISABLED=true", "AWS_PAGER=", "AWS_MAX_ATTEMPTS=1")
	if strings.HasPrefix(url, "https:") {
		cmd.Env = append(cmd.Env, "AWS_CA_BUNDLE="+m.Path("tls.crt"))
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// mustS3 is like s3, but fails the test after an error.
func (m *testMachine) mustS3(url string, name string, args ...string) string {
	m.t.Helper()
	out, err := m.s3(url, name, args...)
	if err != nil {
		m.t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

// certificate writes a new self-signed certificate for 127.0.0.1, and returns a pool that contains it.
func (m *testMachine) certificate() *x509.CertPool {
	m.t.Helper()
	cert, key := testfiles.Certificate(m.t, time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1")
	text, err := os.ReadFile(cert)
	must(m.t, errors.Join(err, os.Rename(cert, m.Path("tls.crt")), os.Rename(key, m.Path("tls.key"))))
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(text)
	return pool
}

// TestEndpointOverTLS: real clients use TLS and HTTP/2. A new certificate applies without a restart, and an
// incomplete one is ignored.
func TestEndpointOverTLS(t *testing.T) {
	need.Programs(t, "aws")
	m := newTestMachine(t)
	m.config.Folders = nil
	m.config.S3.TLSCert, m.config.S3.TLSKey = m.Path("tls.crt"), m.Path("tls.key")
	m.writeConfig()
	old := m.certificate()
	p := m.start()
	address := p.waitForLog("S3 gateway")["listen"].(string)
	url := "https://" + address
	random := make([]byte, 20<<20)
	rand.Read(random)
	m.Write("big", string(random))
	m.mustS3(url, "aws", "s3", "mb", "s3://bucket")
	m.mustS3(url, "aws", "s3", "cp", "--only-show-errors", m.Path("big"), "s3://bucket/big")
	m.mustS3(url, "aws", "s3", "cp", "--only-show-errors", "s3://bucket/big", m.Path("back"))
	if back, err := os.ReadFile(m.Path("back")); err != nil || !bytes.Equal(back, random) {
		t.Errorf("%d bytes came back, want %d; %v", len(back), len(random), err)
	}

	get := func(pool *x509.CertPool) (*http.Response, error) {
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, ForceAttemptHTTP2: true}
		defer transport.CloseIdleConnections()
		resp, err := (&http.Client{Transport: transport, Timeout: testuser.Timeout}).Get(url + "/bucket/big")
		if err == nil {
			resp.Body.Close()
		}
		return resp, err
	}
	if resp, err := get(old); err != nil || resp.ProtoMajor != 2 || resp.StatusCode != http.StatusForbidden {
		t.Errorf("without a signature: %v, %v", resp, err)
	}
	if resp, err := http.Get("http://" + address + "/"); err == nil && resp.StatusCode != http.StatusBadRequest {
		t.Errorf("plain HTTP: %s", resp.Status)
	}
	fresh := m.certificate()
	p.program.Signal(syscall.SIGHUP)
	p.waitForLog("configuration reloaded")
	if _, err := get(fresh); err != nil {
		t.Errorf("new certificate after SIGHUP: %v", err)
	}
	if _, err := get(old); err == nil {
		t.Error("the old certificate is still used")
	}
	m.Write("tls.key", "no key")
	p.program.Signal(syscall.SIGHUP)
	p.waitForLog("the S3 gateway's settings are invalid; backups continue")
	p.waitForLog("configuration reloaded")
	if _, err := get(fresh); err != nil {
		t.Errorf("the last valid certificate is not used any more: %v", err)
	}
	last := m.certificate()
	p.waitForLog("configuration reloaded")
	if _, err := get(last); err != nil {
		t.Errorf("new certificate without SIGHUP: %v", err)
	}
	m.Write("coffer.toml", "mistake")
	p.program.Signal(syscall.SIGHUP)
	p.waitForLog("configuration was not reloaded")
	last = m.certificate()
	p.program.Signal(syscall.SIGHUP)
	p.waitForLog("configuration was not reloaded")
	if _, err := get(last); err != nil {
		t.Errorf("new certificate while the settings are invalid: %v", err)
	}
	p.stop()
}

// TestBucketAsFolder: a backup saves a bucket, and a restore puts back the objects that the bucket has lost.
func TestBucketAsFolder(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "curl")
	m := newTestMachine(t)
	m.config.Folders = []config.Folder{{Bucket: "photos", ScanOnly: true}}
	m.config.S3.Listen = testuser.FreeAddress(t) // the backup finds the port in the settings
	m.writeConfig()
	p := m.start()
	url := "http://" + p.waitForLog("S3 gateway")["listen"].(string)
	curl := func(args ...string) string {
		t.Helper()
		return m.mustS3(url, "curl", append([]string{"-sS", "--path-as-is", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "anna:" + secretKey,
			"-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"}, args...)...)
	}
	curl("-X", "PUT", url+"/photos")
	keys := []string{"a", "a/b", "a//c"}
	for _, key := range keys {
		curl("-X", "PUT", "--data-binary", "content of "+key, url+"/photos/"+key)
	}
	last, err := p.Backup(t.Context(), daemon.BackupRequest{}, func(daemon.Event) {})
	if err != nil || len(last) != 1 || last[0].Kind != daemon.Saved {
		t.Fatalf("backup: %+v, %v\n%s", last, err, p.program.Log())
	}
	curl("-X", "DELETE", url+"/photos/a")
	curl("-X", "DELETE", url+"/photos/a//c")
	curl("-X", "PUT", "--data-binary", "newer", url+"/photos/a/b")
	var r catalog.RestoreResult
	here, err := machine.Open(m.Path("coffer.toml"), machine.Options{})
	must(t, err)
	cat, err := catalog.Open(t.Context(), here, catalog.Query{})
	if err == nil {
		r, err = cat.Restore(t.Context(), catalog.RestoreOptions{Path: "/s3/photos"})
	}
	must(t, err)
	if r.Bucket.Created != 2 {
		t.Errorf("restored %d objects, want 2", r.Bucket.Created)
	}
	for key, want := range map[string]string{"a": "content of a", "a/b": "newer", "a//c": "content of a//c"} {
		if got := curl(url + "/photos/" + key); got != want {
			t.Errorf("%s contains %q, want %q", key, got, want)
		}
	}
	p.stop()
}

// TestEndpointFollowsSettings: the gateway is turned on, changed and turned off while the service runs.
func TestEndpointFollowsSettings(t *testing.T) {
	need.Programs(t, "aws")
	m := newTestMachine(t)
	on := m.config.S3
	m.config.S3 = config.S3{}
	m.writeConfig()
	p := m.start()
	p.waitForStatus("start", func(st daemon.Status) bool { return st.Endpoint == "" })
	apply := func(g config.S3) {
		m.config.S3 = g
		m.writeConfig()
		if now, err := p.ReloadSettings(t.Context()); err != nil || now.Error != "" {
			t.Fatalf("got %+v, %v", now, err)
		}
	}
	for _, name := range []string{"first", "second"} {
		on.AllowPlain = name == "second" // any change of the settings
		apply(on)
		url := "http://" + p.waitForLog("S3 gateway")["listen"].(string)
		m.mustS3(url, "aws", "s3", "mb", "s3://"+name)
		if got := m.mustS3(url, "aws", "s3", "ls"); !strings.Contains(got, name) {
			t.Errorf("%s settings: buckets %q", name, got)
		}
	}
	apply(config.S3{})
	if st, err := p.Status(t.Context()); err != nil || st.Endpoint != "" {
		t.Errorf("endpoint %q after it was turned off, %v", st.Endpoint, err)
	}
	p.stop()
}

func TestEndpointWithoutStoreFails(t *testing.T) {
	m := newTestMachine(t)
	m.Write("state/s3", "a file in the place of the folder")
	p := m.start()
	p.waitForStatus("the failure", func(st daemon.Status) bool {
		listed := slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Kind == problem.Endpoint })
		return listed && st.EndpointHealth.State == daemon.EndpointFailing
	})
	if p.TestEndpoint(t.Context()) == nil {
		t.Error("the gateway has passed its test")
	}

	must(t, os.Remove(m.Path("state/s3")))
	must(t, p.TestEndpoint(t.Context()))
	p.waitForStatus("the gateway", func(st daemon.Status) bool { return st.EndpointHealth.State == daemon.EndpointWorking })
	p.stop()
}
