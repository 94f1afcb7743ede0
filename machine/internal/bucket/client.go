package bucket

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/internal/action"
	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/internal/errhint"
	"coffer/internal/secret"
	"coffer/internal/serve"
	"coffer/internal/sleep"
	"coffer/internal/textfile"
)

// client is an S3 client for one bucket of this machine's gateway.
type client struct {
	*minio.Client
	transport http.RoundTripper
	closeIdle func() // closes the unused connections
	bucket    string
	exists    bool

	accessKey, secretKey, region string
}

// Values for the write argument of [connect].
const (
	forReading = false
	forWriting = true
)

// connect returns a client with the first access key that the gateway accepts for the bucket. If write is set, it
// skips the keys that may only read.
func connect(ctx context.Context, settings config.S3, bucket string, write bool) (*client, error) {
	address, err := url.Parse(settings.URL())
	if err != nil {
		return nil, err
	}

	// The mark keeps backups out of the statistics of the key that they borrow.
	base := newTransport(settings)
	transport := serve.OwnTransport{Base: base}

	for _, key := range settings.Keys {
		if write && key.Rights == "read" {
			continue
		}
		secretKey, err := secret.Read(key.SecretFile)
		if err != nil {
			return nil, fmt.Errorf("secret of access key %s: %w", key.AccessKey, err)
		}

		c, err := newClient(ctx, address.Host, bucket, &minio.Options{
			Creds:        credentials.NewStaticV4(key.AccessKey, secretKey, ""),
			Region:       settings.Region,
			Secure:       settings.TLSCert != "",
			Transport:    transport,
			BucketLookup: minio.BucketLookupPath,
		})
		if err == nil {
			c.closeIdle = base.CloseIdleConnections
			c.accessKey = key.AccessKey
			c.secretKey = secretKey
			c.region = settings.Region
			return c, nil
		}
		if minio.ToErrorResponse(err).StatusCode != http.StatusForbidden {
			err = fmt.Errorf("asking the S3 gateway for bucket %q: %w", bucket, err)
			return nil, errhint.Do(err, "The service must be running. To check on it", action.ShowStatus)
		}
	}

	err = fmt.Errorf("the S3 gateway has no access key for bucket %q", bucket)
	return nil, errhint.Do(err, "", action.AddBucketKey.For(bucket))
}

// newClient creates a client and checks whether its bucket exists.
func newClient(ctx context.Context, host, bucket string, options *minio.Options) (*client, error) {
	api, err := minio.New(host, options)
	if err != nil {
		return nil, err
	}
	exists, err := api.BucketExists(ctx, bucket)
	if err != nil {
		return nil, err
	}
	return &client{Client: api, transport: options.Transport, bucket: bucket, exists: exists}, nil
}

// Env replaces the network in a simulation; see package env.
type Env interface {
	Dial(ctx context.Context, address string) (net.Conn, error)
}

// newTransport returns a transport that checks the identity of the gateway: by its certificate, or on Linux by the
// owner of its port.
func newTransport(settings config.S3) *http.Transport {
	transport := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: parallelism, IdleConnTimeout: time.Minute}
	if e, simulated := env.As[Env](); simulated {
		transport.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return e.Dial(ctx, address) }
	} else if settings.TLSCert != "" {
		transport.TLSClientConfig = pinnedTLSConfig(settings.TLSCert)
	} else if runtime.GOOS == "linux" {
		transport.DialContext = dialSameUser
	}
	return transport
}

// dialSameUser connects only if the listening process belongs to the current user. While the service is stopped, another
// user could bind its port to capture restored objects or inject their own into a backup.
func dialSameUser(ctx context.Context, network, address string) (net.Conn, error) {
	// After this time, minio-go tries again.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}

	for try := 0; ctx.Err() == nil; try++ {
		owner := serve.PeerUID(conn.LocalAddr().String(), conn.RemoteAddr().String())
		switch owner {
		case strconv.Itoa(os.Geteuid()):
			return conn, nil
		case "":
			// The program has not accepted the connection yet.
			sleep.For(ctx, sleep.Backoff(time.Millisecond, time.Second, try))
		default:
			conn.Close()
			return nil, fmt.Errorf("the program at %s belongs to another user (ID %s)", address, owner)
		}
	}

	conn.Close()
	return nil, fmt.Errorf("no process owned by you is listening on %s: %w", address, ctx.Err())
}

// pinnedTLSConfig returns a TLS configuration that accepts only the certificates in a PEM file. Normal verification would fail
// because the certificate is issued for the machine's external name.
func pinnedTLSConfig(file string) *tls.Config {
	verify := func(state tls.ConnectionState) error {
		text, err := textfile.Read(file)
		for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
			if bytes.Equal(block.Bytes, state.PeerCertificates[0].Raw) {
				return nil
			}
		}
		return errors.Join(fmt.Errorf("the server does not have the certificate in %s", file), err)
	}
	return &tls.Config{InsecureSkipVerify: true, VerifyConnection: verify}
}
