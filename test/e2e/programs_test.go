package e2e

import (
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/app/gateway"
	"coffer/internal/config"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

var must = testfiles.Must

// machine is a test user with coffer installed.
type machine struct{ *testuser.Machine }

func newMachine(t testing.TB, env ...string) *machine {
	t.Helper()
	path := "PATH=" + filepath.Dir(testuser.Program(t, "coffer")) + ":" + os.Getenv("PATH")
	return &machine{testuser.New(t, append([]string{path}, env...)...)}
}

// waitForService waits until the service answers.
func (m *machine) waitForService() {
	m.T.Helper()
	m.WaitForOutput(0, "http://", "coffer", "web", "--print")
}

// setUpS3 is SetUp with an S3 gateway.
func (m *machine) setUpS3(target string) {
	m.T.Helper()
	m.SetUp(target)
	m.Must("coffer", "s3", "on", "--listen", testuser.FreeAddress(m.T))
}

// s3Client returns a client of the S3 gateway that does not repeat requests. args are for "coffer s3 env".
func (m *machine) s3Client(args ...string) *minio.Client {
	m.T.Helper()
	return s3Client(m.T, m.Must("coffer", append([]string{"s3", "env", "--json"}, args...)...))
}

func s3Client(t testing.TB, env string) *minio.Client {
	t.Helper()
	var e gateway.EndpointAccess
	must(t, json.Unmarshal([]byte(env), &e))
	c, err := minio.New(strings.TrimPrefix(e.Endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(e.AccessKey, e.SecretKey, ""), Region: "us-east-1", MaxRetries: 1,
		Transport: new(http.Transport),
	})
	must(t, err)
	return c
}

// serveS3 starts the service, and waits until its S3 gateway has a bucket. Unless the bucket is backed up already, its backup
// is declined, so that a test decides who reads the objects, and can back up without the service.
func (m *machine) serveS3(bucket string) (*testuser.Process, *minio.Client) {
	m.T.Helper()
	settings, err := config.Parse(m.Read("coffer.toml"))
	must(m.T, err)
	if !settings.HasBucketChoice(bucket) {
		settings.SetBucketBackup(bucket, false)
		must(m.T, config.WritePreserving(m.Path("coffer.toml"), m.Read("coffer.toml"), settings))
	}

	service, c := m.Start("cofferd"), m.s3Client()
	service.WaitUntil("the S3 gateway", func() bool {
		exists, err := c.BucketExists(m.T.Context(), bucket)
		return exists || err == nil && c.MakeBucket(m.T.Context(), bucket, minio.MakeBucketOptions{}) == nil
	})
	return service, c
}

func putObject(t testing.TB, c *minio.Client, bucket, key, content string) error {
	_, err := c.PutObject(t.Context(), bucket, key, strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{})
	return err
}

func getObject(t testing.TB, c *minio.Client, bucket, key string) (string, error) {
	body, _, _, err := minio.Core{Client: c}.GetObject(t.Context(), bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return "", err
	}
	defer body.Close()
	content, err := io.ReadAll(body)
	return string(content), err
}

// listObjects returns the size of each object in a bucket.
func listObjects(t testing.TB, c *minio.Client, bucket string) map[string]int {
	t.Helper()
	sizes := make(map[string]int)
	for o := range c.ListObjects(t.Context(), bucket, minio.ListObjectsOptions{Recursive: true}) {
		must(t, o.Err)
		sizes[o.Key] = int(o.Size)
	}
	return sizes
}

// testBackend is a backend for backups.
type testBackend struct {
	target string   // for "coffer setup"
	dir    string   // contains its files
	env    []string // contains its access key
}

// forEachBackend runs a test over a folder and over MinIO.
func forEachBackend(t *testing.T, test func(t *testing.T, up testBackend)) {
	t.Parallel()
	t.Run("folder", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		test(t, testBackend{dir, dir, nil})
	})
	t.Run("minio", func(t *testing.T) {
		t.Parallel()
		s := testminio.Start(t)
		test(t, testBackend{s.Bucket(t, "backups"), filepath.Join(s.Dir, "backups"), s.Env()})
	})
}

// random returns bytes that cannot be compressed.
func random(size int) string {
	b := make([]byte, size)
	rand.Read(b)
	return string(b)
}
