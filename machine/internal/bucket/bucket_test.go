package bucket

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/backup"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/proxy"
	"coffer/seal"
	"coffer/upstream/folder"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// fixture is a gateway with TLS and the bucket "photos", and a repository for its backups. Only the gateway's second access key
// opens that bucket.
type fixture struct {
	t        *testing.T
	gateway  *proxy.Endpoint
	target   *folder.Backend
	settings config.S3
	client   *client
	repo     *backup.Repo
	changed  sync.Map // the keys that the gateway has reported

	// intercept, if set, handles the requests in place of the gateway.
	intercept atomic.Pointer[http.HandlerFunc]
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, target: must(folder.Create(t.TempDir()))}
	dir := t.TempDir()
	f.gateway = must(proxy.New(proxy.Config{
		Backend: f.target, Keys: fixedKeys{seal.NewKey().Keys(seal.NewID())}, StateDir: dir,
		ObjectChanged: func(_, key string) { f.changed.Store(key, true) },
		Access: []proxy.AccessKey{
			proxy.NewAccessKey("notes", "password", []string{"notes"}, ""),
			proxy.NewAccessKey("all", "password", nil, ""),
		},
	}))
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handle := f.intercept.Load(); handle != nil {
			(*handle)(w, r)
			return
		}
		f.gateway.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	secret, cert := filepath.Join(dir, "secret"), filepath.Join(dir, "cert")
	must(0, os.WriteFile(secret, []byte("password"), 0o600))
	must(0, os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	f.settings = config.S3{
		Listen: server.Listener.Addr().String(), Region: "us-east-1", TLSCert: cert,
		Keys: []config.S3Key{{AccessKey: "notes", SecretFile: secret}, {AccessKey: "all", SecretFile: secret}},
	}
	f.client = must(connect(t.Context(), f.settings, "photos", forWriting))
	must(0, f.client.create(t.Context()))
	f.repo = must(backup.Open(backup.Config{
		Backend: must(folder.Create(t.TempDir())), Keys: seal.NewKey().Keys(seal.NewID()), CacheDir: t.TempDir(),
	}))
	return f
}

type fixedKeys struct{ keys *seal.Keys }

func (f fixedKeys) Keys() (*seal.Keys, error) { return f.keys, nil }

func (f *fixture) handle(h http.HandlerFunc) { f.intercept.Store(&h) }

// put stores an object with the given headers.
func (f *fixture) put(key, content string, h headers) {
	body := io.NewSectionReader(strings.NewReader(content), 0, int64(len(content)))
	must(f.client.exchange(f.t.Context(), request{method: http.MethodPut, key: key, header: h, body: body}))
}

// putAll stores objects whose content is their key.
func (f *fixture) putAll(keys ...string) {
	for _, key := range keys {
		f.put(key, key, nil)
	}
}

func (f *fixture) delete(key string) {
	must(f.client.exchange(f.t.Context(), request{method: http.MethodDelete, key: key}))
}

// get returns the content and headers of an object.
func (f *fixture) get(key string) (string, headers) {
	r := must(f.client.send(f.t.Context(), request{method: http.MethodGet, key: key}))
	defer r.Body.Close()
	return string(must(io.ReadAll(r.Body))), stateOf(r, must(f.client.tags(f.t.Context(), key))).headers
}

func (f *fixture) wantContents(want map[string]string) {
	f.t.Helper()
	got := make(map[string]string)
	for _, o := range must(f.client.list(f.t.Context(), "")) {
		got[o.key], _ = f.get(o.key)
	}
	if !maps.Equal(got, want) {
		f.t.Errorf("the bucket contains %.30q, want %.30q", got, want)
	}
}

// open returns the options for a full scan of the bucket as it is now.
func (f *fixture) open() backup.BackupOptions {
	o := backup.BackupOptions{Source: "photos", Path: "/photos"}
	f.t.Cleanup(must(Open(f.t.Context(), f.settings, "photos", &o)).Close)
	return o
}

func (f *fixture) backUp() *snapshot.Snapshot { return f.backUpFrom(f.open()) }

