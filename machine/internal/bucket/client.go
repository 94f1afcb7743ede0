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

	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/internal/secret"
	"coffer/internal/serve"
)

// client is an S3 client for one bucket of this machine's endpoint.
type client struct {
	*minio.Client
	transport http.RoundTripper
	bucket    string
	exists    bool
}

// connect returns a client with the first access key that may read the bucket, or with write, also change it.
func connect(ctx context.Context, g config.S3, bucket string, write bool) (*client, error) {
	address, err := url.Parse(g.URL())
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute}
	if g.TLSCert != "" {
		transport.TLSClientConfig = pinned(g.TLSCert)
	} else if runtime.GOOS == "linux" {
		transport.DialContext = dialOwn
	}
	for _, k := range g.Keys {
		if write && k.Rights == "read" {
			continue
		}
		key, err := secret.Read(k.SecretFile)
		if err != nil {
			return nil, fmt.Errorf("secret of access key %s: %w", k.AccessKey, err)
		}
		c := &client{transport: transport, bucket: bucket}
		c.Client, err = minio.New(address.Host, &minio.Options{
			Creds: credentials.NewStaticV4(k.AccessKey, key, ""), Region: g.Region, Secure: g.TLSCert != "",
			Transport: transport, BucketLookup: minio.BucketLookupPath,
		})
		if err == nil {
			c.exists, err = c.BucketExists(ctx, bucket)
		}
		if err == nil {
			return c, nil
		}
		if minio.ToErrorResponse(err).StatusCode != http.StatusForbidden {
			err = fmt.Errorf("asking the S3 endpoint for bucket %q: %w", bucket, err)
			return nil, errhint.With(err, "The service must run. To see why it does not answer: coffer status")
		}
	}
	err = fmt.Errorf("no access key of the S3 endpoint opens bucket %q", bucket)
	return nil, errhint.With(err, "coffer s3 key add --bucket "+bucket)
}

// dialOwn connects only to a program of this user. While the service is stopped, another user can open its port. He
// must neither receive the objects of a restore, nor put his own into a backup.
func dialOwn(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // minio-go tries again
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	for wait := time.Millisecond; ctx.Err() == nil; wait = min(2*wait, time.Second) {
		switch owner := serve.Owner(c.LocalAddr().String(), c.RemoteAddr().String()); owner {
		case strconv.Itoa(os.Geteuid()):
			return c, nil
		case "": // not accepted yet
			time.Sleep(wait)
		default:
			c.Close()
			return nil, fmt.Errorf("the program at %s belongs to another user (ID %s)", address, owner)
		}
	}
	c.Close()
	return nil, fmt.Errorf("no program of yours answers at %s: %w", address, ctx.Err())
}

// pinned accepts only the certificates in a PEM file. The usual check would fail, because the certificate
// names the machine as other machines know it.
func pinned(file string) *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) error {
		text, err := os.ReadFile(file)
		for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
			if bytes.Equal(block.Bytes, s.PeerCertificates[0].Raw) {
				return nil
			}
		}
		return errors.Join(fmt.Errorf("the server does not have the certificate in %s", file), err)
	}}
}

// reading returns the options of a GET or HEAD. They replace the header Expires, because minio-go refuses an object
// with the common value "0". So backups do not keep this header.
func reading() (o minio.GetObjectOptions) {
	o.SetReqParam("response-expires", "Thu, 01 Jan 1970 00:00:00 GMT")
	return o
}
