package endpoint

import (
	"net"
	"strings"
	"testing"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/test/testfiles"
)

const day = 24 * time.Hour

// withCertificate returns c with a new certificate for the hosts, whose validity is given relative to now.
func withCertificate(t *testing.T, c config.S3, from, until time.Duration, hosts string) config.S3 {
	c.TLSCert, c.TLSKey = testfiles.Certificate(t, time.Now().Add(from), time.Now().Add(until), strings.Fields(hosts)...)
	return c
}

func TestClientURL(t *testing.T) {
	for _, tt := range []struct{ listen, domain, hosts, want string }{
		{"0.0.0.0", "", "nas.example.org", "nas.example.org"},
		{"0.0.0.0", "s3.example.org", "nas.example.org s3.example.org", "s3.example.org"},
		{"0.0.0.0", "s3.example.org", "*.example.org", "s3.example.org"},
		{"0.0.0.0", "other.example.org", "*.nas.example.org nas.example.org", "nas.example.org"},
		{"::", "", "2001:db8::1", "2001:db8::1"},
		{"192.0.2.1", "", "nas.example.org 192.0.2.1", "192.0.2.1"},
		{"127.0.0.1", "", "nas.example.org localhost", "localhost"},
		{"127.0.0.1", "", "nas.example.org", "nas.example.org"},
		{"0.0.0.0", "", "*.example.org", "127.0.0.1"},
	} {
		c := withCertificate(t, config.S3{Listen: net.JoinHostPort(tt.listen, "9421"), Domain: tt.domain}, -day, 90*day, tt.hosts)
		if got, want := ClientURL(c), "https://"+net.JoinHostPort(tt.want, "9421"); got != want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}

func TestCheckCertificate(t *testing.T) {
	for _, tt := range []struct {
		from, until time.Duration
		hosts       string
		want        string
	}{
		{-60 * day, 30 * day, "nas", ""},
		{-8 * time.Hour, 4 * time.Hour, "nas", ""},
		{-80 * day, 10 * day, "nas", "warning: The S3 gateway's certificate expires on "},
		{-11 * time.Hour, time.Hour, "nas", "warning: The S3 gateway's certificate expires "},
		{-90 * day, -time.Minute, "nas", "error: The S3 gateway is not working: its certificate expired "},
		{day, 90 * day, "nas", "error: The S3 gateway is not working: its certificate is not valid until "},
		{-day, 90 * day, "", "warning: The S3 gateway's certificate covers no address"},
	} {
		got := ""
		for _, p := range CheckCertificate(withCertificate(t, config.S3{Listen: ":9421"}, tt.from, tt.until, tt.hosts)) {
			got += p.Severity.String() + ": " + p.Text
		}
		if !strings.HasPrefix(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestCertificateInStatus(t *testing.T) {
	h := startHost(t)
	install := func(until time.Duration) {
		c := withCertificate(t, config.S3{}, -90*day, until, "nas.example.org")
		testfiles.Must(t, config.Edit(h.path("coffer.toml"), func(s *config.Settings) {
			s.S3.TLSCert, s.S3.TLSKey = c.TLSCert, c.TLSKey
		}))
		testfiles.Must(t, h.Reload())
	}

	install(-day)
	if err := h.runner.Test(t.Context()); err == nil || !strings.Contains(err.Error(), "certificate expired") {
		t.Errorf("the test ends with %v", err)
	}
	h.wantState(daemon.EndpointFailing)
	if all := h.runner.Problems(); len(all) != 1 || all[0].Kind != problem.Certificate || all[0].Severity != problem.Error {
		t.Errorf("got the problems %+v", all)
	}

	install(90 * day)
	testfiles.Must(t, h.runner.Test(t.Context()))
	cert := h.wantState(daemon.EndpointWorking).Certificate
	if cert.Host != "nas.example.org" || h.runner.URL() != "https://nas.example.org:1" || len(h.runner.Problems()) > 0 {
		t.Errorf("the gateway at %s has the certificate %+v and the problems %+v", h.runner.URL(), cert, h.runner.Problems())
	}
	if got := h.gauge("coffer_s3_certificate_expiry_timestamp_seconds", ""); int64(got) != cert.Expires.Unix() {
		t.Errorf("the metric is %f, want %v", got, cert.Expires)
	}
}
