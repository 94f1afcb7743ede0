package s3

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"go.uber.org/zap"

	"coffer/internal/limit"
	"coffer/internal/metric"
)

// Config describes an S3 bucket and how to reach it.
type Config struct {
	Endpoint string // https://HOST[:PORT], or http:// without TLS
	Bucket   string // must exist, unless Create is set
	Prefix   string // precedes every name; usually ends with "/"
	Region   string // if empty, the service is asked for it
	Class    string // storage class of new objects; empty selects the service's default
	CAFile   string // PEM file with the only authorities to trust; "": the authorities that the system trusts
	Create   bool   // the function Open creates the bucket if it does not exist

	// The access key. If these fields are empty, it comes from the files (one line each), from
	// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or from ~/.aws/credentials,
	// in this order.
	AccessKey     string
	SecretKey     Secret
	AccessKeyFile string
	SecretKeyFile string
	SessionToken  Secret // belongs to AccessKey, if that key is temporary

	IAM bool // get temporary access keys from this EC2 machine, container or pod, instead

	Lock   Lock
	Limits *limit.Limits // limits the bandwidth; nil: no limit

	Timeout time.Duration // a request fails after this time without progress; 0 means 30 s
	Retries int           // number of retries of a failed request; 0 means 5, -1 none

	Transport http.RoundTripper // for tests; nil creates one
	Log       *zap.Logger       // nil logs nothing
	Metrics   metric.Registry   // nil registers nothing
}

// Open returns the backend for c after verifying with a request that the bucket exists and is readable.
func Open(ctx context.Context, c Config) (*Backend, error) {
	b, err := New(c)
	if err != nil {
		return nil, err
	}
	if err := b.check(ctx, c.Create); err != nil {
		return nil, err
	}
	return b, nil
}

// Secret is a string that is redacted when formatted or encoded.
type Secret struct {
	// value is a function because fmt prints only a function's address, whatever the verb.
	value func() string
}

// NewSecret wraps s in a Secret.
func NewSecret(s string) Secret { return Secret{func() string { return s }} }

// Reveal returns the string, or "" for the zero Secret.
func (s Secret) Reveal() string {
	if s.value == nil {
		return ""
	}
	return s.value()
}

// Format writes "s3.Secret(hidden)" for every verb.
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "s3.Secret(hidden)") }

// MarshalText hides the secret.
func (Secret) MarshalText() ([]byte, error) { return []byte("hidden"), nil }
