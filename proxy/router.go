package proxy

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"coffer/proxy/internal/s3"
)

const maxKey = 1024 // bytes in the key of an object

// operation is an S3 API operation.
type operation struct {
	name        string
	write       bool // needs the right to write
	hasBody     bool // the handler reads the body; without this, a request with a body is refused
	usesBackend bool // a success proves that the backend works; see [Endpoint.report]
	handle      handler
}

// handler serves a request that has been authenticated and authorized.
type handler func(*Endpoint, http.ResponseWriter, *request) error

// readOp defines a read-only operation.
func readOp(name string, handle handler) *operation {
	return &operation{name: name, handle: handle}
}

// writeOp defines a mutating operation without a request body.
func writeOp(name string, handle handler) *operation {
	return &operation{name: name, write: true, handle: handle}
}

// bodyOp defines a mutating operation whose handler must read the entire request body.
func bodyOp(name string, handle handler) *operation {
	return &operation{name: name, write: true, hasBody: true, handle: handle}
}

// withBackend marks op as an operation that stores or reads backend data, so that its success proves that the backend
// works. It returns op.
func (op *operation) withBackend() *operation {
	op.usesBackend = true
	return op
}

// readsObject reports whether op is one of the two that a public object allows.
func (op *operation) readsObject() bool { return op.name == "GetObject" || op.name == "HeadObject" }

// The levels of a path.
const (
	onService = "/"
	onBucket  = "/bucket"
	onObject  = "/bucket/key"
)

// routes are the operations by method, level and the query parameter that selects them.
var routes = map[string]*operation{
	"GET " + onService: readOp("ListBuckets", (*Endpoint).listBuckets),

	"PUT " + onBucket:                 bodyOp("CreateBucket", (*Endpoint).createBucket).withBackend(),
	"HEAD " + onBucket:                readOp("HeadBucket", (*Endpoint).headBucket),
	"DELETE " + onBucket:              writeOp("DeleteBucket", (*Endpoint).deleteBucket),
	"POST " + onBucket:                bodyOp("PostObject", (*Endpoint).postObject).withBackend(),
	"GET " + onBucket:                 readOp("ListObjects", (*Endpoint).listObjects),
	"GET " + onBucket + "?list-type":  readOp("ListObjectsV2", (*Endpoint).listObjectsV2),
	"GET " + onBucket + "?versions":   readOp("ListObjectVersions", (*Endpoint).listVersions),
	"GET " + onBucket + "?uploads":    readOp("ListMultipartUploads", (*Endpoint).listUploads),
	"POST " + onBucket + "?delete":    bodyOp("DeleteObjects", (*Endpoint).deleteObjects),
	"GET " + onBucket + "?location":   readOp("GetBucketLocation", (*Endpoint).getBucketLocation),
	"GET " + onBucket + "?versioning": readOp("GetBucketVersioning", (*Endpoint).getBucketVersioning),
	"PUT " + onBucket + "?versioning": bodyOp("PutBucketVersioning", (*Endpoint).putBucketVersioning),
	"GET " + onBucket + "?acl":        readOp("GetBucketAcl", (*Endpoint).getBucketACL),
	"PUT " + onBucket + "?acl":        bodyOp("PutBucketAcl", (*Endpoint).putBucketACL),
	"GET " + onBucket + "?cors":       readOp("GetBucketCors", (*Endpoint).getCORS),
	"GET " + onBucket + "?tagging":    readOp("GetBucketTagging", (*Endpoint).getBucketTagging),
	"PUT " + onBucket + "?tagging":    bodyOp("PutBucketTagging", (*Endpoint).putBucketTagging),
	"DELETE " + onBucket + "?tagging": writeOp("DeleteBucketTagging", (*Endpoint).deleteBucketTagging),

	"GET " + onBucket + "?policy":            readOp("GetBucketPolicy", (*Endpoint).getPolicy),
	"PUT " + onBucket + "?policy":            bodyOp("PutBucketPolicy", (*Endpoint).putPolicy),
	"DELETE " + onBucket + "?policy":         writeOp("DeleteBucketPolicy", (*Endpoint).deletePolicy),
	"GET " + onBucket + "?policyStatus":      readOp("GetBucketPolicyStatus", (*Endpoint).getPolicyStatus),
	"GET " + onBucket + "?publicAccessBlock": readOp("GetPublicAccessBlock", (*Endpoint).getPublicAccessBlock),

	"GET " + onBucket + "?lifecycle":    readOp("GetBucketLifecycleConfiguration", (*Endpoint).getLifecycle),
	"PUT " + onBucket + "?lifecycle":    bodyOp("PutBucketLifecycleConfiguration", (*Endpoint).putLifecycle),
	"DELETE " + onBucket + "?lifecycle": writeOp("DeleteBucketLifecycle", (*Endpoint).deleteLifecycle),
	"GET " + onBucket + "?object-lock":  readOp("GetObjectLockConfiguration", (*Endpoint).getLockConfiguration),
	"PUT " + onBucket + "?object-lock":  bodyOp("PutObjectLockConfiguration", (*Endpoint).putLockConfiguration),
	"GET " + onObject + "?retention":    readOp("GetObjectRetention", (*Endpoint).getRetention),
	"PUT " + onObject + "?retention":    bodyOp("PutObjectRetention", (*Endpoint).putRetention),
	"GET " + onObject + "?legal-hold":   readOp("GetObjectLegalHold", (*Endpoint).getLegalHold),
	"PUT " + onObject + "?legal-hold":   bodyOp("PutObjectLegalHold", (*Endpoint).putLegalHold),

	"GET " + onBucket + "?accelerate":        fixedConfiguration("GetBucketAccelerateConfiguration", "AccelerateConfiguration", ""),
	"GET " + onBucket + "?encryption":        fixedConfiguration("GetBucketEncryption", "ServerSideEncryptionConfiguration", defaultEncryption),
	"GET " + onBucket + "?logging":           fixedConfiguration("GetBucketLogging", "BucketLoggingStatus", ""),
	"GET " + onBucket + "?notification":      fixedConfiguration("GetBucketNotificationConfiguration", "NotificationConfiguration", ""),
	"GET " + onBucket + "?requestPayment":    fixedConfiguration("GetBucketRequestPayment", "RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>"),
	"GET " + onBucket + "?ownershipControls": absentConfiguration("GetBucketOwnershipControls", "OwnershipControlsNotFoundError"),
	"GET " + onBucket + "?replication":       absentConfiguration("GetBucketReplication", "ReplicationConfigurationNotFoundError"),
	"GET " + onBucket + "?website":           absentConfiguration("GetBucketWebsite", "NoSuchWebsiteConfiguration"),

	"GET " + onObject:                  readOp("GetObject", (*Endpoint).getObject).withBackend(),
	"GET " + onObject + "?partNumber":  readOp("GetObject", (*Endpoint).getObject).withBackend(),
	"HEAD " + onObject:                 readOp("HeadObject", (*Endpoint).getObject),
	"HEAD " + onObject + "?partNumber": readOp("HeadObject", (*Endpoint).getObject),
	"PUT " + onObject:                  bodyOp("PutObject", (*Endpoint).putObject).withBackend(),
	"DELETE " + onObject:               writeOp("DeleteObject", (*Endpoint).deleteObject),
	"GET " + onObject + "?attributes":  readOp("GetObjectAttributes", (*Endpoint).getAttributes),
	"GET " + onObject + "?acl":         readOp("GetObjectAcl", (*Endpoint).getObjectACL),
	"PUT " + onObject + "?acl":         bodyOp("PutObjectAcl", (*Endpoint).putObjectACL),
	"GET " + onObject + "?tagging":     readOp("GetObjectTagging", (*Endpoint).getTagging),
	"PUT " + onObject + "?tagging":     bodyOp("PutObjectTagging", (*Endpoint).putTagging),
	"DELETE " + onObject + "?tagging":  writeOp("DeleteObjectTagging", (*Endpoint).deleteTagging),
	"POST " + onObject + "?uploads":    writeOp("CreateMultipartUpload", (*Endpoint).createUpload),
	"PUT " + onObject + "?uploadId":    bodyOp("UploadPart", (*Endpoint).uploadPart),
	"POST " + onObject + "?uploadId":   bodyOp("CompleteMultipartUpload", (*Endpoint).completeUpload).withBackend(),
	"DELETE " + onObject + "?uploadId": writeOp("AbortMultipartUpload", (*Endpoint).abortUpload),
	"GET " + onObject + "?uploadId":    readOp("ListParts", (*Endpoint).listParts),
}

