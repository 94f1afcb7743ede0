package proxy

import (
	"errors"
	"fmt"
	"net/http/httptest"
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
	expect("GET", "/bucket?policy=", testAccess, "info Unknown 501")
	expect("GET", "/bucket/canary", testAccess, "")
	expect("HEAD", "/bucket/canary2", testAccess, "")
	expect("GET", "/bucket?prefix=canary", testAccess, "")
	expect("PUT", "/bucket/canary", "STRANGER", "")
	expect("GET", "/bucket?policy=", "STRANGER", "")
	expect("GET", "/-/ready", "STRANGER", "")
	faults.Add(faulty.Fault{Op: faulty.Get, Err: errors.New("broken")})
	expect("GET", "/bucket/canary", testAccess, "warn GetObject 500")

	families, err := registry.Gather()
	testfiles.Must(t, err)
	counted := ""
	for _, family := range families {
		if family.GetName() != "unauthenticated_requests_total" {
			continue
		}
		for _, m := range family.GetMetric() {
			counted += fmt.Sprintln(m.GetLabel()[0].GetValue(), m.GetCounter().GetValue())
		}
	}
	if counted != "InvalidAccessKeyId 1\nNotImplemented 1\n" {
		t.Errorf("the metric counts\n%s", counted)
	}
}
