package proxy

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"coffer/proxy/s3"
)

const maxKey = 1024 // bytes in the key of an object

// operation is one action of S3.
type operation struct {
	name   string
	write  bool // needs the right to write
	body   bool // the handler reads the body; without this, a request with a body is refused
	proof  bool // a success proves that the storage works; see [Proxy.report]
	handle handler
}

// handler answers a request that is verified and authorized.
type handler func(*Proxy, http.ResponseWriter, *request) error

// reads returns an operation that changes nothing.
func reads(name string, handle handler) *operation {
	return &operation{name: name, handle: handle}
}

// writes returns an operation that changes something, and has no body.
func writes(name string, handle handler) *operation {
	return &operation{name: name, write: true, handle: handle}
}

// receives returns an operation that changes something. Its handler must read the body to the end.
func receives(name string, handle handler) *operation {
	return &operation{name: name, write: true, body: true, handle: handle}
}

// withProof marks an operation that succeeds only after the storage has stored or returned data.
func (op *operation) withProof() *operation {
	op.proof = true
	return op
}

// The levels of a path.
const (
	onService = "/"
	onBucket  = "/bucket"
	onObject  = "/bucket/key"
)

// routes are the operations by method, level and the query parameter that selects them.
var routes = map[string]*operation{
	"GET " + onService: reads("ListBuckets", (*Proxy).listBuckets),

	"PUT " + onBucket:                 receives("CreateBucket", (*Proxy).createBucket).withProof(),
	"HEAD " + onBucket:                reads("HeadBucket", (*Proxy).headBucket),
	"DELETE " + onBucket:              writes("DeleteBucket", (*Proxy).deleteBucket),
	"POST " + onBucket:                receives("PostObject", (*Proxy).postObject).withProof(),
	"GET " + onBucket:                 reads("ListObjects", (*Proxy).listObjects),
	"GET " + onBucket + "?list-type":  reads("ListObjectsV2", (*Proxy).listObjectsV2),
	"GET " + onBucket + "?versions":   reads("ListObjectVersions", (*Proxy).listVersions),
	"GET " + onBucket + "?uploads":    reads("ListMultipartUploads", (*Proxy).listUploads),
	"POST " + onBucket + "?delete":    receives("DeleteObjects", (*Proxy).deleteObjects),
	"GET " + onBucket + "?location":   reads("GetBucketLocation", (*Proxy).getBucketLocation),
	"GET " + onBucket + "?versioning": reads("GetBucketVersioning", (*Proxy).getBucketVersioning),
	"PUT " + onBucket + "?versioning": receives("PutBucketVersioning", (*Proxy).putBucketVersioning),
	"GET " + onBucket + "?acl":        reads("GetBucketAcl", (*Proxy).getACL),
	"PUT " + onBucket + "?acl":        receives("PutBucketAcl", (*Proxy).putACL),
	"GET " + onBucket + "?cors":       reads("GetBucketCors", (*Proxy).getCORS),
	"GET " + onBucket + "?tagging":    reads("GetBucketTagging", (*Proxy).getBucketTagging),
	"PUT " + onBucket + "?tagging":    receives("PutBucketTagging", (*Proxy).putBucketTagging),
	"DELETE " + onBucket + "?tagging": writes("DeleteBucketTagging", (*Proxy).deleteBucketTagging),

	"GET " + onObject:                  reads("GetObject", (*Proxy).getObject).withProof(),
	"GET " + onObject + "?partNumber":  reads("GetObject", (*Proxy).getObject).withProof(),
	"HEAD " + onObject:                 reads("HeadObject", (*Proxy).getObject),
	"HEAD " + onObject + "?partNumber": reads("HeadObject", (*Proxy).getObject),
	"PUT " + onObject:                  receives("PutObject", (*Proxy).putObject).withProof(),
	"DELETE " + onObject:               writes("DeleteObject", (*Proxy).deleteObject),
	"GET " + onObject + "?attributes":  reads("GetObjectAttributes", (*Proxy).getAttributes),
	"GET " + onObject + "?acl":         reads("GetObjectAcl", (*Proxy).getACL),
	"PUT " + onObject + "?acl":         receives("PutObjectAcl", (*Proxy).putACL),
	"GET " + onObject + "?tagging":     reads("GetObjectTagging", (*Proxy).getTagging),
	"PUT " + onObject + "?tagging":     receives("PutObjectTagging", (*Proxy).putTagging),
	"DELETE " + onObject + "?tagging":  writes("DeleteObjectTagging", (*Proxy).deleteTagging),
	"POST " + onObject + "?uploads":    writes("CreateMultipartUpload", (*Proxy).createUpload),
	"PUT " + onObject + "?uploadId":    receives("UploadPart", (*Proxy).uploadPart),
	"POST " + onObject + "?uploadId":   receives("CompleteMultipartUpload", (*Proxy).completeUpload).withProof(),
	"DELETE " + onObject + "?uploadId": writes("AbortMultipartUpload", (*Proxy).abortUpload),
	"GET " + onObject + "?uploadId":    reads("ListParts", (*Proxy).listParts),
}

