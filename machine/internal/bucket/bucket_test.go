package bucket

import (
	"crypto/tls"
	"encoding/pem"
	"io"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/backup"
	"coffer/backup/backuptest"
	"coffer/backup/restore"
	"coffer/backup/snapshot"
	"coffer/internal/config"
	"coffer/proxy"
	"coffer/proxy/objects"
	"coffer/seal"
	"coffer/upstream"
	"coffer/upstream/folder"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// endpoint starts an S3 endpoint with TLS. Only its second access key opens all buckets.
func endpoint(t *testing.T, target *folder.Backend) (*proxy.Endpoint, config.S3) {
	dir, keys := t.TempDir(), seal.NewKey().Keys(seal.NewID())
	p := must(proxy.New(proxy.Config{
		Backend: target, Keys: fixedKeys{keys}, StateDir: dir,
		Access: []proxy.AccessKey{
			proxy.NewAccessKey("notes", "password", []string{"notes"}, ""),
			proxy.NewAccessKey("all", "password", nil, ""),
		},
	}))
	server := httptest.NewTLSServer(p)
	t.Cleanup(server.Close)
	secret, cert := filepath.Join(dir, "secret"), filepath.Join(dir, "cert")
	must(0, os.WriteFile(secret, []byte("password"), 0o600))
	must(0, os.WriteFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return p, config.S3{
		Listen: server.Listener.Addr().String(), Region: "us-east-1", TLSCert: cert,
		Keys: []config.S3Key{{AccessKey: "notes", SecretFile: secret}, {AccessKey: "all", SecretFile: secret}},
	}
}

type fixedKeys struct{ keys *seal.Keys }

func (f fixedKeys) Keys() (*seal.Keys, error) { return f.keys, nil }

// A bucket with unusual keys and headers can be backed up, and restored to a bucket or a folder.
func TestRoundTrip(t *testing.T) {
	ctx, target := t.Context(), must(folder.Create(t.TempDir()))
	p, g := endpoint(t, target)
	repo := must(backup.Open(backup.Config{Backend: must(folder.Create(t.TempDir())), Keys: seal.NewKey().Keys(seal.NewID()), CacheDir: t.TempDir()}))
	c := must(connect(ctx, g, "photos", true))
	must(0, c.MakeBucket(ctx, "photos", minio.MakeBucketOptions{}))
	want := map[string]string{
		"a": "object", "a/b": "below it", "a/": "placeholder", "a//b": "empty segment", "/": "slash", "//": "slashes", "empty": "",
		"x/../y": "parent within", ".": "this", "100%.txt": "percent", "a=": "equals", "Üben/Bild 1.JPG": "people read this", "x\x01": "control",
		"large": strings.Repeat("0123456789", 300_000),
	}
	put := func(key, content string) {
		h := map[string]string{"Content-Encoding": "gzip", "Expires": "0", "X-Amz-Meta-K": "v"}
		must(minio.Core{Client: c.Client}.PutObject(ctx, "photos", key, strings.NewReader(content), int64(len(content)), "", "", minio.PutObjectOptions{UserMetadata: h}))
	}
	for key, content := range want {
		put(key, content)
	}
	save := func(read int) *snapshot.Snapshot {
		t.Helper()
		s, r, err := repo.Backup(ctx, backup.BackupOptions{Source: "photos", Path: "/photos", Files: must(Open(ctx, g, "photos"))})
		if err != nil || len(r.Failed) > 0 || r.New != int64(read) {
			t.Fatalf("%v, %+v; want %d new files", err, r, read)
		}
		return s
	}
	restoreBucket := func(bucket string, s *snapshot.Snapshot, want int) {
		t.Helper()
		if n, failed, err := Restore(ctx, g, bucket, repo, s); err != nil || len(failed) > 0 || n != int64(want) {
			t.Fatalf("%s: restored %d objects, want %d; %v", bucket, n, want, err)
		}
	}
	first := save(len(want))
	put("a", "OBJECT")
	put("new", "new")
	second := save(1)
	restoreBucket("restored", first, len(want))
	restoreBucket("restored", second, 1)
	restoreBucket("photos", first, 0)
	want["new"] = "new"
	for key, content := range want {
		body, _, h, err := minio.Core{Client: c.Client}.GetObject(ctx, "restored", key, minio.GetObjectOptions{})
		if got := must(io.ReadAll(must(body, err))); string(got) != content || h.Get("X-Amz-Meta-K") != "v" || h.Get("Content-Encoding") != "gzip" {
			t.Errorf("%q has %d bytes, want %d; %v", key, len(got), len(content), h)
		}
		body.Close()
	}

	to := t.TempDir()
	must(repo.Restore(ctx, second, restore.Options{To: to}))
	for name, content := range map[string]string{"Üben/Bild 1.JPG": "people read this", "a=": "OBJECT", "a/b": "below it", "a%3d": "equals", "x/%2e%2e/y": "parent within"} {
		if got, err := os.ReadFile(filepath.Join(to, name)); err != nil || string(got) != content {
			t.Errorf("file %s: %q, %v", name, got, err)
		}
	}

	must(0, target.List(ctx, "s3/", "", func(i upstream.Info) error { return target.Delete(ctx, i.Name) }))
	must(p.Check(ctx, nil, false))
	restoreBucket("photos", second, len(want))
	if lost := must(p.Check(ctx, objects.All, false)).Lost; len(lost) != len(want) || lost[0].Bucket != "restored" {
		t.Errorf("still lost: %v", lost)
	}
}

// A backup notices new tags, although the content and the time of the object stay the same. A restore brings them back.
func TestTags(t *testing.T) {
	ctx := t.Context()
	_, g := endpoint(t, must(folder.Create(t.TempDir())))
	repo := must(backup.Open(backup.Config{
		Backend: must(folder.Create(t.TempDir())), Keys: seal.NewKey().Keys(seal.NewID()), CacheDir: t.TempDir(),
	}))
	c := must(connect(ctx, g, "photos", true))
	must(0, c.MakeBucket(ctx, "photos", minio.MakeBucketOptions{}))
	tagged := minio.PutObjectOptions{UserTags: map[string]string{"city": "New York", "empty": ""}}
	must(c.PutObject(ctx, "photos", "key", strings.NewReader("x"), 1, tagged))

	roundTrip := func(to string, want map[string]string) {
		t.Helper()
		options := backup.BackupOptions{Source: "photos", Path: "/photos", Files: must(Open(ctx, g, "photos"))}
		s, _, err := repo.Backup(ctx, options)
		must(0, err)
		n, _, err := Restore(ctx, g, to, repo, s)
		must(0, err)

		got := <-c.ListObjects(ctx, to, minio.ListObjectsOptions{WithMetadata: true})
		if n != 1 || !maps.Equal(got.UserTags, want) {
			t.Errorf("restored %d objects with the tags %v, want %v", n, got.UserTags, want)
		}
	}
	roundTrip("first", tagged.UserTags)

	changed := map[string]string{"city": "Zürich"}
	must(0, c.completeTags(ctx, "key", changed))
	roundTrip("second", changed)
}

// A restore reports the objects that a backup lacks or has lost, and continues with the others.
func TestRestoreContinues(t *testing.T) {
	ctx := t.Context()
	_, g := endpoint(t, must(folder.Create(t.TempDir())))
	repo := must(backup.Open(backup.Config{Backend: must(folder.Create(t.TempDir())), Keys: seal.NewKey().Keys(seal.NewID())}))
	s := backuptest.DamagedSnapshot(t, repo, "/photos")
	if n, failed, err := Restore(ctx, g, "photos", repo, s); err != nil || n != 1 || len(failed) != 2 || failed[0].Path != "/photos/lost" {
		t.Errorf("restored %d objects, and not %v; %v", n, failed, err)
	}
}

// Another server on the port of the endpoint gets no request.
func TestOtherCertificate(t *testing.T) {
	_, g := endpoint(t, must(folder.Create(t.TempDir())))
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
