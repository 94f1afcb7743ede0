package proxy

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"coffer/proxy/internal/s3"
	"coffer/proxy/internal/sign"
)

// AccessKey grants an S3 client access to the gateway's objects and nothing else.
type AccessKey struct {
	*sign.Key
	Buckets []string // allowed buckets; "*" at the end of a name matches any ending; empty allows all
	Rights  string   // "read", "write" (default): reads and writes, or "bypass"; see [AccessKey.mayBypass]
}

// NewAccessKey returns the access key with this ID and secret. buckets and rights are the fields of [AccessKey].
func NewAccessKey(id, secret string, buckets []string, rights string) AccessKey {
	return AccessKey{Key: sign.NewKey(id, secret), Buckets: buckets, Rights: rights}
}

// SetAccess replaces the access keys. Without any, nobody has access.
func (e *Endpoint) SetAccess(keys []AccessKey) {
	access := make(map[string]AccessKey, len(keys))
	for _, k := range keys {
		access[k.ID] = k
	}

	var before map[string]AccessKey
	if old := e.access.Swap(&access); old != nil {
		before = *old
	}
	e.logAccess(before, access)
}

// MayUse reports whether the key is valid for a bucket.
func (k *AccessKey) MayUse(bucket string) bool {
	if len(k.Buckets) == 0 {
		return true
	}
	return slices.ContainsFunc(k.Buckets, func(pattern string) bool {
		if prefix, ok := strings.CutSuffix(pattern, "*"); ok {
			return strings.HasPrefix(bucket, prefix)
		}
		return pattern == bucket
	})
}

// owner returns the owner to report in S3 responses, which is always the client's own access key.
func (k *AccessKey) owner() *s3.Owner { return &s3.Owner{ID: k.ID, DisplayName: k.ID} }

// authenticateWithCurrentKeys is like [Endpoint.authenticate], but refuses a key only once the store is open. Until then, the
// access keys may lack the changes of a previous gateway, and clients do not retry a 403.
func (e *Endpoint) authenticateWithCurrentKeys(rq *request) error {
	mayBeOutdated := e.config.Epoch != nil && !e.IsOpen()
	err := e.authenticate(rq)
	lacksRights := err != nil && rq.accessKey != nil
	keyRefused := lacksRights || errors.Is(err, s3.ErrInvalidAccessKey) || errors.Is(err, s3.ErrSignatureMismatch)
	if !mayBeOutdated || !keyRefused {
		return err
	}

	// The fields of a form cannot be read again.
	if !e.awaitOpeningForAnyone(rq.Context()) || rq.op.name == "PostObject" {
		return e.openingResponse()
	}
	rq.accessKey = nil
	return e.authenticate(rq)
}

// authenticate verifies the signature of a request, and the rights of its access key. It does not read the body, except
// for the fields of an upload form.
func (e *Endpoint) authenticate(rq *request) error {
	access := *e.access.Load()
	verifier := &sign.Verifier{Key: func(id string) *sign.Key { return access[id].Key }}
	if rq.bucketInHost {
		verifier.BucketInHost = rq.bucket
	}

	var signed sign.Verified
	var err error
	if rq.op.name == "PostObject" {
		signed, err = e.verifyForm(rq, verifier)
	} else {
		signed, err = verifier.Verify(rq.Request)
	}
	if err != nil {
		return err
	}

	key := access[signed.Key.ID]
	rq.accessKey = &key
	rq.payload = signed.Payload
	if rq.bucket != "" && !key.MayUse(rq.bucket) {
		return s3.ErrAccessDenied.WithMessage("The access key is not valid for bucket '%s'. %s", rq.bucket, hostHint)
	}
	if rq.op.write && key.Rights == "read" {
		return s3.ErrAccessDenied
	}

	completeHeaders(rq.Header, signed.Headers)
	return nil
}

// checkKeyUnchanged refuses a request whose access key has been revoked or edited since its authentication. The request may have
// waited for a takeover, which brings the keys up to date.
func (e *Endpoint) checkKeyUnchanged(rq *request) error {
	used := rq.accessKey
	if used == nil || used.Key == nil {
		return nil
	}
	if now, exists := (*e.access.Load())[used.ID]; !exists || !now.equal(used) {
		return s3.ErrSlowDown.WithMessage("The access key has just changed. Try again.")
	}
	return nil
}

func (k *AccessKey) equal(other *AccessKey) bool {
	return k.Rights == other.Rights && slices.Equal(k.Buckets, other.Buckets) && (k.Key == other.Key || k.HasSecretOf(other.Key))
}

// completeHeaders makes the request headers h match what the client signed. It joins repeated headers with commas,
// and adds any missing signed headers that were sent in the query string or an upload form.
func completeHeaders(h, signed http.Header) {
	// A signature is the same for "a,b" and for two headers "a" and "b".
	for name, values := range h {
		if len(values) > 1 {
			h.Set(name, strings.Join(values, ","))
		}
	}

	for name, values := range signed {
		if len(h.Values(name)) == 0 {
			h[name] = values
		}
	}
}
