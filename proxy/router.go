package proxy

import (
	"net/http"
	"net/url"
	"path/filepath"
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
	handle func(*Proxy, http.ResponseWriter, *request) error
}

// The levels of a path.
const (
	onService = "/"
	onBucket  = "/bucket"
	onObject  = "/bucket/key"
)

// routes are the operations by method, level and the query parameter that selects them.
var routes = map[string]*operation{
	"GET " + onService: {"ListBuckets", false, (*Proxy).listBuckets},

	"PUT " + onBucket:                 {"CreateBucket", true, (*Proxy).createBucket},
	"HEAD " + onBucket:                {"HeadBucket", false, (*Proxy).headBucket},
	"DELETE " + onBucket:              {"DeleteBucket", true, (*Proxy).deleteBucket},
	"GET " + onBucket:                 {"ListObjects", false, (*Proxy).listObjects},
	"GET " + onBucket + "?list-type":  {"ListObjectsV2", false, (*Proxy).listObjectsV2},
	"GET " + onBucket + "?versions":   {"ListObjectVersions", false, (*Proxy).listVersions},
	"GET " + onBucket + "?uploads":    {"ListMultipartUploads", false, (*Proxy).listUploads},
	"POST " + onBucket + "?delete":    {"DeleteObjects", true, (*Proxy).deleteObjects},
	"GET " + onBucket + "?location":   {"GetBucketLocation", false, (*Proxy).getBucketLocation},
	"GET " + onBucket + "?versioning": {"GetBucketVersioning", false, (*Proxy).getBucketVersioning},
	"PUT " + onBucket + "?versioning": {"PutBucketVersioning", true, (*Proxy).putBucketVersioning},

	"GET " + onObject:                  {"GetObject", false, (*Proxy).getObject},
	"GET " + onObject + "?partNumber":  {"GetObject", false, (*Proxy).getObject},
	"HEAD " + onObject:                 {"HeadObject", false, (*Proxy).getObject},
	"HEAD " + onObject + "?partNumber": {"HeadObject", false, (*Proxy).getObject},
	"PUT " + onObject:                  {"PutObject", true, (*Proxy).putObject},
	"DELETE " + onObject:               {"DeleteObject", true, (*Proxy).deleteObject},
	"GET " + onObject + "?tagging":     {"GetObjectTagging", false, (*Proxy).getTagging},
	"POST " + onObject + "?uploads":    {"CreateMultipartUpload", true, (*Proxy).createUpload},
	"PUT " + onObject + "?uploadId":    {"UploadPart", true, (*Proxy).uploadPart},
	"POST " + onObject + "?uploadId":   {"CompleteMultipartUpload", true, (*Proxy).completeUpload},
	"DELETE " + onObject + "?uploadId": {"AbortMultipartUpload", true, (*Proxy).abortUpload},
	"GET " + onObject + "?uploadId":    {"ListParts", false, (*Proxy).listParts},
}

// subresource are the query parameters that select an operation, in the order in which they are checked. If routes has
// no entry for the method and the parameter, the gateway answers that the operation is not implemented.
var subresource = map[string][]string{
	onService: nil,
	onBucket: {
		"abac", "accelerate", "acl", "analytics", "cors", "delete", "encryption", "intelligent-tiering", "inventory",
		"lifecycle", "location", "logging", "metadataConfiguration", "metadataInventoryTable", "metadataJournalTable",
		"metadataTable", "metrics", "notification", "object-lock",
		"ownershipControls", "policy", "policyStatus", "publicAccessBlock", "replication", "requestPayment", "session",
		"tagging", "uploads", "versioning", "versions", "website", "list-type",
	},
	onObject: {
		"acl", "annotation", "append", "attributes", "encryption", "legal-hold", "renameObject", "restore", "retention", "select", "tagging", "torrent",
		"uploads", "uploadId", "partNumber",
	},
}

// route finds the bucket, the key and the operation of a request. The bucket is in the path, or the host name is
// BUCKET.localhost.
func (rq *request) route() (err error) {
	if rq.query, err = url.ParseQuery(rq.URL.RawQuery); err != nil { // otherwise, malformed parameters would be ignored
		return s3.ErrInvalidURI.WithCause(err)
	}
	path := strings.TrimPrefix(rq.URL.Path, "/")
	if bucket, ok := strings.CutSuffix(strings.ToLower((&url.URL{Host: rq.Host}).Hostname()), ".localhost"); ok {
		path = bucket + "/" + path
	}
	rq.bucket, rq.key, _ = strings.Cut(path, "/")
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
	if i := slices.IndexFunc(subresource[level], rq.query.Has); i >= 0 {
		wanted += "?" + subresource[level][i]
	}
	if routes[wanted] == nil {
		return s3.ErrNotImplemented.WithMessage("The operation %q is not implemented.", wanted)
	}
	rq.op = routes[wanted]
	return checkKey(rq.key)
}

// checkKey refuses the keys that S3 refuses: those that are too long, not UTF-8, or leave the bucket by "..".
func checkKey(key string) error {
	if len(key) > maxKey {
		return s3.ErrKeyTooLong
	}
	relative := strings.TrimLeft(key, "/")
	if !utf8.ValidString(key) || relative != "" && !filepath.IsLocal(relative) {
		return s3.ErrInvalidURI
	}
	return nil
}