// copies are the operations that the header X-Amz-Copy-Source selects, by the operation without this header.
var copies = map[string]*operation{
	"PutObject":  writes("CopyObject", (*Proxy).copyObject).withProof(),
	"UploadPart": writes("UploadPartCopy", (*Proxy).uploadPartCopy),
}

// subresources are the query parameters that select an operation, in the order in which they are checked. If routes has
// no entry for the method, the level and the parameter, the gateway answers that the operation is not implemented.
//
// All levels share the list. Otherwise, a request for an object that arrives at the level of a bucket could delete this
// bucket.
var subresources = []string{
	"abac", "accelerate", "acl", "analytics", "annotation", "append", "attributes", "cors", "delete", "encryption",
	"intelligent-tiering", "inventory", "legal-hold", "lifecycle", "location", "logging", "metadataConfiguration",
	"metadataInventoryTable", "metadataJournalTable", "metadataTable", "metrics", "notification", "object-lock",
	"ownershipControls", "policy", "policyStatus", "publicAccessBlock", "renameObject", "replication", "requestPayment",
	"restore", "retention", "select", "session", "tagging", "torrent", "uploads", "versioning", "versions", "website",
	"uploadId", "partNumber", "list-type",
}

// route finds the bucket, the key and the operation of a request. The bucket is in the path, or the host name is
// BUCKET.DOMAIN or BUCKET.localhost.
func (rq *request) route(domain string) (err error) {
	// URL.Query would ignore malformed parameters.
	rq.query, err = url.ParseQuery(rq.URL.RawQuery)
	if err != nil {
		return s3.ErrInvalidURI.WithCause(err)
	}

	resource := strings.TrimPrefix(rq.URL.Path, "/")
	if bucket := bucketInHost(rq.hostname(), domain); bucket != "" {
		resource = bucket + "/" + resource
	}
	rq.bucket, rq.key, _ = strings.Cut(resource, "/")
	level := onObject
	switch {
	case rq.bucket == "" && rq.key == "":
		level = onService
	case rq.bucket == "":
		return s3.ErrInvalidBucketName
	case rq.key == "":
		level = onBucket
	}

	wanted := rq.Method + " " + level
	if i := slices.IndexFunc(subresources, rq.query.Has); i >= 0 {
		wanted += "?" + subresources[i]
	}
	switch {
	case routes[wanted] != nil:
		rq.op = routes[wanted]
		return checkKey(rq.key)
	case level == onService:
		return s3.ErrNotImplemented.WithMessage("The operation %q is not implemented. %s", wanted, hostHint)
	}
	return s3.ErrNotImplemented.WithMessage("The operation %q is not implemented.", wanted)
}

// checkKey refuses the keys that S3 refuses: those that are too long, not UTF-8, or leave the bucket by "..". A key is
// no file name, so the rules are the same on all operating systems.
func checkKey(key string) error {
	if len(key) > maxKey {
		return s3.ErrKeyTooLong
	}

	first, _, _ := strings.Cut(path.Clean(strings.TrimLeft(key, "/")), "/")
	if !utf8.ValidString(key) || first == ".." {
		return s3.ErrInvalidURI
	}
	return nil
}
