package s3_test

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testminio"
	"coffer/test/testseaweed"
	"coffer/upstream"
	"coffer/upstream/s3"
)

// onLockingServers runs test against each of the two servers that implement Object Lock.
func onLockingServers(t *testing.T, test func(*testing.T, *testminio.Server)) {
	need.Slow(t)
	t.Run("MinIO", func(t *testing.T) { test(t, testminio.Start(t)) })
	t.Run("SeaweedFS", func(t *testing.T) { test(t, testseaweed.Start(t)) })
}

// TestObjectLock runs all lock tests on one server of each kind, because a server is slow to start.
func TestObjectLock(t *testing.T) {
	onLockingServers(t, func(t *testing.T, server *testminio.Server) {
		t.Run("writes", func(t *testing.T) { testLock(t, server) })
		t.Run("extend", func(t *testing.T) { testExtend(t, server) })
		t.Run("plain bucket", func(t *testing.T) { testLockNeedsBucket(t, server) })
		t.Run("full pack", func(t *testing.T) { testPastReadsFullPack(t, server) })
	})
}

// lockedBucket returns a real bucket that locks names below "repo/", and a client for a thief of the
// access key.
func lockedBucket(t *testing.T, server *testminio.Server, mode string) (*s3.Backend, *minio.Client, s3.Config) {
	t.Helper()
	c := s3Config(t, server)
	c.Class = "REDUCED_REDUNDANCY"
	c.Lock = s3.Lock{Mode: mode, Days: 30, Prefix: "repo/"}
	b, err := s3.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	thief, err := minio.New(strings.TrimPrefix(server.Endpoint, "http://"), &minio.Options{Creds: credentials.NewStaticV4(server.Access, server.Secret, "")})
	if err != nil {
		t.Fatal(err)
	}
	return b, thief, c
}

