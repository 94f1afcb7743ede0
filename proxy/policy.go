package proxy

import (
	"fmt"
	"net/http"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
)

// policyGrants reports whether the policy of the named bucket, whose settings are b, lets anyone read key.
func policyGrants(name string, b *index.Bucket, key string) bool {
	if !b.Options.PublicReads || b.Policy == nil {
		return false
	}
	policy, err := s3.ParseBucketPolicy(name, b.Policy)
	return err == nil && policy.Grants(key)
}

// getPolicy returns the policy exactly as the client has sent it.
func (e *Endpoint) getPolicy(w http.ResponseWriter, rq *request) error {
	if rq.bucketSettings.Policy == nil {
		return s3.ErrNoBucketPolicy
	}
	w.Header().Set("Content-Type", "application/json")
	_, err := w.Write(rq.bucketSettings.Policy)
	return err
}

func (e *Endpoint) putPolicy(w http.ResponseWriter, rq *request) error {
	document, err := readDocument(rq)
	if err != nil {
		return err
	}
	if _, err := s3.ParseBucketPolicy(rq.bucket, document); err != nil {
		return err
	}

	// The permission is checked under the bucket's lock, so that the policy cannot outlive a concurrent withdrawal.
	err = rq.store.UpdateBucket(rq.Context(), rq.bucket, func(b *index.Bucket) error {
		if !b.Options.PublicReads {
			return errNotPublic
		}
		b.Policy = document
		return nil
	})
	if err != nil {
		return err
	}

	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (e *Endpoint) deletePolicy(_ http.ResponseWriter, rq *request) error {
	return rq.store.UpdateBucket(rq.Context(), rq.bucket, func(b *index.Bucket) error {
		b.Policy = nil
		return nil
	})
}

// getPolicyStatus reports whether the bucket has a policy, since each one that the gateway accepts is public.
func (e *Endpoint) getPolicyStatus(w http.ResponseWriter, rq *request) error {
	return writeElement(w, "PolicyStatus", fmt.Sprintf("<IsPublic>%t</IsPublic>", rq.bucketSettings.Policy != nil))
}

// getPublicAccessBlock reports the owner's choice, which S3 clients cannot change.
func (e *Endpoint) getPublicAccessBlock(w http.ResponseWriter, rq *request) error {
	const flags = `<BlockPublicAcls>%[1]t</BlockPublicAcls><IgnorePublicAcls>%[1]t</IgnorePublicAcls>` +
		`<BlockPublicPolicy>%[1]t</BlockPublicPolicy><RestrictPublicBuckets>%[1]t</RestrictPublicBuckets>`
	return writeElement(w, "PublicAccessBlockConfiguration", fmt.Sprintf(flags, !rq.bucketSettings.Options.PublicReads))
}