func (f *fixture) backUpFrom(o backup.BackupOptions) *snapshot.Snapshot {
	f.t.Helper()
	s, r, err := f.repo.Backup(f.t.Context(), o)
	if err != nil || len(r.Failed)+len(r.Warnings) > 0 {
		f.t.Fatalf("backup: %v, %+v", err, r)
	}
	return s
}

// oddObjects has keys that are not valid paths, or that sort differently from their paths.
var oddObjects = map[string]string{
	"a": "object", "a/b": "below it", "a/": "placeholder", "a//b": "empty segment", "a.b": "before the slash", "a0": "after it",
	"/": "slash", "//": "slashes", "empty": "", "x/../y": "parent within", ".": "this", "100%.txt": "percent", "a=": "equals",
	"Üben/Bild 1.JPG": "people read this", "x\x01\x00": "control", " ": "blank", "q?a=b&c+d#e": "query",
	"large": strings.Repeat("0123456789", 300_000),
}

func TestRestoreToFolder(t *testing.T) {
	f := newFixture(t)
	for key, content := range oddObjects {
		f.put(key, content, nil)
	}

	to := t.TempDir()
	must(f.repo.Restore(t.Context(), f.backUp(), restore.Options{To: to}))
	for name, key := range map[string]string{
		"Üben/Bild 1.JPG": "Üben/Bild 1.JPG", "a=": "a", "a/b": "a/b", "a%3d": "a=", "x/%2e%2e/y": "x/../y", "a/%/b": "a//b",
	} {
		if got, err := os.ReadFile(filepath.Join(to, name)); err != nil || string(got) != oddObjects[key] {
			t.Errorf("file %s: %q, %v", name, got, err)
		}
	}
}

// The number of listings depends only on the number of objects, and not on their prefixes.
func TestBackupListsOnce(t *testing.T) {
	f := newFixture(t)
	for i := range 20 {
		f.putAll(fmt.Sprintf("lfs/%d/%d/object", i, i))
	}

	var listings atomic.Int64
	f.handle(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("list-type") {
			listings.Add(1)
		}
		f.gateway.ServeHTTP(w, r)
	})
	if s := f.backUp(); s.Stats.Files != 20 || listings.Load() != 2 {
		t.Errorf("%d listings for %d objects, want one before and one after reading", listings.Load(), s.Stats.Files)
	}
}

func TestBackupCountsConcurrentChanges(t *testing.T) {
	f := newFixture(t)
	f.putAll("deleted", "kept", "overwritten", "z-deleted")
	source := f.open()
	f.delete("deleted")
	f.delete("z-deleted")
	f.putAll("new")
	f.put("overwritten", "other", nil)

	s := f.backUpFrom(source)
	stored := must(f.repo.Snapshots(t.Context()))[0]
	if s.Stats.Files != 2 || stored.ChangedMeanwhile != 4 {
		t.Errorf("the snapshot has %d files and %d changes, want 2 and 4", s.Stats.Files, stored.ChangedMeanwhile)
	}
	if n := f.backUp().ChangedMeanwhile; n != 0 {
		t.Errorf("the backup of a quiet bucket has %d changes", n)
	}
}

// Another server on the port of the gateway gets no request.
func TestOtherCertificate(t *testing.T) {
	g := newFixture(t).settings
	must(0, os.WriteFile(g.TLSCert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("another")}), 0o600))
	if conn, err := tls.Dial("tcp", g.Listen, pinnedTLSConfig(g.TLSCert)); err == nil {
		conn.Close()
		t.Error("the certificate was accepted")
	}
}

// FuzzKey: the path of a file in the backup determines the key of the object.
func FuzzKey(f *testing.F) {
	f.Add("a/b")
	f.Add("../%/=")
	f.Fuzz(func(t *testing.T, segment string) {
		name := escape(segment)
		for _, name := range []string{name, name + conflictSuffix} {
			if got, ok := unescape(name); !ok || got != segment {
				t.Errorf("%q became %q and %q", segment, name, got)
			}
		}
		if name == "" || name == "." || name == ".." {
			t.Errorf("%q became %q", segment, name)
		}
	})
}