// testLock checks that a thief of the access key can hide objects, but not destroy them. Each kind of
// write must set the lock.
func testLock(t *testing.T, server *testminio.Server) {
	for _, mode := range []string{"governance", "compliance"} {
		t.Run(mode, func(t *testing.T) {
			b, thief, c := lockedBucket(t, server, mode)
			data := backendtest.Bytes(100_000)
			backendtest.Put(t, b, "repo/bytes", data, upstream.PutOptions{})
			if _, err := b.Put(t.Context(), "repo/stream", backendtest.Stream(bytes.NewReader(data)), -1, upstream.PutOptions{}); err != nil {
				t.Fatal(err)
			}
			if _, err := b.Put(t.Context(), "repo/sized", backendtest.Stream(bytes.NewReader(data)), int64(len(data)), upstream.PutOptions{}); err != nil {
				t.Fatal(err)
			}
			if _, err := b.Copy(t.Context(), "repo/copy", "repo/bytes", upstream.PutOptions{}); err != nil {
				t.Fatal(err)
			}
			long := backendtest.Bytes(17 << 20)
			if _, err := b.Put(t.Context(), "repo/parts", bytes.NewReader(long), -1, upstream.PutOptions{}); err != nil {
				t.Fatal(err)
			}
			backendtest.Put(t, b, "s3/object", data, upstream.PutOptions{})
			for _, name := range []string{"repo/bytes", "repo/stream", "repo/sized", "repo/copy", "repo/parts"} {
				info, err := thief.StatObject(t.Context(), c.Bucket, c.Prefix+name, minio.StatObjectOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if got := info.Metadata.Get("X-Amz-Object-Lock-Mode"); got != strings.ToUpper(mode) {
					t.Errorf("%s: mode %q", name, got)
				}
				if info.StorageClass != "REDUCED_REDUNDANCY" && info.Metadata.Get("X-Amz-Storage-Class") != "REDUCED_REDUNDANCY" {
					t.Errorf("%s: storage class %q", name, info.StorageClass)
				}
				err = thief.RemoveObject(t.Context(), c.Bucket, c.Prefix+name, minio.RemoveObjectOptions{VersionID: info.VersionID})
				if err == nil {
					t.Errorf("%s: a locked version was removed", name)
				}
				if err := b.Delete(t.Context(), name); err != nil {
					t.Errorf("%s: %v", name, err)
				}
				if _, err := b.Head(t.Context(), name); !errors.Is(err, upstream.ErrNotExist) {
					t.Errorf("%s: removed, and %v", name, err)
				}
				old, err := thief.GetObject(t.Context(), c.Bucket, c.Prefix+name, minio.GetObjectOptions{VersionID: info.VersionID})
				if err != nil {
					t.Fatal(err)
				}
				var got bytes.Buffer
				if _, err := got.ReadFrom(old); err != nil || got.Len() < len(data) {
					t.Errorf("%s: %d bytes of the hidden version, %v", name, got.Len(), err)
				}
			}
			if err := b.Delete(t.Context(), "s3/object"); err != nil {
				t.Fatal(err)
			}
			if objects, bytes := hidden(t, thief, c); objects != 5 || bytes < int64(len(long)) {
				t.Errorf("hidden: %d objects, %d bytes", objects, bytes)
			}
		})
	}
}

// testExtend extends the lock of needed objects.
func testExtend(t *testing.T, server *testminio.Server) {
	b, client, c := lockedBucket(t, server, "compliance")
	short := c
	short.Lock.Days = 1
	before, err := s3.Open(t.Context(), short)
	if err != nil {
		t.Fatal(err)
	}
	backendtest.Put(t, before, "repo/pack", backendtest.Bytes(100), upstream.PutOptions{})
	until := func() time.Time {
		_, at, err := client.GetObjectRetention(t.Context(), c.Bucket, c.Prefix+"repo/pack", "")
		if err != nil {
			t.Fatal(err)
		}
		return *at
	}
	if left := time.Until(until()); left > 25*time.Hour {
		t.Fatalf("locked for %v", left)
	}
	if done, err := b.Extend(t.Context(), "repo/pack", time.Now().Add(-14*24*time.Hour)); err != nil || done {
		t.Errorf("with 16 of 30 days left: extended %t, %v; want false", done, err)
	}
	if done, err := b.Extend(t.Context(), "repo/pack", time.Now().Add(-16*24*time.Hour)); err != nil || !done {
		t.Fatalf("with 14 of 30 days left: extended %t, %v; want true", done, err)
	}
	if left := time.Until(until()); left < 29*24*time.Hour {
		t.Errorf("extended to %v", left)
	}
	if b.Locker() == nil {
		t.Error("Locker returns nil, so a prune would extend no lock")
	}
}

// testLockNeedsBucket checks that a bucket without object lock is refused.
func testLockNeedsBucket(t *testing.T, server *testminio.Server) {
	c := s3Config(t, server)
	if _, err := s3.Open(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	c.Lock = s3.Lock{Mode: "governance", Days: 1}
	if _, err := s3.Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), "without object lock") {
		t.Errorf("got %v", err)
	}
}

// hidden counts the deleted and replaced objects below repo/ that still exist.
func hidden(t *testing.T, client *minio.Client, c s3.Config) (objects int, bytes int64) {
	t.Helper()
	for o := range client.ListObjectsIter(t.Context(), c.Bucket, minio.ListObjectsOptions{Prefix: c.Prefix + "repo/", Recursive: true, WithVersions: true}) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
		if !o.IsLatest && !o.IsDeleteMarker {
			objects++
			bytes += o.Size
		}
	}
	return objects, bytes
}

// A full pack exceeds the size limit for listings, which must not apply to the old version of an object.
func testPastReadsFullPack(t *testing.T, server *testminio.Server) {
	b, _, _ := lockedBucket(t, server, "governance")
	pack := backendtest.Bytes(24 << 20)
	backendtest.Put(t, b, "repo/pack", pack, upstream.PutOptions{})

	past := b.AsOf(time.Now().Add(time.Hour), []string{"repo/"}, func(string) bool { return false })
	r, _, err := past.Get(t.Context(), "repo/pack", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, pack) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(pack), err)
	}
}
