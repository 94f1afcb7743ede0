package e2e

import (
	"bytes"
	"context"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testssh"
	"coffer/test/testuser"
)

// delayingBackend is a backend that executes some requests of the S3 gateway late. It has room for several targets.
type delayingBackend struct {
	address string // append "/NAME" for a target
	dir     string // contains the folder NAME
	env     []string
	late    requestDelayer
}

// requestDelayer delays requests.
type requestDelayer interface {
	hold()      // starts to collect requests
	release()   // executes them, and collects no more
	count() int // of the requests that were executed late
}

// delayingBackends has a function for each kind of target.
var delayingBackends = map[string]func(*testing.T) delayingBackend{
	"folder": func(t *testing.T) delayingBackend {
		dir := t.TempDir()
		return delayingBackend{address: dir, dir: dir, late: &replayedWrites{t: t, dir: dir}}
	},
	"minio": func(t *testing.T) delayingBackend {
		server := testminio.Start(t)
		server.Bucket(t, "first")
		server.Bucket(t, "second")
		front := newDelayingProxy(t, server.Endpoint, 10)
		return delayingBackend{address: front.URL, dir: server.Dir, env: server.Env(), late: front}
	},
	"sftp": func(t *testing.T) delayingBackend {
		server, dir := testssh.Start(t), t.TempDir()
		env := []string{"PATH=" + server.Path}
		return delayingBackend{address: "sftp://" + server.Address + dir, dir: dir, env: env, late: &replayedWrites{t: t, dir: dir}}
	},
	"rclone": func(t *testing.T) delayingBackend {
		need.Programs(t, "/usr/bin/rclone")
		dir := t.TempDir()
		env := []string{"RCLONE_CONFIG_DISK_TYPE=local"}
		return delayingBackend{address: "rclone:disk:" + dir, dir: dir, env: env, late: &replayedWrites{t: t, dir: dir}}
	},
}

// objectFiles returns the files of the S3 gateway below dir, except for the replica of its index. In MinIO's folder, each
// object has a file xl.meta.
func objectFiles(dir string) []string {
	var files []string

	// The gateway may delete folders meanwhile.
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		isObject := strings.HasSuffix(path, "=") || filepath.Base(path) == "xl.meta"
		name := strings.TrimPrefix(path, dir)
		if isObject && strings.Contains(name, "/s3/") && !strings.Contains(name, "/index/") {
			files = append(files, path)
		}
		return nil
	})
	return files
}

// delayingProxy is a proxy in front of an S3 server. It answers some changes of objects with 504, and sends them later.
type delayingProxy struct {
	*httptest.Server
	proxy *httputil.ReverseProxy
	every int // it holds one of this many requests

	mu             sync.Mutex
	holding        bool
	held           []*http.Request
	seen, released int
}

func newDelayingProxy(t *testing.T, endpoint string, every int) *delayingProxy {
	to, err := url.Parse(endpoint)
	must(t, err)
	f := &delayingProxy{proxy: httputil.NewSingleHostReverseProxy(to), every: every}
	f.proxy.ErrorLog = log.New(io.Discard, "", 0)
	f.Server = httptest.NewServer(f)
	t.Cleanup(f.Close)
	return f
}

func (p *delayingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	changes := r.Method != http.MethodGet && r.Method != http.MethodHead && strings.Contains(r.URL.Path, "/s3/")
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))

	if changes && p.keep(r) {
		w.WriteHeader(http.StatusGatewayTimeout)
		return
	}
	p.proxy.ServeHTTP(w, r)
}

// keep reports whether it has kept the request for later.
func (p *delayingProxy) keep(r *http.Request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.holding {
		return false
	}

	p.seen++
	if (p.seen-1)%p.every != 0 {
		return false
	}
	p.held = append(p.held, r.Clone(context.Background()))
	return true
}

func (p *delayingProxy) hold() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.holding = true
}

func (p *delayingProxy) release() {
	p.mu.Lock()
	held := p.held
	p.held = nil
	p.holding = false
	p.released += len(held)
	p.mu.Unlock()

	for _, r := range held {
		p.proxy.ServeHTTP(httptest.NewRecorder(), r)
	}
}

func (p *delayingProxy) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.released
}

// replayedWrites has the effect of writes that a file server executes a second time, after their files were replaced or
// deleted.
type replayedWrites struct {
	t        *testing.T
	dir      string
	held     map[string][]byte // by path
	released int
}

func (w *replayedWrites) hold() {
	w.held = make(map[string][]byte)
	for _, path := range objectFiles(w.dir) {
		// The gateway may just have deleted it.
		if content, err := os.ReadFile(path); err == nil {
			w.held[path] = content
		}
	}
}

func (w *replayedWrites) release() {
	temp := filepath.Join(w.dir, "late")
	for path, content := range w.held {
		if now, _ := os.ReadFile(path); bytes.Equal(now, content) {
			continue
		}

		// The gateway may have deleted the folder, too, and may do so again.
		_ = os.MkdirAll(filepath.Dir(path), 0o700)
		must(w.t, os.WriteFile(temp, content, 0o600))
		if os.Rename(temp, path) == nil {
			w.released++
		}
	}
	w.held = nil
}

func (w *replayedWrites) count() int { return w.released }

// The backend answers a write or a deletion with 504, and executes it after the program has stored a newer version.
func TestDelayedRequest(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	server := testminio.Start(t)
	server.Bucket(t, "backups")
	front := newDelayingProxy(t, server.Endpoint, 1000)
	m := newMachine(t, server.Env()...)
	m.setUpS3(front.URL + "/backups")
	m.setCacheSize(0)
	_, c := m.serveS3("bucket")

	// Their results do not matter, because the gateway may repeat the request.
	for name, delayed := range map[string]func(){
		"write":    func() { _ = putObject(t, c, "bucket", "state", "state 1") },
		"deletion": func() { _ = removeObject(t, c, "bucket", "state") },
	} {
		must(t, putObject(t, c, "bucket", "state", "state 0"))
		testuser.Eventually(t, "the replaced files are gone", func() bool { return len(objectFiles(server.Dir)) == 2 })
		front.mu.Lock()
		front.seen = 0
		front.mu.Unlock()
		front.hold()
		delayed()
		must(t, putObject(t, c, "bucket", "state", "state 2"))
		front.release()

		if got, err := getObject(t, c, "bucket", "state"); got != "state 2" {
			t.Errorf("after the late %s: %q, %v", name, got, err)
		}
		m.Must("coffer", "check")
	}
	if files := objectFiles(server.Dir); front.count() != 2 || len(files) != 2 {
		t.Errorf("after %d late requests, the storage has %v", front.count(), files)
	}
}
