package proxy

import (
	"cmp"
	"errors"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"coffer/proxy/internal/index"
	"coffer/proxy/internal/s3"
	"coffer/proxy/objects"
)

const (
	defaultRegion = "us-east-1"
	maxBucketPage = 10_000 // buckets in one response, unless the request has no parameters
)

// listBuckets returns a page of the buckets that the access key may use. It accepts any bucket-region, because each bucket
// is served in all regions.
func (e *Endpoint) listBuckets(w http.ResponseWriter, rq *request) error {
	limit, err := bucketPageSize(rq.query)
	if err != nil {
		return err
	}
	after, err := readToken(rq.query.Get("continuation-token"))
	if err != nil {
		return err
	}

	out := s3.BucketList{Owner: rq.accessKey.owner(), Prefix: rq.query.Get("prefix")}
	region := cmp.Or(rq.query.Get("bucket-region"), e.config.Region)
	err = rq.store.Buckets(func(name string, b *index.Bucket) bool {
		if name <= after || !rq.accessKey.MayUse(name) || !strings.HasPrefix(name, out.Prefix) {
			return true
		}
		if len(out.Buckets) == limit {
			out.ContinuationToken = newToken(out.Buckets[limit-1].Name)
			return false
		}
		created := s3.Timestamp(time.Unix(0, b.Created))
		out.Buckets = append(out.Buckets, s3.BucketEntry{Name: name, CreationDate: created, BucketRegion: region})
		return true
	})
	if err != nil {
		return err
	}
	return writeXML(w, http.StatusOK, out)
}

// bucketPageSize returns how many buckets ListBuckets may return. A client that sends none of its parameters may not know
// about pages, so it gets all buckets.
func bucketPageSize(q url.Values) (int, error) {
	if !slices.ContainsFunc([]string{"max-buckets", "continuation-token", "prefix", "bucket-region"}, q.Has) {
		return math.MaxInt, nil
	}
	size, err := readCount(q, "max-buckets", maxBucketPage)
	if err != nil || size < 1 || size > maxBucketPage {
		return 0, s3.ErrInvalidArgument.WithMessage("Argument max-buckets must be an integer between 1 and %d", maxBucketPage)
	}
	return size, nil
}

// createBucket handles CreateBucket. It accepts any region, because the gateway serves them all.
func (e *Endpoint) createBucket(w http.ResponseWriter, rq *request) error {
	var in s3.CreateBucket
	err := readOptionalXML(rq, &in)

	// This may really be a virtual-hosted PutObject for a domain that the gateway does not know.
	if errors.Is(err, s3.ErrMalformedXML) || errors.Is(err, s3.ErrMessageTooLong) {
		return s3.ErrMalformedXML.WithMessage("The request creates a bucket, but its body is not a "+
			"CreateBucketConfiguration. %s", hostHint)
	}
	if err != nil {
		return err
	}
	if err := s3.CheckBucketName(rq.bucket); err != nil {
		return err
	}
	if err := checkRequestedLock(rq); err != nil {
		return err
	}
	tags, err := encodeBucketTags(s3.Tagging{Set: in.Tags})
	if err != nil {
		return err
	}

	err = rq.store.CreateBucket(rq.Context(), rq.bucket, tags)
	if err == nil {
		e.reportBucket(rq)
	}

	// In us-east-1, S3 lets the owner re-create an existing bucket.
	if errors.Is(err, objects.ErrBucketExists) && e.config.Region == defaultRegion {
		rq.fromIndex = true
		err = checkSameTags(rq, tags)
	}
	if err != nil {
		return err
	}

	w.Header().Set("Location", "/"+rq.bucket)
	return nil
}

// reportBucket calls [Config].BucketChanged. It looks the bucket up again, so that the last call is right even if a creation
// and a deletion overtake each other.
func (e *Endpoint) reportBucket(rq *request) {
	if e.config.BucketChanged == nil {
		return
	}

	e.reportingBucket.Lock()
	defer e.reportingBucket.Unlock()
	_, err := rq.store.Bucket(rq.bucket)
	e.config.BucketChanged(rq.bucket, !errors.Is(err, index.ErrNoBucket))
}

// checkSameTags returns [objects.ErrBucketExists] if a client re-creates a bucket with different tags. The request
// would not apply them, so it must not succeed.
func checkSameTags(rq *request, tags string) error {
	existing, err := rq.store.Bucket(rq.bucket)
	if err != nil {
		return err
	}
	if tags != "" && tags != existing.Tags {
		return objects.ErrBucketExists
	}
	return nil
}

func (e *Endpoint) headBucket(w http.ResponseWriter, rq *request) error {
	w.Header().Set("X-Amz-Bucket-Region", e.config.Region)
	return nil
}

func (e *Endpoint) deleteBucket(w http.ResponseWriter, rq *request) error {
	err := rq.store.DeleteBucket(rq.Context(), rq.bucket)
	if err == nil {
		e.reportBucket(rq)
	}
	if errors.Is(err, objects.ErrNotEmpty) && rq.bucketSettings.Versioning != "" {
		return s3.ErrBucketNotEmpty.WithMessage(
			"The bucket you tried to delete is not empty. You must delete all versions in the bucket.")
	}
	return err
}

// getBucketLocation returns the region. Like S3, it returns an empty name for us-east-1.
func (e *Endpoint) getBucketLocation(w http.ResponseWriter, rq *request) error {
	var out s3.Location
	if e.config.Region != defaultRegion {
		out.Location = e.config.Region
	}
	return writeXML(w, http.StatusOK, out)
}

func (e *Endpoint) getBucketVersioning(w http.ResponseWriter, rq *request) error {
	out := s3.Versioning{XMLName: xmlName("VersioningConfiguration"), Status: rq.bucketSettings.Versioning}
	return writeXML(w, http.StatusOK, out)
}

func (e *Endpoint) putBucketVersioning(w http.ResponseWriter, rq *request) error {
	var in s3.Versioning
	if err := readXML(rq, &in); err != nil {
		return err
	}
	if in.Status != "Enabled" && in.Status != "Suspended" {
		return s3.ErrMalformedXML
	}
	if in.MFADelete == "Enabled" {
		return s3.ErrNotImplemented.WithMessage("MFA delete is not implemented.")
	}
	return rq.store.SetVersioning(rq.Context(), rq.bucket, in.Status)
}
