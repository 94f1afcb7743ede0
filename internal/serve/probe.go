package serve

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"
)

// The paths of the health probes, which follow Prometheus. "-" cannot be the name of an S3 bucket.
const (
	HealthyPath = "/-/healthy" // liveness: the process answers
	ReadyPath   = "/-/ready"   // readiness: it can serve its clients
)

// IsProbe reports whether r is a health probe, which [AnswerProbe] handles.
func IsProbe(r *http.Request) bool {
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	return isRead && (r.URL.Path == HealthyPath || r.URL.Path == ReadyPath)
}

// AnswerProbe answers a health probe with status 200, or with 503 if it asks for readiness and ready returns false. Probes
// need no credentials, so the response gives no reason.
func AnswerProbe(w http.ResponseWriter, r *http.Request, ready func(context.Context) bool) {
	status := http.StatusOK
	if r.URL.Path == ReadyPath && !ready(r.Context()) {
		status = http.StatusServiceUnavailable
	}
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, http.StatusText(status), status)
}

// probeTimeout is shorter than the 30 seconds after which Docker abandons a health check without a message.
const probeTimeout = 20 * time.Second

// Probe returns nil if the server on this machine that listens at the given address is ready. It does not verify the
// server's certificate, which need not cover a local address, so it must never send a secret.
func Probe(ctx context.Context, listen string, useTLS bool) error {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return err
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	scheme := "http://"
	if useTLS {
		scheme = "https://"
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+net.JoinHostPort(host, port)+ReadyPath, nil)
	if err != nil {
		return err
	}
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	response, err := (&http.Client{Transport: transport, Timeout: probeTimeout}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", request.URL, response.Status)
	}
	return nil
}
