package web

import (
	"io"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/internal/config"
	"coffer/machine"
	"coffer/proxy"
	"coffer/seal"
	"coffer/test/testfiles"
	"coffer/upstream/folder"
)

type gatewayKeys struct{ keys *seal.Keys }

func (g gatewayKeys) Keys() (*seal.Keys, error) { return g.keys, nil }

// addBucket gives the site's machine an S3 gateway with the backed-up bucket "app", and returns a client for it.
func (s *site) addBucket() *minio.Client {
	t := s.t
	target, err := folder.Create(t.TempDir())
	testfiles.Must(t, err)
	gateway, err := proxy.New(proxy.Config{
		Backend: target, Keys: gatewayKeys{seal.NewKey().Keys(seal.NewID())}, StateDir: t.TempDir(),
		Access: []proxy.AccessKey{proxy.NewAccessKey("app", "password", nil, "")},
	})
	testfiles.Must(t, err)
	server := httptest.NewServer(gateway)
	t.Cleanup(server.Close)

	address, secret, file := server.Listener.Addr().String(), filepath.Join(s.dir, "secret"), s.Machine().File
	testfiles.Must(t, os.WriteFile(secret, []byte("password"), 0o600))
	testfiles.Must(t, config.SetS3Listen(file, address))
	testfiles.Must(t, config.Add(file, &config.Settings{
		Folders: []config.Folder{{Bucket: "app"}}, S3: config.S3{Keys: []config.S3Key{{AccessKey: "app", SecretFile: secret}}},
	}))
	m, err := machine.Open(file, machine.Options{})
	testfiles.Must(t, err)
	s.machine.Store(m)

	client, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4("app", "password", ""), Region: "us-east-1"})
	testfiles.Must(t, err)
	testfiles.Must(t, client.MakeBucket(t.Context(), "app", minio.MakeBucketOptions{}))
	return client
}

// A bucket can be taken back like a folder. In place of an undo, the result leads to the backup that the restore has made.
func TestRewindBucket(t *testing.T) {
	u, ctx := newRewindUser(t), t.Context()
	client := u.addBucket()
	put := func(key, content string) {
		_, err := client.PutObject(ctx, "app", key, strings.NewReader(content), int64(len(content)), minio.PutObjectOptions{})
		testfiles.Must(t, err)
	}
	want := func(key, content string) {
		t.Helper()
		object, err := client.GetObject(ctx, "app", key, minio.GetObjectOptions{})
		testfiles.Must(t, err)
		defer object.Close()
		if got, _ := io.ReadAll(object); string(got) != content {
			t.Fatalf("%s contains %q, want %q", key, got, content)
		}
	}

	put("letter", "Dear Anna")
	m := u.Machine()
	bucket := m.Settings.Folders[1]
	good, _, err := m.Targets()[0].Backup(ctx, bucket, m.BackupOptions(bucket))
	testfiles.Must(t, err)
	put("letter", "garbage")
	put("note", "pay")

	// Without a time, the picked object is not replaced, which the result must say.
	u.submitRestore("/files", url.Values{"path": {"/s3/app/letter"}})
	u.checkText("No file was put back", "not replaced")

	u.open(previewLink("/s3/app", good.ID, modeExact))
	u.checkText("1 changed file gets its old content back", "1 newer object leaves the bucket", "Stop the app", "!can undo this")
	u.submitRewind(u.form(modeExact))
	u.checkText("is back as it was", "1 file restored", "Nothing was lost", "!>Undo<")
	want("letter", "Dear Anna")
	want("note", "")
	if !slices.Contains(u.calls, "backup") {
		t.Error("no backup has followed the rewind")
	}
	u.followLink("Show the files")
	u.checkText(">letter<", "!>note<")
	u.open("/files/result")

	u.followLink("See what would change")
	u.submitRewind(u.form(modeExact))
	want("letter", "garbage")
	want("note", "pay")
}

// The backups escape "%" in the names of objects, which the user must not see.
func TestObjectNames(t *testing.T) {
	u := newRewindUser(t)
	const key = "50%/100% sure.txt"
	_, err := u.addBucket().PutObject(t.Context(), "app", key, strings.NewReader("yes"), 3, minio.PutObjectOptions{})
	testfiles.Must(t, err)
	m := u.Machine()
	bucket := m.Settings.Folders[1]
	_, _, err = m.Targets()[0].Backup(t.Context(), bucket, m.BackupOptions(bucket))
	testfiles.Must(t, err)

	u.open(link("/files", "path", "/s3/app/50%25"))
	u.checkText("<h1>50%<", ">100% sure.txt<")
	if files := u.unzip(u.client, link("/files/download", "path", "/s3/app")); files["app/"+key] == nil {
		t.Errorf("the archive has %v", files)
	}
}
