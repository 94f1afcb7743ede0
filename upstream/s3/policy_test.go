package s3_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// appendOnly returns an access key of a real server with the policy in docs/how-to/immutable-backups.md.
func appendOnly(t *testing.T, server *testminio.Server, c s3.Config) credentials.Value {
	t.Helper()
	text, err := os.ReadFile("../../docs/how-to/immutable-backups.md")
	if err != nil {
		t.Fatal(err)
	}
	policy := regexp.MustCompile(`(?s)    (\{"Version": "2012-10-17".*?\}\]\})\n`).FindSubmatch(text)
	if policy == nil {
		t.Fatal("docs/how-to/immutable-backups.md has no policy")
	}
	keys, err := credentials.NewSTSAssumeRole(server.Endpoint, credentials.STSAssumeRoleOptions{
		AccessKey: server.Access, SecretKey: server.Secret, RoleARN: "arn:x:x:x:x", RoleSessionName: "test",
		Policy: strings.NewReplacer("BUCKET", c.Bucket, "PREFIX", c.Prefix).Replace(string(policy[1])),
	})
	if err != nil {
		t.Fatal(err)
	}
	v, err := keys.GetWithContext(nil)
	for range 100 { // the server is ready for objects before it can create keys
		if err == nil || !strings.Contains(err.Error(), "not initialized") {
			break
		}
		time.Sleep(200 * time.Millisecond)
		v, err = keys.GetWithContext(nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func denied(err error) bool {
	var answer minio.ErrorResponse
	return errors.As(err, &answer) && answer.Code == minio.AccessDenied
}

// TestAppendOnlyPolicy uses an access key with the policy of the guide. A machine must be able to
// back up. An attacker with the key must not be able to destroy backups.
func TestAppendOnlyPolicy(t *testing.T) {
	need.Slow(t)
	_, owner, c := lockedBucket(t, testminio.Start(t), "governance")
	server := &testminio.Server{Endpoint: c.Endpoint, Access: c.AccessKey, Secret: c.SecretKey.Reveal()}
	v := appendOnly(t, server, c)
	t.Setenv("AWS_ACCESS_KEY_ID", v.AccessKeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", v.SecretAccessKey)
	t.Setenv("AWS_SESSION_TOKEN", v.SessionToken)
	c.AccessKey, c.SecretKey, c.Create, c.Region = "", s3.Secret{}, false, ""
	b, err := s3.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	data := backendtest.Bytes(17 << 20)
	backendtest.Put(t, b, "repo/pack", data[:1000], upstream.PutOptions{IfAbsent: true})
	backendtest.Get(t, b, "repo/pack", 0, -1)
	if _, err := b.Put(t.Context(), "repo/long", bytes.NewReader(data), -1, upstream.PutOptions{}); err != nil {
		t.Error(err)
	}
	putLocked(t, owner, c, "repo/old", minio.Governance, 1)
	if until, err := b.Renew(t.Context(), "repo/", everything); err != nil || inDays(until) != 30 {
		t.Errorf("locked until %v, %v", until, err)
	}
	if names := backendtest.List(t, b, "", ""); len(names) != 3 {
		t.Errorf("stored: %q", names)
	}

	if _, err := b.Put(t.Context(), "repo/tombstones/1", bytes.NewReader(data[:10]), 10, upstream.PutOptions{}); !denied(err) {
		t.Errorf("a tombstone was started: %v", err)
	}
	if err := b.Delete(t.Context(), "repo/pack"); !denied(err) {
		t.Errorf("an object was hidden: %v", err)
	}

	// Only the policy protects a version whose lock has expired.
	putLocked(t, owner, c, "repo/unlocked", "", 0)
	attacker := clientWithKey(t, server, v)
	versions := 0
	for o := range owner.ListObjects(t.Context(), c.Bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
		versions++
		options := minio.RemoveObjectOptions{VersionID: o.VersionID, GovernanceBypass: !strings.HasSuffix(o.Key, "unlocked")}
		wantOnlyOwnerCan(t, "remove a version of "+o.Key, attacker, owner, func(client *minio.Client) error {
			return client.RemoveObject(t.Context(), c.Bucket, o.Key, options)
		})
	}
	if versions != 4 {
		t.Errorf("%d versions", versions)
	}
	wantOnlyOwnerCan(t, "change the lifecycle rules", attacker, owner, func(client *minio.Client) error {
		return client.SetBucketLifecycle(t.Context(), c.Bucket, nil)
	})

	// A bucket with object lock lets nobody suspend versioning, so this needs one without.
	c.Bucket = "versioned"
	err = errors.Join(owner.MakeBucket(t.Context(), c.Bucket, minio.MakeBucketOptions{}), owner.EnableVersioning(t.Context(), c.Bucket))
	if err != nil {
		t.Fatal(err)
	}
	attacker = clientWithKey(t, server, appendOnly(t, server, c))
	wantOnlyOwnerCan(t, "suspend versioning", attacker, owner, func(client *minio.Client) error {
		return client.SuspendVersioning(t.Context(), c.Bucket)
	})
}

func clientWithKey(t *testing.T, server *testminio.Server, v credentials.Value) *minio.Client {
	t.Helper()
	options := &minio.Options{Creds: credentials.NewStaticV4(v.AccessKeyID, v.SecretAccessKey, v.SessionToken)}
	client, err := minio.New(strings.TrimPrefix(server.Endpoint, "http://"), options)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// wantOnlyOwnerCan checks that a request is denied to the attacker. The owner then sends the same request, whose success
// proves that it was the attacker's policy that stopped them.
func wantOnlyOwnerCan(t *testing.T, what string, attacker, owner *minio.Client, request func(*minio.Client) error) {
	t.Helper()
	if err := request(attacker); !denied(err) {
		t.Errorf("the attacker may %s: %v", what, err)
	}
	if err := request(owner); err != nil {
		t.Errorf("the owner cannot %s: %v", what, err)
	}
}

// A version that cannot be locked must be reported, and must not stop the renewal of the others.
func TestRenewContinuesAfterRefusal(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	_, owner, c := lockedBucket(t, server, "compliance")
	const later = 30
	putLocked(t, owner, c, "repo/a", "", 0)
	for i := range later {
		putLocked(t, owner, c, fmt.Sprint("repo/z", i), minio.Compliance, 1)
	}

	user := server.NewKey(t, "limited", `{"Version": "2012-10-17", "Statement": [
		{"Effect": "Allow", "Resource": "arn:aws:s3:::*", "Action": "s3:*"},
		{"Effect": "Deny", "Resource": "arn:aws:s3:::*/*repo/a", "Action": "s3:PutObjectRetention"}]}`)
	c.AccessKey, c.SecretKey = user.Access, s3.NewSecret(user.Secret)
	b, err := s3.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Renew(t.Context(), "repo/", everything); !errors.Is(err, upstream.ErrNotLocked) {
		t.Errorf("a version that cannot be locked gives %v", err)
	}
	for i := range later {
		if _, days := daysLeft(t, owner, c, fmt.Sprint("repo/z", i), ""); days != 30 {
			t.Fatalf("a later object is locked for %d days", days)
		}
	}
}
