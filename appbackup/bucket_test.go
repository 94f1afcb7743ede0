package appbackup_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/appbackup"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// appBucket is the bucket "chat" on a real MinIO. Each user has a prefix.
type appBucket struct {
	t      *testing.T
	server *testminio.Server
	admin  *testuser.Machine
}

func newAppBucket(t *testing.T) *appBucket {
	server := testminio.Start(t)
	root := strings.Replace(server.Endpoint, "//", "//"+server.Access+":"+server.Secret+"@", 1)
	b := &appBucket{t: t, server: server, admin: testuser.New(t, "MC_HOST_server="+root)}
	b.mc("mb", "server/chat")
	return b
}

// mc runs MinIO's client. It tries again, because the server accepts objects before it can create keys.
func (b *appBucket) mc(args ...string) {
	b.admin.WaitForOutput(0, "", testuser.Program(b.t, "mc"), args...)
}

func (b *appBucket) url(user string) string { return b.server.Endpoint + "/chat/" + user }

// policy returns the policy in docs/how-to/app-backups.md for a user.
func (b *appBucket) policy(user string) string {
	text, err := os.ReadFile("../docs/how-to/app-backups.md")
	testfiles.Must(b.t, err)
	policy := regexp.MustCompile("(?s)```json\n(.*?)```").FindSubmatch(text)
	if policy == nil {
		b.t.Fatal("docs/how-to/app-backups.md has no policy")
	}
	return strings.NewReplacer("BUCKET", "chat", "USER", user).Replace(string(policy[1]))
}

// addKey creates a permanent access key for the prefix of a user.
func (b *appBucket) addKey(user string) (accessKey, secretKey string) {
	accessKey = "key-of-" + user
	secretKey = rand.Text()
	b.admin.Write("policy.json", b.policy(user))
	b.mc("admin", "user", "svcacct", "add", "server", b.server.Access,
		"--access-key", accessKey, "--secret-key", secretKey, "--policy", "policy.json")
	return accessKey, secretKey
}

// temporaryDrive returns the drive of a user, with a key from MinIO's STS.
func (b *appBucket) temporaryDrive(user string) appbackup.Drive {
	sts, err := credentials.NewSTSAssumeRole(b.server.Endpoint, credentials.STSAssumeRoleOptions{
		AccessKey: b.server.Access, SecretKey: b.server.Secret, Policy: b.policy(user),
	})
	testfiles.Must(b.t, err)
	key, err := sts.GetWithContext(nil)
	testfiles.Must(b.t, err)

	drive, err := appbackup.BucketWithToken(b.url(user), key.AccessKeyID, key.SecretAccessKey, key.SessionToken)
	testfiles.Must(b.t, err)
	return drive
}

// diary is the data of an app with one text.
type diary struct{ text string }

func (d *diary) Export(_ context.Context, dir string) error {
	return os.WriteFile(filepath.Join(dir, "diary"), []byte(d.text), 0o600)
}

func (d *diary) Import(_ context.Context, dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, "diary"))
	d.text = string(text)
	return err
}

func (d *diary) openBackup(t *testing.T, drive appbackup.Drive) *appbackup.Backup {
	deviceKey := make([]byte, 32)
	rand.Read(deviceKey)
	backup, err := appbackup.Open(appbackup.Config{StateDir: t.TempDir(), DeviceKey: deviceKey, Drive: drive, Data: d})
	testfiles.Must(t, err)
	return backup
}

