package proxy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"

	"coffer/proxy/internal/sign"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/test/testuser"
	"coffer/upstream"
	"coffer/upstream/folder"
)

const (
	testAccess = "COFFERTESTKEY"
	testSecret = "coffer/test+secret/0123456789"
)

// knownKeys implements [Keys].
type knownKeys struct{ keys *seal.Keys }

func (k knownKeys) Keys() (*seal.Keys, error) { return k.keys, nil }

// testEndpoint is a running Endpoint. It stores objects in a folder, unless a test sets another backend.
type testEndpoint struct {
	*Endpoint
	t          testing.TB
	config     Config
	url        string // http://127.0.0.1:PORT
	backendDir string // folder of the backend; "" if it is none
	server     *httptest.Server
}

// startEndpoint starts a gateway over a new folder. change may alter its
// configuration.
func startEndpoint(t testing.TB, change ...func(*Config)) *testEndpoint {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "upstream")
	backend, err := folder.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	c := Config{
		Backend: backend, Keys: knownKeys{seal.NewKey().Keys(seal.NewID())}, StateDir: filepath.Join(dir, "state"), Log: zaptest.NewLogger(t, zaptest.Level(zap.WarnLevel)),
		Access: []AccessKey{{Key: sign.NewKey(testAccess, testSecret)}},
	}
	for _, f := range change {
		f(&c)
	}
	g := &testEndpoint{t: t, config: c, backendDir: path}
	g.start()
	t.Cleanup(g.stop)
	return g
}

func (e *testEndpoint) start() {
	e.t.Helper()
	p, err := New(e.config)
	if err != nil {
		e.t.Fatal(err)
	}
	p.openWait = testuser.Timeout
	p.epochInterval = 10 * time.Millisecond
	e.Endpoint = p
	var handler http.Handler = p
	if _, tampering := e.config.Backend.(*tamperingBackend); tampering {
		// Tests change this backend between requests, so no deletion may outlast its overwrite.
		handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			p.ServeHTTP(w, r)
			p.ifOpen((*objects.Store).AwaitDeletions)
		})
	}
	e.server = httptest.NewServer(handler)
	e.url = e.server.URL
}

// restartTLS starts the gateway again on an https address.
func (e *testEndpoint) restartTLS() {
	e.t.Helper()
	e.stop()
	p, err := New(e.config)
	if err != nil {
		e.t.Fatal(err)
	}
	e.Endpoint = p
	e.server = httptest.NewTLSServer(p)
	e.url = e.server.URL
}

// stop stops the gateway like the daemon, which first waits for all requests.
func (e *testEndpoint) stop() {
	if e.server == nil {
		return
	}
	e.server.Close()
	e.server = nil
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := e.Run(ctx); err != nil {
		e.t.Errorf("Run: %v", err)
	}
}

// restart stops the gateway and starts it again on the same state.
func (e *testEndpoint) restart() {
	e.t.Helper()
	e.stop()
	e.start()
}

func (e *testEndpoint) addr() string { return e.server.Listener.Addr().(*net.TCPAddr).String() }

// client returns an S3 client of an independent library.
func (e *testEndpoint) client() *minio.Client {
	e.t.Helper()
	c, err := minio.New(e.addr(), &minio.Options{Creds: credentials.NewStaticV4(testAccess, testSecret, ""), Region: "us-east-1"})
	if err != nil {
		e.t.Fatal(err)
	}
	return c
}

// storedName is the name of an object in the backend, as FORMAT.md describes it.
func (e *testEndpoint) storedName(bucket, key, version string) string {
	e.t.Helper()
	keys, err := e.config.Keys.Keys()
	if err != nil {
		e.t.Fatal(err)
	}
	hash := keys.HashName(bucket, key)
	prefix := "s3/" + keys.RepositoryID().String() + "/" + hash[:1] + "/" + hash[1:2] + "/" + hash + ".o"
	if version != "" {
		prefix = strings.TrimSuffix(prefix, "o") + "v" + version + "."
	}
	return e.fileWith(prefix)
}

// fileWith returns the name in the backend that begins with prefix, or "" if there is none.
func (e *testEndpoint) fileWith(prefix string) (name string) {
	e.t.Helper()
	e.ifOpen((*objects.Store).AwaitDeletions)
	err := e.config.Backend.List(e.t.Context(), prefix, "", func(info upstream.Info) error {
		if name != "" || len(info.Name) != len(prefix)+16 {
			return fmt.Errorf("unexpected file %q", info.Name)
		}
		name = info.Name
		return nil
	})
	if err != nil {
		e.t.Fatal(err)
	}
	return name
}
