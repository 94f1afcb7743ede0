package machine

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"coffer/internal/config"
	"coffer/internal/durable"
	"coffer/internal/errhint"
	"coffer/internal/textfile"
	"coffer/upstream"
	"coffer/upstream/open"
	"coffer/upstream/s3"
)

// UseAccessKeys tests an access key against the bucket t with [TryAccessKeys] and saves it if it works. It uploads the large
// object only if large is set.
func UseAccessKeys(ctx context.Context, file string, t *config.Target, access, secret string, large bool) (mayDelete bool, err error) {
	resolved := *t
	if t.CAFile != "" {
		if resolved.CAFile, err = config.Expand(filepath.Dir(file), t.CAFile); err != nil {
			return false, err
		}
	}
	if mayDelete, err = tryAccessKeys(ctx, resolved, access, secret, large); err != nil {
		return false, err
	}
	return mayDelete, SaveAccessKeys(file, t, access, secret)
}

// The extensions of the files that [SaveAccessKeys] writes.
const (
	accessKeySuffix = ".access-key"
	secretKeySuffix = ".secret-key"
)

// SaveAccessKeys writes a bucket's access key to files next to the given configuration file and records their paths
// in t. Files are needed because the service cannot see a terminal's environment variables.
func SaveAccessKeys(file string, t *config.Target, access, secret string) error {
	// The files are named after the address, because the name of t may still change, and another target may have it.
	at, _ := t.Location()
	sum := sha256.Sum256([]byte(t.URL))
	name := filepath.Join(SecretsFolder, fmt.Sprintf("%s-%x", filepath.Base(at.Bucket), sum[:4]))
	t.AccessKeyFile = name + accessKeySuffix
	t.SecretKeyFile = name + secretKeySuffix
	return errors.Join(SaveSecret(file, t.AccessKeyFile, access), SaveSecret(file, t.SecretKeyFile, secret))
}

// SaveCA copies the certificates in t.CAFile to [SecretsFolder], from where they enter each snapshot and return with a
// recovery, and makes t refer to the copy. A private key in the same file is left out.
func SaveCA(file string, t *config.Target) error {
	text, err := textfile.Read(t.CAFile)
	if err != nil {
		return err
	}

	var certificates []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}

	sum := sha256.Sum256(certificates)
	t.CAFile = filepath.Join(SecretsFolder, fmt.Sprintf("ca-%x.pem", sum[:8]))
	return SaveSecret(file, t.CAFile, string(certificates))
}

// SaveSecret writes secret to path, which is relative to the directory of the given configuration file.
func SaveSecret(file, path, secret string) error {
	path = filepath.Join(filepath.Dir(file), path)
	if err := durable.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(path, []byte(strings.TrimSuffix(secret, "\n")+"\n"), 0o600)
}

// TryAccessKeys writes, reads and deletes a test object in the bucket t. Missing delete permission is not an error,
// because backups only add objects. With that permission, it also tries a large one.
func TryAccessKeys(ctx context.Context, t config.Target, access, secret string) (mayDelete bool, err error) {
	const large = true
	return tryAccessKeys(ctx, t, access, secret, large)
}

func tryAccessKeys(ctx context.Context, t config.Target, access, secret string, large bool) (mayDelete bool, err error) {
	c, err := open.FromConfig(t, nil)
	if err != nil {
		return false, err
	}
	c.AccessKey = access
	c.SecretKey = s3.NewSecret(secret)
	c.Create = true

	b, err := open.Connect(ctx, c)
	if err != nil {
		return false, err
	}
	defer b.Close()
	if _, err = Probe(ctx, b); errors.Is(err, ErrCannotDelete) {
		return false, nil
	}

	// Only web servers limit the size of a request.
	if err == nil && large && (c.At.Kind == config.KindS3 || c.At.Kind == config.KindRclone) {
		err = probeLarge(ctx, b)
	}
	return err == nil, err
}

const (
	largeProbeSize    = 25 << 20 // bytes; a little more than a full pack
	largeProbeTimeout = 10 * time.Second
)

// probeLarge returns an error if the backend refuses an object of the size that backups write. An upload that is merely
// slow passes, because a proxy refuses at once, and a slow connection gets smaller packs anyway.
func probeLarge(ctx context.Context, b upstream.Backend) error {
	// Cutting the body short cannot leave an object behind, unlike a cancellation after its last byte. The context is
	// for rclone, which may take the whole body before it begins to upload.
	body := expiringReader{bytes.NewReader(make([]byte, largeProbeSize)), time.Now().Add(largeProbeTimeout)}
	limited, cancel := context.WithTimeout(ctx, 2*largeProbeTimeout)
	defer cancel()

	name := probePrefix + rand.Text()
	_, err := b.Put(limited, name, body, largeProbeSize, upstream.PutOptions{})
	if err != nil && !errors.Is(err, errProbeExpired) && limited.Err() == nil && !errors.Is(err, upstream.ErrFull) {
		return errhint.With(fmt.Errorf("small files can be stored, but large ones cannot: %w", err), upstream.SizeLimitHint)
	}

	// An abandoned upload may have arrived nevertheless.
	return b.Delete(ctx, name)
}

var errProbeExpired = errors.New("the test upload takes too long")

// expiringReader is a body that fails from the time end on.
type expiringReader struct {
	io.ReadSeeker
	end time.Time
}

func (e expiringReader) Read(p []byte) (int, error) {
	if time.Now().After(e.end) {
		return 0, errProbeExpired
	}
	return e.ReadSeeker.Read(p)
}

// OpenBackend opens the backend of a target that is not set up on this machine. The backend must exist.
func OpenBackend(ctx context.Context, t config.Target) (open.Backend, error) {
	c, err := open.FromConfig(t, nil)
	if err != nil {
		return nil, err
	}
	return open.Connect(ctx, c)
}

// probePrefix is the prefix for test objects.
const probePrefix = "coffer-test/"

// ErrCannotDelete is the result of [Probe] for an access key that may write and read, but not delete.
var ErrCannotDelete = errors.New("the access key has no delete permission")

// Probe writes a small object, reads it back and deletes it. skew is how far the backend's clock is ahead; since S3
// reports whole seconds, a skew of one second is not significant.
func Probe(ctx context.Context, b upstream.Backend) (skew time.Duration, err error) {
	start := time.Now()
	name := probePrefix + rand.Text()
	body := []byte(rand.Text())
	if _, err := b.Put(ctx, name, bytes.NewReader(body), int64(len(body)), upstream.PutOptions{}); err != nil {
		return 0, fmt.Errorf("writing: %w", err)
	}

	// The backend timestamped the object at some point during the request, so assume the midpoint.
	written := start.Add(time.Since(start) / 2)
	content, info, err := b.Get(ctx, name, 0, -1)
	if err == nil {
		var got []byte
		got, err = io.ReadAll(io.LimitReader(content, int64(len(body))+1))
		err = errors.Join(err, content.Close())
		if err == nil && !bytes.Equal(got, body) {
			err = upstream.ErrDamaged
		}
		skew = info.ModTime.Sub(written)
	}
	if err != nil {
		err = fmt.Errorf("reading: %w", err)
	}

	// The object is deleted even if it could not be read.
	e := b.Delete(ctx, name)
	if err == nil && s3.IsDenied(e) {
		return skew, ErrCannotDelete
	}
	if e != nil {
		err = errors.Join(err, fmt.Errorf("deleting: %w", e))
	}
	return skew, err
}

// IsWriteRefused reports whether err means that a target is reachable but is full or denies write access.
func IsWriteRefused(err error) bool { return errors.Is(err, upstream.ErrFull) || s3.IsDenied(err) }
