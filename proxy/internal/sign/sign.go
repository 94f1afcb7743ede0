// Package sign verifies AWS Signature Version 4 in the headers, presigned URLs and upload forms of S3 requests, and
// version 2 in the last two.
//
// [Verifier.Verify] authenticates a request without reading its body. [ChunkReader] then decodes an aws-chunked body
// and verifies the signature of each chunk.
package sign

import (
	"cmp"
	"encoding/hex"
	"net/http"
	"net/url"
	"strings"

	"coffer/proxy/internal/s3"
)

// Key is an access key.
type Key struct {
	ID     string
	secret func() string // a function, because fmt prints only its address
}

// NewKey returns the access key with this ID and secret.
func NewKey(id, secret string) *Key { return &Key{ID: id, secret: func() string { return secret }} }

// HasSecretOf reports whether k and other have the same secret.
func (k *Key) HasSecretOf(other *Key) bool { return k.secret() == other.secret() }

// secretOrDummy returns the secret, or a dummy for a nil Key, so that an unknown access key takes as long to reject as a
// wrong signature.
func (k *Key) secretOrDummy() string {
	if k == nil {
		return "no such access key"
	}
	return k.secret()
}

// PayloadKind says how the body of a request is framed and authenticated.
type PayloadKind int

// The kinds of payloads. Those from SignedChunks on are aws-chunked.
const (
	Unsigned            PayloadKind = iota // plain bytes without a hash
	Hashed                                 // plain bytes with a known SHA-256
	SignedChunks                           // signed chunks
	SignedChunksTrailer                    // signed chunks and a signed trailer
	UnsignedTrailer                        // chunks and a trailer without signatures
)

const unsignedPayload = "UNSIGNED-PAYLOAD"

var payloadKinds = map[string]PayloadKind{
	unsignedPayload:                              Unsigned,
	"STREAMING-AWS4-HMAC-SHA256-PAYLOAD":         SignedChunks,
	"STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER": SignedChunksTrailer,
	"STREAMING-UNSIGNED-PAYLOAD-TRAILER":         UnsignedTrailer,
}

// Payload says how to read the body of a verified request.
type Payload struct {
	Kind   PayloadKind
	SHA256 []byte // of a Hashed payload
	signer *chunkSigner
}

// Chunked reports whether the body needs a [ChunkReader].
func (p Payload) Chunked() bool { return p.Kind >= SignedChunks }

// parsePayload reads the value of x-amz-content-sha256.
func parsePayload(value string) (Payload, error) {
	if kind, ok := payloadKinds[value]; ok {
		return Payload{Kind: kind}, nil
	}
	sum, err := hex.DecodeString(value)
	if err != nil || len(sum) != 32 {
		return Payload{}, s3.ErrInvalidArgument.WithMessage("x-amz-content-sha256 must be a SHA-256 in hex, " +
			"UNSIGNED-PAYLOAD, or the name of a signed or unsigned chunked payload.")
	}
	return Payload{Kind: Hashed, SHA256: sum}, nil
}

// Verifier verifies requests. It accepts a signature for any region.
type Verifier struct {
	Key func(id string) *Key // nil if there is no such key

	// BucketInHost is the bucket that the request's host name selects, if any. Version 2 signs it as a part of the path.
	BucketInHost string
}

// Verified describes a verified request.
type Verified struct {
	Key     *Key
	Payload Payload
	Headers http.Header // signed headers that the query of a presigned URL contains
}

// Verify checks the signature of r, in the header Authorization or in the query of a presigned URL. It returns who
// signed, and how to read the body. The error is an *[s3.Error].
func (v *Verifier) Verify(r *http.Request) (Verified, error) {
	q := r.URL.Query()
	payload := r.Header.Get("X-Amz-Content-Sha256")
	switch {
	case r.Header.Get("Authorization") != "":
		s, err := parseAuthorization(r.Header)
		if err != nil {
			return Verified{}, err
		}
		return v.verifyV4(r, s, payload)
	case isV4URL(q):
		s, err := parsePresigned(q)
		if err != nil {
			return Verified{}, err
		}
		signed, err := v.verifyV4(r, s, cmp.Or(payload, q.Get("X-Amz-Content-Sha256"), unsignedPayload))
		signed.Headers = queryHeaders(q)
		return signed, err
	case isV2URL(q):
		return v.verifyV2URL(r, q)
	}
	return Verified{}, s3.ErrAccessDenied
}

// IsSigned reports whether r claims to have a signature in its headers or its query, which may be invalid.
func IsSigned(r *http.Request) bool {
	if r.Header.Get("Authorization") != "" {
		return true
	}
	q := r.URL.Query()
	return isV4URL(q) || isV2URL(q)
}

func isV4URL(q url.Values) bool {
	return q.Has("X-Amz-Algorithm") || q.Has("X-Amz-Signature") || q.Has("X-Amz-Credential")
}

func isV2URL(q url.Values) bool { return q.Has("AWSAccessKeyId") || q.Has("Signature") }

// emptyCRC32 is the base64-encoded CRC32 of empty input.
const emptyCRC32 = "AAAAAA=="

// queryHeaders converts the x-amz-* parameters of a presigned URL to headers. It skips signature parameters and
// repeated parameters. It also drops the empty-body CRC32 that the AWS SDK for JavaScript adds when it signs a URL.
func queryHeaders(q url.Values) http.Header {
	h := make(http.Header)
	for name, values := range q {
		lower := strings.ToLower(name)
		switch lower {
		case "x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-expires", "x-amz-signedheaders",
			"x-amz-signature", "x-amz-content-sha256":
			// These parameters belong to the signature.
			continue
		}
		if strings.HasPrefix(lower, "x-amz-") && len(values) == 1 {
			h.Set(name, values[0])
		}
	}

	// By default, the AWS SDK for JavaScript computes a CRC32 when it signs a URL, although it has no body yet.
	if h.Get("X-Amz-Checksum-Crc32") == emptyCRC32 {
		h.Del("X-Amz-Checksum-Crc32")
		h.Del("X-Amz-Sdk-Checksum-Algorithm")
	}
	return h
}
