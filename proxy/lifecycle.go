package proxy

import (
	"net/http"
	"time"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/lifecycle"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// setTransitionHeader sends Amazon's default, which OpenTofu waits for. It has no effect, because there are no transitions.
func setTransitionHeader(h http.Header) {
	h.Set("X-Amz-Transition-Default-Minimum-Object-Size", "all_storage_classes_128K")
}

func (e *Endpoint) getLifecycle(w http.ResponseWriter, rq *request) error {
	rules, err := rq.bucketSettings.Rules()
	if err != nil {
		return err
	}
	if len(rules) == 0 {
		return s3.ErrNoLifecycle
	}

	setTransitionHeader(w.Header())
	return writeXML(w, http.StatusOK, s3.NewLifecycle(rules))
}

func (e *Endpoint) putLifecycle(w http.ResponseWriter, rq *request) error {
	var in s3.Lifecycle
	if err := readXML(rq, &in); err != nil {
		return err
	}
	rules, err := in.Parse()
	if err != nil {
		return err
	}
	changed, err := rq.store.SetRules(rq.Context(), rq.bucket, rules, rq.accessKey.ID)
	if err != nil {
		return err
	}

	// A prefix is part of the names of objects, so the log leaves the filter out.
	for _, r := range changed {
		e.log.Info("lifecycle rule set", zap.String("bucket", rq.bucket), zap.String("access_key", rq.accessKey.ID),
			zap.Stringer("expires", lifecycle.Rule{Actions: r.Actions}))
	}
	setTransitionHeader(w.Header())
	return nil
}

func (e *Endpoint) deleteLifecycle(_ http.ResponseWriter, rq *request) error {
	_, err := rq.store.SetRules(rq.Context(), rq.bucket, nil, rq.accessKey.ID)
	return err
}

// setExpirationHeader says when o, the current version of the request's key, expires.
func setExpirationHeader(h http.Header, rq *request, o *index.Object) {
	rules, _ := rq.bucketSettings.Rules() // if they cannot be decoded, nothing expires
	if d := rules.ObjectDeadline(rq.key, o.ForRules()); !d.Time.IsZero() {
		h.Set("X-Amz-Expiration", s3.ExpirationHeader(d))
	}
}

// setAbortHeaders says when the upload u is aborted, if a rule covers it. No rule can extend [objects.MaxUploadAge].
func setAbortHeaders(h http.Header, rq *request, u *index.Upload) {
	rules, _ := rq.bucketSettings.Rules() // as above
	started := time.Unix(0, u.Started)
	d := rules.UploadDeadline(rq.key, started)
	if d.Time.IsZero() {
		return
	}

	if latest := started.Add(objects.MaxUploadAge); latest.Before(d.Time) {
		d.Time = latest
	}
	h.Set("X-Amz-Abort-Date", s3.HTTPTime(d.Time))
	h.Set("X-Amz-Abort-Rule-Id", s3.EscapePath(d.RuleID))
}
