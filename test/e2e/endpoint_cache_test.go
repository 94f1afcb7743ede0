package e2e

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testminio"
)

// tinyCache holds 16 objects of up to 8 KiB.
const tinyCache = 256 << 10

func (m *machine) cacheDir() string { return m.Path(".local/state/coffer/s3/cache") }

// setCacheSize changes the size of the gateway's cache in the settings.
func (m *machine) setCacheSize(size config.Size) {
	m.T.Helper()
	must(m.T, config.Edit(m.Path("coffer.toml"), func(s *config.Settings) { s.S3.CacheSize = &size }))
}

// harmCache keeps damaging, truncating and deleting random files of the gateway's cache. stop returns how many it has hit.
func (m *machine) harmCache() (stop func() int) {
	ctx, cancel := context.WithCancel(m.T.Context())
	harmed := 0
	var done sync.WaitGroup
	done.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			// The gateway may delete a file at any time, so errors are expected.
			files, _ := filepath.Glob(filepath.Join(m.cacheDir(), "*"))
			if len(files) > 0 && harmFile(files[rand.IntN(len(files))]) == nil {
				harmed++
			}
		}
	})
	return func() int {
		cancel()
		done.Wait()
		return harmed
	}
}

func harmFile(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	off := rand.Int64N(info.Size() + 1)
	switch n := rand.IntN(100); {
	case n < 50:
		_, err = f.WriteAt([]byte("damage"), off)
		return err
	case n < 70:
		return f.Truncate(off)
	case n < 99:
		return os.Remove(path)
	}
	return os.RemoveAll(filepath.Dir(path))
}

// TestEndpointCache: with default settings, a gateway at a remote target keeps ciphertext until it is turned off, and that
// hides no loss.
func TestEndpointCache(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := testminio.Start(t)
	m := newMachine(t, server.Env()...)
	m.setUpS3(server.Bucket(t, "backups"))
	service, client := m.serveS3("app")
	m.Must("coffer", "check", "--quick")
	must(t, errors.Join(putObject(t, client, "app", "key", "secret content"), putObject(t, client, "app", "other", "x")))
	if m.Succeeds("grep", "-r", "secret content", m.cacheDir()) {
		t.Error("the cache has plaintext")
	}

	storage := server.Client(t)
	for file := range storage.ListObjects(t.Context(), "backups", minio.ListObjectsOptions{Prefix: "s3/", Recursive: true}) {
		must(t, file.Err)
		if isObject := strings.Contains(file.Key, ".o"); isObject {
			must(t, storage.RemoveObject(t.Context(), "backups", file.Key, minio.RemoveObjectOptions{}))
		}
	}
	if m.Succeeds("coffer", "check", "--quick") {
		t.Error("the check has missed the loss")
	}
	if got, err := getObject(t, client, "app", "key"); err == nil {
		t.Errorf("a lost object has the content %q", got)
	}

	if files, err := os.ReadDir(m.cacheDir()); len(files) != 2 {
		t.Errorf("the cache has %v, %v", files, err)
	}
	m.Must("coffer", "s3", "off", "--yes")
	service.WaitUntil("the cache is gone", func() bool { return !m.Succeeds("test", "-e", m.cacheDir()) })
}
