package clitest

import (
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/app/cli"
	"coffer/app/gateway"
	"coffer/internal/config"
	"coffer/test/testuser"
)

// Bucket is a bucket of a user's S3 gateway, as an application sees it.
type Bucket struct {
	minio.Core
	Name string

	user *User
}

// WithGateway returns a user whose service runs the S3 gateway, and its bucket "app". The flags are those of "s3 add".
// The service backs up only on request.
func WithGateway(t *testing.T, flags ...string) (*User, *Bucket) {
	u := NewSetUpUser(t)
	u.Check(config.SetS3Listen(u.Path(".config/coffer/coffer.toml"), testuser.FreeAddress(t)))
	u.StartService()
	u.Coffer(cli.ExitOK, "pause")

	u.Coffer(cli.ExitOK, append([]string{"s3", "add", "app"}, flags...)...)
	return u, u.Bucket("app")
}

// Bucket returns a bucket that "s3 add" has created.
func (u *User) Bucket(name string) *Bucket {
	out, err := u.Cmd("s3", "env", "--key", name, "--json").Output()
	u.Check(err)
	var access gateway.EndpointAccess
	u.Check(json.Unmarshal(out, &access))
	client, err := minio.New(strings.TrimPrefix(access.Endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(access.AccessKey, access.SecretKey, ""), Region: access.Region,
	})
	u.Check(err)
	return &Bucket{Client: client, Name: name, user: u}
}

// Put stores an object.
func (b *Bucket) Put(key, content string) {
	b.user.T.Helper()
	_, err := b.Client.PutObject(b.user.T.Context(), b.Name, key, strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{})
	b.user.Check(err)
}

// Delete deletes an object.
func (b *Bucket) Delete(key string) {
	b.user.T.Helper()
	b.user.Check(b.RemoveObject(b.user.T.Context(), b.Name, key, minio.RemoveObjectOptions{}))
}

// Contents returns the content of each object, by key.
func (b *Bucket) Contents() map[string]string {
	b.user.T.Helper()
	ctx := b.user.T.Context()
	all := make(map[string]string)
	for o := range b.ListObjectsIter(ctx, b.Name, minio.ListObjectsOptions{Recursive: true}) {
		b.user.Check(o.Err)
		body, _, _, err := b.GetObject(ctx, b.Name, o.Key, minio.GetObjectOptions{})
		b.user.Check(err)
		content, err := io.ReadAll(body)
		b.user.Check(err)
		b.user.Check(body.Close())
		all[o.Key] = string(content)
	}
	return all
}
