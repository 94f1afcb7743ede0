package appbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"coffer/internal/config"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// Bucket returns a [Drive] backed by an existing S3 bucket. url has the form https://HOST/BUCKET/PREFIX, with a
// different prefix for each user. Bucket does not contact the server, and returns [ErrInput] if an argument is
// invalid.
//
// The app's server must give each user an access key that is restricted to their prefix, because a key for the whole
// bucket would let any user delete everyone else's backups.
func Bucket(url, accessKey, secretKey string) (Drive, error) {
	return BucketWithToken(url, accessKey, secretKey, "")
}

// BucketWithToken is like [Bucket] but takes temporary credentials. Once they expire, calls return [ErrDenied]; get
// new credentials, call [Open] again and retry.
func BucketWithToken(url, accessKey, secretKey, sessionToken string) (Drive, error) {
	location, err := config.ParseURL(url)
	if err != nil || location.Kind != config.KindS3 {
		// The message omits the address, because it may contain a password.
		return nil, fmt.Errorf("%w: the address of a bucket is https://HOST/BUCKET/PREFIX, without keys", ErrInput)
	}
	// Without this check, package s3 would look for a key in the environment.
	if accessKey == "" || secretKey == "" {
		return nil, fmt.Errorf("%w: a bucket needs an access key and a secret key", ErrInput)
	}

	backend, err := s3.New(s3.Config{
		Endpoint:     location.Endpoint,
		Bucket:       location.Bucket,
		Prefix:       location.Prefix,
		AccessKey:    accessKey,
		SecretKey:    s3.NewSecret(secretKey),
		SessionToken: s3.NewSecret(sessionToken),
		Retries:      -1, // the caller of a Drive does the retrying
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrInput, err)
	}
	return s3Drive{backend}, nil
}

// s3Drive is a [Drive] backed by an S3 bucket. It uses object names as IDs.
type s3Drive struct {
	backend *s3.Backend
}

func (d s3Drive) Put(ctx context.Context, name string, data []byte) (string, error) {
	_, err := d.backend.Put(ctx, name, bytes.NewReader(data), int64(len(data)), upstream.PutOptions{})
	if err != nil {
		return "", s3Error(err)
	}
	return name, nil
}

func (d s3Drive) Get(ctx context.Context, id string, offset, length int64) ([]byte, error) {
	body, _, err := d.backend.Get(ctx, id, offset, length)
	// S3 may answer "denied" instead of "not found" to a key that cannot list the whole bucket.
	if s3.IsDenied(err) && d.isMissing(ctx, id) {
		return nil, fmt.Errorf("getting %q: %w", id, fs.ErrNotExist)
	}
	if err != nil {
		return nil, s3Error(err)
	}
	defer body.Close()

	data := make([]byte, length)
	if _, err := io.ReadFull(body, data); err != nil {
		return nil, s3Error(fmt.Errorf("reading %q: %w", id, err))
	}
	return data, nil
}

// isMissing reports whether a successful listing confirms that the named object does not exist.
func (d s3Drive) isMissing(ctx context.Context, name string) bool {
	found := false
	err := d.backend.List(ctx, name, "", func(info upstream.Info) error {
		found = found || info.Name == name
		return nil
	})
	return err == nil && !found
}

func (d s3Drive) List(ctx context.Context) ([]Object, error) {
	var objects []Object
	err := d.backend.List(ctx, "", "", func(info upstream.Info) error {
		objects = append(objects, Object{ID: info.Name, Name: info.Name, Size: info.Size, Time: info.ModTime})
		return nil
	})
	if err != nil {
		return nil, s3Error(err)
	}
	return objects, nil
}

func (d s3Drive) Delete(ctx context.Context, id string) error {
	return s3Error(d.backend.Delete(ctx, id))
}

// s3Error translates an error from package s3 into one of the errors defined for [Drive], without wrapping any
// internal error.
func s3Error(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, upstream.ErrNotExist):
		return fmt.Errorf("%w: %v", fs.ErrNotExist, err)
	case errors.Is(err, upstream.ErrFull):
		return fmt.Errorf("%w: %v", ErrFull, err)
	case errors.Is(err, upstream.ErrDenied), s3.IsDenied(err):
		return fmt.Errorf("%w: %v", ErrDenied, err)
	default:
		return errors.New(err.Error())
	}
}
