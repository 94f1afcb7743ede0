package proxy

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/proxy/internal/sign"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// A test starts this program again as a gateway, and kills it. Then TestMain runs the gateway instead of the tests.
func TestMain(m *testing.M) {
	if dir := os.Getenv("COFFER_TEST_ENDPOINT"); dir != "" {
		fmt.Fprintln(os.Stderr, startUploadAndCrash(dir, os.Getenv("COFFER_TEST_KEY")))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// crashingBackend kills its process as soon as an upload has started at the backend.
type crashingBackend struct{ upstream.ObjectBackend }

func (b crashingBackend) StartMultipart(ctx context.Context, name string, o upstream.PutOptions) (string, error) {
	if _, err := b.ObjectBackend.StartMultipart(ctx, name, o); err != nil {
		return "", err
	}
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return "", err
	}
	return "", errors.Join(self.Kill(), errors.New("still alive"))
}

// agedUploads is a backend whose uploads have started nine days ago.
type agedUploads struct{ upstream.ObjectBackend }

func (a agedUploads) ListMultipart(ctx context.Context, prefix string, fn func(upstream.Upload) error) error {
	return a.ObjectBackend.ListMultipart(ctx, prefix, func(u upstream.Upload) error {
		u.Started = u.Started.Add(-9 * 24 * time.Hour)
		return fn(u)
	})
}

// crashConfig describes a gateway whose state and backend are in dir.
func crashConfig(dir, key string) (Config, error) {
	raw, err := hex.DecodeString(key)
	if err != nil {
		return Config{}, err
	}
	backup, err := seal.KeyFromBytes(raw)
	if err != nil {
		return Config{}, err
	}
	folder, err := folder.Create(filepath.Join(dir, "upstream"))
	return Config{
		Backend: folder, Keys: knownKeys{backup.Keys(seal.ID{1})}, StateDir: filepath.Join(dir, "state"),
		Access: []AccessKey{{Key: sign.NewKey(testAccess, testSecret)}},
	}, err
}

// startUploadAndCrash starts a gateway and an upload, which kills the gateway.
func startUploadAndCrash(dir, key string) error {
	c, err := crashConfig(dir, key)
	if err != nil {
		return err
	}
	c.Backend = crashingBackend{c.Backend}
	p, err := New(c)
	if err != nil {
		return err
	}
	server := httptest.NewServer(p)
	client, err := minio.NewCore(strings.TrimPrefix(server.URL, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(testAccess, testSecret, ""), Region: "us-east-1", MaxRetries: 1,
	})
	if err != nil {
		return err
	}
	ctx := context.Background()
	if err := client.MakeBucket(ctx, "bucket", minio.MakeBucketOptions{}); err != nil {
		return err
	}
	_, err = client.NewMultipartUpload(ctx, "bucket", "key", minio.PutObjectOptions{})
	return err
}

// TestKilledStartingUpload: if the gateway is killed while it starts an upload, the upload is deleted
// at the backend later.
func TestKilledStartingUpload(t *testing.T) {
	dir := t.TempDir()
	key := seal.NewKey().Bytes()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "COFFER_TEST_ENDPOINT="+dir, "COFFER_TEST_KEY="+hex.EncodeToString(key[:]))
	out, err := cmd.CombinedOutput()
	if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || status.Signal() != syscall.SIGKILL {
		t.Fatalf("it was not killed: %v\n%s", err, out)
	}
	g := startEndpoint(t, func(c *Config) {
		if *c, err = crashConfig(dir, hex.EncodeToString(key[:])); err != nil {
			t.Fatal(err)
		}
	})
	countUploads := func() (n int) {
		if err := g.config.Backend.ListMultipart(t.Context(), "s3/", func(upstream.Upload) error { n++; return nil }); err != nil {
			t.Fatal(err)
		}
		return n
	}
	for info := range g.client().ListIncompleteUploads(t.Context(), "bucket", "", true) {
		t.Errorf("the gateway lists %+v", info)
	}
	tidy := func() {
		store, err := g.store(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		store.Maintain(t.Context())
	}
	tidy()
	if countUploads() != 1 {
		t.Fatalf("%d uploads upstream, want the one that was begun", countUploads())
	}
	g.config.Backend = agedUploads{g.config.Backend}
	g.restart()
	tidy()
	if countUploads() != 0 {
		t.Error("it is still there")
	}
}
