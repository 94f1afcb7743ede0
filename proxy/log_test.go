package proxy

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/test/faulty"
	"coffer/test/testfiles"
)

// The default level has a line for each authenticated write and refusal, which says who has asked but not for which object.
func TestRequestLog(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	registry := prometheus.NewRegistry()
	w, faults := newFaultyBucket(t, func(c *Config) {
		c.Log = zap.New(core)
		c.Metrics = registry
		c.Access[0].Buckets = []string{"bucket"}
	})

	// expect calls the handler itself, because a client may have its response before the line is written.
	expect := func(method, target, access, want string) {
		t.Helper()
		path, query, _ := strings.Cut(target, "?")
		r := w.request(testRequest{method: method, path: path, query: query})
		w.sign(r)
		r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), testAccess, access, 1))
		r.RemoteAddr = "203.0.113.7:4711"
		r.RequestURI = target
		r.Header.Set("Content-Length", "0")
		logs.TakeAll()
		w.endpoint.ServeHTTP(httptest.NewRecorder(), r)

		got := ""
		for _, line := range logs.FilterMessage("request").All() {
			f := line.ContextMap()
			got += fmt.Sprint(line.Level, " ", f["operation"], " ", f["status"])
			if strings.HasPrefix(path, "/bucket") != (f["bucket"] == "bucket") {
				t.Errorf("%s %s logs the bucket %v", method, target, f["bucket"])
			}
			if f["access_key"] != testAccess || f["client"] != r.RemoteAddr || strings.Contains(fmt.Sprint(f), "canary") {
				t.Errorf("%s %s logs %v", method, target, f)
			}
		}
		if got != want {
			t.Errorf("%s %s logs %q, want %q", method, target, got, want)
		}
	}

	expect("PUT", "/bucket/canary", testAccess, "info PutObject 200")
	expect("DELETE", "/bucket/canary2", testAccess, "info DeleteObject 204")
	expect("GET", "/other/canary", testAccess, "info GetObject 403")
	expect("GET", "/bucket?analytics=", testAccess, "info Unknown 501")
	expect("GET", "/bucket/canary", testAccess, "")
	expect("HEAD", "/bucket/canary2", testAccess, "")
	expect("GET", "/bucket?prefix=canary", testAccess, "")
	expect("PUT", "/bucket/canary", "STRANGER", "")
	expect("GET", "/bucket?analytics=", "STRANGER", "")
	expect("GET", "/-/ready", "STRANGER", "")
	faults.Add(faulty.Fault{Op: faulty.Get, Err: errors.New("broken")})
	expect("GET", "/bucket/canary", testAccess, "warn GetObject 500")

	if got := counters(t, registry, "unauthenticated_requests_total"); got != "InvalidAccessKeyId 1\nNotImplemented 1\n" {
		t.Errorf("the metric counts\n%s", got)
	}
}

// counters returns the labels and the value of each series of a counter.
func counters(t *testing.T, registry *prometheus.Registry, name string) (lines string) {
	families, err := registry.Gather()
	testfiles.Must(t, err)
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, m := range family.GetMetric() {
			for _, label := range m.GetLabel() {
				lines += label.GetValue() + " "
			}
			lines += fmt.Sprintln(m.GetCounter().GetValue())
		}
	}
	return lines
}

func TestMetricsCountByBucket(t *testing.T) {
	registry := prometheus.NewRegistry()
	w := newBucket(t, func(c *Config) { c.Metrics = registry })
	w.must(testRequest{method: "PUT", path: "/bucket/key"}, 200)
	w.must(testRequest{method: "GET", path: "/invented/key"}, 404)
	w.must(testRequest{method: "PUT", path: "/brief"}, 200)
	w.must(testRequest{method: "DELETE", path: "/brief"}, 204)
	w.unsigned("PUT", "/bucket/key", "")
	w.endpoint.stop() // waits for the requests
	if got := counters(t, registry, "bucket_requests_total"); got != "bucket 200 2\nbucket 403 1\n" {
		t.Errorf("the metric counts\n%s", got)
	}
}

func TestLogOfBulkDeletion(t *testing.T) {
	for logNames, want := range map[bool]string{false: "bucket 2 1 <nil> <nil>", true: "bucket 2 1 [a b] a"} {
		core, logs := observer.New(zap.InfoLevel)
		w := newBucket(t, func(c *Config) {
			c.Log = zap.New(core)
			c.LogNames = logNames
		})
		w.must(testRequest{method: "PUT", path: "/bucket/a"}, 200)
		list := "<Delete><Object><Key>a</Key></Object><Object><Key>b</Key></Object><Object/></Delete>"
		w.must(testRequest{method: "POST", path: "/bucket", query: "delete", body: []byte(list)}, 200)
		w.endpoint.stop()

		line := func(operation string) map[string]any {
			return logs.FilterField(zap.String("operation", operation)).All()[0].ContextMap()
		}
		f := line("DeleteObjects")
		if got := fmt.Sprintln(f["bucket"], f["deleted"], f["failed"], f["objects"], line("PutObject")["object"]); got != want+"\n" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLogOfAccessKeys(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	e := &Endpoint{log: zap.New(core)}
	key := func(id, secret, rights string) AccessKey { return NewAccessKey(id, "canary"+secret, nil, rights) }
	e.SetAccess([]AccessKey{key("kept", "", ""), key("gone", "", ""), key("rotated", "", ""), key("limited", "", "")})
	logs.TakeAll()
	e.SetAccess([]AccessKey{key("kept", "", ""), key("new", "", ""), key("rotated", "2", ""), key("limited", "", "read")})

	got := ""
	for _, line := range logs.All() {
		got += fmt.Sprintln(line.Message, line.ContextMap()["access_key"])
		if strings.Contains(fmt.Sprint(line.ContextMap()), "canary") {
			t.Errorf("the log has a secret: %v", line.ContextMap())
		}
	}
	want := "access key removed gone\naccess key changed limited\naccess key added new\naccess key changed rotated\n"
	if got != want {
		t.Errorf("got\n%s", got)
	}
}

func TestForwardedAddress(t *testing.T) {
	e := &Endpoint{config: Config{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}}
	for _, tt := range []struct{ peer, header, want string }{
		{"10.0.0.1:1", "203.0.113.7", "203.0.113.7"},
		{"10.0.0.1:1", "198.51.100.1, 203.0.113.7, 10.0.0.2", "203.0.113.7"},
		{"[::ffff:10.0.0.1]:1", "[2001:db8::1]:80", "2001:db8::1"},
		{"10.0.0.1:1", "203.0.113.7, nonsense", ""},
		{"10.0.0.1:1", "", ""},
		{"192.0.2.1:1", "203.0.113.7", ""},
	} {
		got := ""
		if address, ok := e.forwardedAddress(&http.Request{RemoteAddr: tt.peer, Header: header(forwardedFor, tt.header)}); ok {
			got = address.String()
		}
		if got != tt.want {
			t.Errorf("%q from %s: got %q, want %q", tt.header, tt.peer, got, tt.want)
		}
	}
}
