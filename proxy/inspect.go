package proxy

import (
	"encoding/xml"
	"net/http"

	"coffer/proxy/internal/s3"
)

// Tools such as OpenTofu read all configurations of a bucket. For those that no client can set, the gateway answers as S3 does
// for a bucket that has never had one.

// absentConfiguration defines an operation that always fails with status 404 and the given code.
func absentConfiguration(name, code string) *operation {
	absent := &s3.Error{Code: code, Status: http.StatusNotFound, Message: "The bucket has no such configuration."}
	return readOp(name, func(*Endpoint, http.ResponseWriter, *request) error { return absent })
}

// fixedConfiguration defines an operation that always returns the element root with the given XML in it.
func fixedConfiguration(name, root, content string) *operation {
	return readOp(name, func(_ *Endpoint, w http.ResponseWriter, _ *request) error { return writeElement(w, root, content) })
}

// writeElement sends the element root with the given XML in it as the whole response.
func writeElement(w http.ResponseWriter, root, content string) error {
	return writeXML(w, http.StatusOK, struct {
		XMLName xml.Name
		Content string `xml:",innerxml"`
	}{xmlName(root), content})
}

// defaultEncryption agrees with the header X-Amz-Server-Side-Encryption that every object has.
const defaultEncryption = `<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>` +
	`</ApplyServerSideEncryptionByDefault><BucketKeyEnabled>false</BucketKeyEnabled></Rule>`
