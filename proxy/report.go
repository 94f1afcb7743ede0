package proxy

import (
	"errors"
	"net/http"

	"coffer/proxy/internal/s3"
)

// Result reports whether the endpoint and its backend handled a request successfully.
type Result struct {
	Write bool  // the request stores data
	Err   error // nil: the backend has done its part
}

// report passes the result of a request to [Config].Report. It skips client errors and responses served from the
// index, which say nothing about the backend's health.
func (e *Endpoint) report(rq *request, err error) {
	if e.config.Report == nil {
		return
	}

	// A status of 5xx without a cause is a deliberate refusal, such as "not implemented".
	failure, failed := errors.AsType[*s3.Error](err)
	ourFault := failed && failure.Status >= http.StatusInternalServerError && failure.Cause != nil
	usedBackend := err == nil && rq.op.usesBackend && !rq.fromIndex
	switch {
	case ourFault:
		e.config.Report(Result{Write: rq.op.write, Err: failure.Cause})
	case usedBackend:
		e.config.Report(Result{Write: rq.op.write})
	}
}
