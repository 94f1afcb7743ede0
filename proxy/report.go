package proxy

import (
	"net/http"

	"coffer/proxy/internal/s3"
)

// Result reports whether the gateway and its backend handled a request successfully.
type Result struct {
	Write bool  // the request stores data
	Err   error // nil: the backend has done its part
}

// report passes the result of a request to [Config].Report. It skips client errors and responses served from the
// index, which say nothing about the backend's health. failure is nil if the request has succeeded.
func (e *Endpoint) report(rq *request, failure *s3.Error) {
	if e.config.Report == nil {
		return
	}

	// A status of 5xx without a cause is a deliberate refusal, such as "not implemented".
	ourFault := failure != nil && failure.Status >= http.StatusInternalServerError && failure.Cause != nil
	usedBackend := failure == nil && rq.op.usesBackend && !rq.fromIndex
	switch {
	case ourFault:
		e.config.Report(Result{Write: rq.op.write, Err: failure.Cause})
	case usedBackend:
		e.config.Report(Result{Write: rq.op.write})
	}
}