func TestBucketOnMinIO(t *testing.T) {
	t.Parallel()
	bucket := newAppBucket(t)
	accessKey, secretKey := bucket.addKey("ann")
	open := func(url, secretKey string) appbackup.Drive {
		drive, err := appbackup.Bucket(url, accessKey, secretKey)
		testfiles.Must(t, err)
		return drive
	}
	anns := open(bucket.url("ann"), secretKey)

	t.Run("passes CheckDrive", func(t *testing.T) {
		testfiles.Must(t, appbackup.CheckDrive(t.Context(), anns))
	})

	t.Run("restores with a temporary key", func(t *testing.T) {
		ctx := t.Context()
		oldPhone := (&diary{text: "Dear diary"}).openBackup(t, anns)
		key, err := oldPhone.NewKey(ctx)
		testfiles.Must(t, err)
		testfiles.Must(t, oldPhone.TurnOnWithKey(ctx, key))
		testfiles.Must(t, oldPhone.Run(ctx))

		restored := new(diary)
		newPhone := restored.openBackup(t, bucket.temporaryDrive("ann"))
		testfiles.Must(t, newPhone.UnlockWithKey(ctx, key))
		testfiles.Must(t, newPhone.Restore(ctx, appbackup.RestoreOptions{}))
		if restored.text != "Dear diary" {
			t.Errorf("restored %q", restored.text)
		}
	})

	// The name of the other user begins with "ann", too.
	t.Run("keeps users apart", func(t *testing.T) {
		ctx := t.Context()
		annas := bucket.temporaryDrive("anna")
		id, err := annas.Put(ctx, "secret", []byte("mine"))
		testfiles.Must(t, err)

		intruder := open(bucket.url("anna"), secretKey)
		denied := make(map[string]error)
		_, denied["Put"] = intruder.Put(ctx, "secret", []byte("other"))
		_, denied["Get"] = intruder.Get(ctx, id, 0, 4)
		_, denied["List"] = intruder.List(ctx)
		denied["Delete"] = intruder.Delete(ctx, id)
		_, denied["List of the bucket"] = open(bucket.url(""), secretKey).List(ctx)
		_, denied["Find"] = new(diary).openBackup(t, intruder).Find(ctx)
		_, denied["a wrong key"] = open(bucket.url("ann"), "wrong"+secretKey).List(ctx)
		for request, err := range denied {
			if !errors.Is(err, appbackup.ErrDenied) || strings.Contains(err.Error(), secretKey) {
				t.Errorf("%s: got %v, want denied, without the key", request, err)
			}
		}

		if data, err := annas.Get(ctx, id, 0, 4); string(data) != "mine" {
			t.Errorf("the object has become %q, %v", data, err)
		}
	})

	t.Run("never takes a missing bucket for an empty drive", func(t *testing.T) {
		drive, err := appbackup.Bucket(bucket.server.Endpoint+"/typo/ann", bucket.server.Access, bucket.server.Secret)
		testfiles.Must(t, err)
		if _, err := drive.List(t.Context()); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v", err)
		}
	})

	t.Run("finds out whether a denied object is missing", func(t *testing.T) {
		id, err := anns.Put(t.Context(), "present", []byte("x"))
		testfiles.Must(t, err)
		proxy := httptest.NewServer(denyObjects(bucket.server))
		defer proxy.Close()
		drive := open(proxy.URL+"/chat/ann", secretKey)

		if _, err := drive.Get(t.Context(), "absent", 0, 1); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a missing object: %v", err)
		}
		if _, err := drive.Get(t.Context(), id, 0, 1); !errors.Is(err, appbackup.ErrDenied) {
			t.Errorf("an object that exists: %v", err)
		}
	})
}

// denyObjects refuses each request for a range, and passes all other requests to the server.
func denyObjects(server *testminio.Server) http.Handler {
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme = "http"
		r.Out.URL.Host = strings.TrimPrefix(server.Endpoint, "http://")
	}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	})
}

func TestBucketRefusesBadInput(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "of-the-developer")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "of-the-developer")
	inputs := []struct{ url, accessKey, secretKey string }{
		{"", "key", "hunter2"},
		{"s3.example.org/chat/ann", "key", "hunter2"},
		{"https://s3.example.org", "key", "hunter2"},
		{"https://key:hunter2@s3.example.org/chat/ann", "key", "hunter2"},
		{"sftp://example.org/chat", "key", "hunter2"},
		{"rclone:drive:chat", "key", "hunter2"},
		{"https://s3.example.org/chat/ann", "", ""},
		{"https://s3.example.org/chat/ann", "key", ""},
	}
	for _, in := range inputs {
		drive, err := appbackup.Bucket(in.url, in.accessKey, in.secretKey)
		if drive != nil || !errors.Is(err, appbackup.ErrInput) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: got %v, want input, without the key", in, err)
		}
	}
}
