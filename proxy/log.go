package proxy

import (
	"net/http"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"coffer/proxy/internal/s3"
)

// logRequest counts and logs a response. failure is nil if the request has succeeded. The line never contains the key of an
// object, and contains the bucket only if the gateway or the backend is at fault.
func (e *Endpoint) logRequest(rq *request, took time.Duration, failure *s3.Error) {
	rec := rq.response
	e.metrics.request(rq.op.name, rec.status, took)
	e.traffic.count(rq, failure)
	if rq.accessKey == nil && failure != nil {
		e.metrics.unauthenticated.WithLabelValues(failure.Code).Inc()
	}

	line := e.log.Check(logLevel(rq, failure), "request")
	if line == nil {
		return
	}
	fields := append(make([]zap.Field, 0, 10),
		zap.String("id", rq.id), zap.String("operation", rq.op.name), zap.Int("status", rec.status),
		zap.Int64("sent", rec.sent), zap.Duration("took", took), zap.String("client", rq.RemoteAddr),
	)
	if rq.accessKey != nil {
		fields = append(fields, zap.String("access_key", rq.accessKey.ID))
	}
	if failure != nil {
		fields = append(fields, zap.String("code", failure.Code))
	}
	if failure != nil && isOurFault(failure) {
		fields = append(fields, zap.Error(failure), zap.String("bucket", rq.bucket))
	}
	line.Write(fields...)
}

// logLevel returns the level of a request's line. The default level records authenticated writes and refusals. It leaves out
// unauthenticated requests, with which anyone could fill the disk, and ordinary reads, which include those of every backup.
func logLevel(rq *request, failure *s3.Error) zapcore.Level {
	switch {
	case rq.accessKey == nil:
		return zap.DebugLevel
	case failure != nil && isOurFault(failure):
		return zap.WarnLevel
	case rq.op.write, failure != nil && isRefusal(failure):
		return zap.InfoLevel
	}
	return zap.DebugLevel
}

// isOurFault reports whether the gateway or the backend has caused a failure, rather than the client.
func isOurFault(failure *s3.Error) bool {
	return (failure.Status >= http.StatusInternalServerError && failure.Cause != nil) || failure.Code == s3.ErrCorrupt.Code
}

// isRefusal reports whether a failed read was refused. The other failures are ordinary answers, such as that an object does
// not exist, or mean that the client has hung up.
func isRefusal(failure *s3.Error) bool {
	switch failure.Status {
	case http.StatusNotModified, http.StatusNotFound, http.StatusPreconditionFailed,
		http.StatusRequestedRangeNotSatisfiable, statusClientClosed:
		return false
	}
	return true
}
