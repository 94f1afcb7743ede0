package proxy

import (
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

// logRequest counts and logs a response. failure is nil if the request has succeeded.
func (e *Endpoint) logRequest(rq *request, took time.Duration, failure *s3.Error) {
	rec := rq.response
	bucket := e.existingBucket(rq, failure)
	e.metrics.request(rq, bucket, took, failure)
	e.traffic.count(rq, bucket, failure)

	line := e.log.Check(logLevel(rq, failure), "request")
	if line == nil {
		return
	}
	fields := append(make([]zap.Field, 0, 10),
		zap.String("id", rq.id), zap.String("operation", rq.op.name), zap.Int("status", rec.status),
		zap.Int64("sent", rec.sent), zap.Duration("took", took), zap.String("client", rq.RemoteAddr),
	)

	if address, ok := e.forwardedAddress(rq.Request); ok {
		fields = append(fields, zap.Stringer("forwarded_for", address))
	}
	if rq.accessKey != nil {
		fields = append(fields, zap.String("access_key", rq.accessKey.ID))
	}

	if bucket != "" {
		fields = append(fields, zap.String("bucket", bucket))
	}
	if d := rq.deletions; d != nil {
		fields = append(fields, zap.Int("deleted", len(d.deleted)), zap.Int("failed", d.failed))
	}
	if e.config.LogNames {
		fields = appendNames(fields, rq)
	}

	if failure != nil {
		fields = append(fields, zap.String("code", failure.Code))
	}
	if failure != nil && isOurFault(failure) {
		fields = append(fields, zap.Error(failure))
	}
	line.Write(fields...)
}

// existingBucket returns the bucket of an answered request, or "" unless that is known to exist. Any other name must stay out of
// the log and the metrics: anyone can invent it, and with an unknown domain it is the start of an object's key.
func (e *Endpoint) existingBucket(rq *request, failure *s3.Error) (name string) {
	if rq.bucket == "" || rq.bucketSettings != nil || failure == nil {
		return rq.bucket
	}
	e.ifOpen(func(s *objects.Store) {
		if _, err := s.Bucket(rq.bucket); err == nil {
			name = rq.bucket
		}
	})
	return name
}

// bulkDeletion is the outcome of DeleteObjects.
type bulkDeletion struct {
	deleted []string // keys
	failed  int
}

func (d *bulkDeletion) add(key string, err error) {
	if err != nil {
		d.failed++
		return
	}
	d.deleted = append(d.deleted, key)
}

// appendNames adds the names of the objects that rq concerns.
func appendNames(fields []zap.Field, rq *request) []zap.Field {
	add := func(name, value string) {
		if value != "" {
			fields = append(fields, zap.String(name, value))
		}
	}
	add("object", rq.key)
	add("version", rq.query.Get("versionId"))
	add("source", rq.Header.Get("X-Amz-Copy-Source"))
	if rq.deletions != nil {
		fields = append(fields, zap.Strings("objects", rq.deletions.deleted))
	}
	return fields
}

const forwardedFor = "X-Forwarded-For"

// forwardedAddress returns the client's address if r has come through [Config.TrustedProxies]. Each proxy appends the address
// of its peer to the header, so everything before the last untrusted address may be forged.
func (e *Endpoint) forwardedAddress(r *http.Request) (client netip.Addr, ok bool) {
	if len(e.config.TrustedProxies) == 0 {
		return client, false
	}

	client = parseAddress(r.RemoteAddr)
	for _, hop := range slices.Backward(s3.SplitList(strings.Join(r.Header[forwardedFor], ","))) {
		if !slices.ContainsFunc(e.config.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(client) }) {
			break
		}
		client = parseAddress(hop)
		ok = client.IsValid()
	}
	return client, ok
}

// parseAddress returns the IP address in s, which may have a port, or the zero value.
func parseAddress(s string) netip.Addr {
	address, err := netip.ParseAddr(s)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(s)
		address = withPort.Addr()
	}
	return address.Unmap().WithZone("")
}

// logAccess logs how the access keys have changed. before is nil when the gateway starts.
func (e *Endpoint) logAccess(before, after map[string]AccessKey) {
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if _, kept := after[id]; !kept {
			e.log.Info("access key removed", zap.String("access_key", id))
		}
	}

	for _, id := range slices.Sorted(maps.Keys(after)) {
		k := after[id]
		old, existed := before[id]
		fields := []zap.Field{zap.String("access_key", id), zap.Strings("buckets", k.Buckets), zap.String("rights", k.Rights)}
		switch {
		case before == nil:
			e.log.Info("access key loaded", fields...)
		case !existed:
			e.log.Info("access key added", fields...)
		case !k.HasSecretOf(old.Key) || k.Rights != old.Rights || !slices.Equal(k.Buckets, old.Buckets):
			e.log.Info("access key changed", append(fields, zap.Bool("new_secret", !k.HasSecretOf(old.Key)))...)
		}
	}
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