// copyOperations maps an operation to the variant that the X-Amz-Copy-Source header selects.
var copyOperations = map[string]*operation{
	"PutObject":  writeOp("CopyObject", (*Endpoint).copyObject).withBackend(),
	"UploadPart": writeOp("UploadPartCopy", (*Endpoint).uploadPartCopy),
}

// subresources lists the query parameters that select an operation, in order of precedence. Combinations that are
// missing from routes are rejected as not implemented.
//
// The list is shared by all levels, because an object request that arrived at the bucket level could otherwise delete
// the bucket.
var subresources = []string{
	"abac", "accelerate", "acl", "analytics", "annotation", "append", "attributes", "cors", "delete", "encryption",
	"intelligent-tiering", "inventory", "legal-hold", "lifecycle", "location", "logging", "metadataConfiguration",
	"metadataInventoryTable", "metadataJournalTable", "metadataTable", "metrics", "notification", "object-lock",
	"ownershipControls", "policy", "policyStatus", "publicAccessBlock", "renameObject", "replication", "requestPayment",
	"restore", "retention", "select", "session", "tagging", "torrent", "uploads", "versioning", "versions", "website",
	"uploadId", "partNumber", "list-type",
}

// route determines the bucket, key and operation of a request. The bucket comes from the path, or from a host name of
// the form BUCKET.DOMAIN or BUCKET.localhost.
func (rq *request) route(domain string) (err error) {
	// URL.Query would ignore malformed parameters.
	rq.query, err = url.ParseQuery(rq.URL.RawQuery)
	if err != nil {
		return s3.ErrInvalidURI.WithCause(err)
	}

	resource := strings.TrimPrefix(rq.URL.Path, "/")
	if bucket := bucketInHost(hostname(rq.Request), domain); bucket != "" {
		resource = bucket + "/" + resource
		rq.bucketInHost = true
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
	if op := routes[wanted]; op != nil {
		rq.op = op
		return checkKey(rq.key)
	}

	if level == onService {
		return s3.ErrNotImplemented.WithMessage("The operation %q is not implemented. %s", wanted, hostHint)
	}
	return s3.ErrNotImplemented.WithMessage("The operation %q is not implemented.", wanted)
}

// checkKey rejects the same keys as S3: those that are too long, are not UTF-8, or escape the bucket with "..". Keys
// are not file names, so the rules do not depend on the operating system.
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
