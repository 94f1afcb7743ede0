package serve

import (
	"context"
	"net/http"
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
