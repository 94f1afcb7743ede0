package s3_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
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
	t.Run("MinIO", func(t *testing.T) { test(t, testminio.Start(t)) })
	t.Run("SeaweedFS", func(t *testing.T) {
		need.Slow(t)
		test(t, testseaweed.Start(t))
	})
}

// TestObjectLock runs all lock tests on one server of each kind, because a server is slow to start.
func TestObjectLock(t *testing.T) {
	onLockingServers(t, func(t *testing.T, server *testminio.Server) {
		t.Run("writes", func(t *testing.T) { testLock(t, server) })
		t.Run("renewal", func(t *testing.T) { testRenew(t, server) })
		t.Run("versions", func(t *testing.T) { testRenewLocksEachVersion(t, server) })
		t.Run("ignored renewal", func(t *testing.T) { testRenewReadsLockBack(t, server) })
		t.Run("plain bucket", func(t *testing.T) { testLockNeedsBucket(t, server) })
		t.Run("full pack", func(t *testing.T) { testAsOfReadsFullPack(t, server) })
	})
}

// lockedBucket returns a real bucket that locks names below "repo/", and a client for an attacker with the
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
	attacker, err := minio.New(strings.TrimPrefix(server.Endpoint, "http://"), &minio.Options{Creds: credentials.NewStaticV4(server.Access, server.Secret, "")})
	if err != nil {
		t.Fatal(err)
	}
	return b, attacker, c
}

// testLock checks that an attacker with the access key can hide objects, but not destroy them. Each kind of
// write must set the lock.
func testLock(t *testing.T, server *testminio.Server) {
	for _, mode := range []string{"governance", "compliance"} {
		t.Run(mode, func(t *testing.T) {
			b, attacker, c := lockedBucket(t, server, mode)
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
				info, err := attacker.StatObject(t.Context(), c.Bucket, c.Prefix+name, minio.StatObjectOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if got := info.Metadata.Get("X-Amz-Object-Lock-Mode"); got != strings.ToUpper(mode) {
					t.Errorf("%s: mode %q", name, got)
				}
				if info.StorageClass != "REDUCED_REDUNDANCY" && info.Metadata.Get("X-Amz-Storage-Class") != "REDUCED_REDUNDANCY" {
					t.Errorf("%s: storage class %q", name, info.StorageClass)
				}
				err = attacker.RemoveObject(t.Context(), c.Bucket, c.Prefix+name, minio.RemoveObjectOptions{VersionID: info.VersionID})
				if err == nil {
					t.Errorf("%s: a locked version was removed", name)
				}
				if err := b.Delete(t.Context(), name); err != nil {
					t.Errorf("%s: %v", name, err)
				}
				if _, err := b.Head(t.Context(), name); !errors.Is(err, upstream.ErrNotExist) {
					t.Errorf("%s: removed, and %v", name, err)
				}
				old, err := attacker.GetObject(t.Context(), c.Bucket, c.Prefix+name, minio.GetObjectOptions{VersionID: info.VersionID})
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
			if objects, bytes := countHidden(t, attacker, c); objects != 5 || bytes < int64(len(long)) {
				t.Errorf("hidden: %d objects, %d bytes", objects, bytes)
			}
		})
	}
}

func everything(string) bool { return true }

// daysLeft returns the mode of a version's lock, and the days until it ends, rounded.
func daysLeft(t *testing.T, client *minio.Client, c s3.Config, name, version string) (minio.RetentionMode, int) {
	t.Helper()
	mode, until, err := client.GetObjectRetention(t.Context(), c.Bucket, c.Prefix+name, version)
	if err != nil {
		t.Fatalf("the lock of %s: %v", name, err)
	}
	return *mode, inDays(*until)
}

func inDays(until time.Time) int { return int(math.Round(time.Until(until).Hours() / 24)) }

// putLocked stores a version with the given lock, or with none if days is 0, and returns its ID.
func putLocked(t *testing.T, client *minio.Client, c s3.Config, name string, mode minio.RetentionMode, days int) string {
	t.Helper()
	options := minio.PutObjectOptions{SendContentMd5: true}
	if days > 0 {
		options.Mode = mode
		options.RetainUntilDate = time.Now().AddDate(0, 0, days).UTC().Truncate(time.Second)
	}
	stored, err := client.PutObject(t.Context(), c.Bucket, c.Prefix+name, strings.NewReader("x"), 1, options)
	if err != nil {
		t.Fatal(err)
	}
	return stored.VersionID
}

// A lock of 30 days is renewed when fewer than 15 are left, however recently the object was written.
func testRenew(t *testing.T, server *testminio.Server) {
	b, client, c := lockedBucket(t, server, "compliance")
	want := map[int]int{14: 30, 16: 16, 100: 100}
	for days := range want {
		putLocked(t, client, c, fmt.Sprint("repo/", days), minio.Compliance, days)
	}
	putLocked(t, client, c, "repo/unneeded", minio.Compliance, 1)

	until, err := b.Locker().Renew(t.Context(), "repo/", func(name string) bool { return name != "repo/unneeded" })
	if err != nil || inDays(until) != 16 {
		t.Errorf("locked until %v, %v; want 16 days", until, err)
	}
	for days, left := range want {
		if _, got := daysLeft(t, client, c, fmt.Sprint("repo/", days), ""); got != left {
			t.Errorf("a lock of %d days now has %d, want %d", days, got, left)
		}
	}
	if _, got := daysLeft(t, client, c, "repo/unneeded", ""); got != 1 {
		t.Errorf("the unneeded object is locked for %d days", got)
	}
}

// An attacker covers the real version with others that have a weaker lock, and then hides them all.
func testRenewLocksEachVersion(t *testing.T, server *testminio.Server) {
	b, client, c := lockedBucket(t, server, "compliance")
	versions := []string{
		putLocked(t, client, c, "repo/pack", minio.Compliance, 1),
		putLocked(t, client, c, "repo/pack", "", 0),
		putLocked(t, client, c, "repo/pack", minio.Governance, 3650),
	}
	if until, err := b.LockedUntil(t.Context(), "repo/pack"); err != nil || !until.IsZero() {
		t.Errorf("a governance lock counts until %v, %v", until, err)
	}
	if err := client.RemoveObject(t.Context(), c.Bucket, c.Prefix+"repo/pack", minio.RemoveObjectOptions{}); err != nil {
		t.Fatal(err)
	}

	if until, err := b.Renew(t.Context(), "repo/", everything); err != nil || inDays(until) != 30 {
		t.Errorf("locked until %v, %v; want 30 days", until, err)
	}
	for i, version := range versions {
		if mode, days := daysLeft(t, client, c, "repo/pack", version); mode != minio.Compliance || days != 30 {
			t.Errorf("version %d has a %s lock for %d days", i, mode, days)
		}
		options := minio.RemoveObjectOptions{VersionID: version, GovernanceBypass: true}
		if client.RemoveObject(t.Context(), c.Bucket, c.Prefix+"repo/pack", options) == nil {
			t.Errorf("version %d was deleted", i)
		}
	}
}

// A service that accepts a renewal without applying it must not make the backups look locked.
func testRenewReadsLockBack(t *testing.T, server *testminio.Server) {
	_, client, c := lockedBucket(t, server, "compliance")
	putLocked(t, client, c, "repo/pack", minio.Compliance, 1)
	b := openWith(t, c, func(r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPut {
			return page(r, 200, ""), nil
		}
		return nil, nil
	})
	if until, err := b.Renew(t.Context(), "repo/", everything); !errors.Is(err, upstream.ErrNotLocked) {
		t.Errorf("locked until %v, %v", until, err)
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

// countHidden counts the deleted and replaced objects below repo/ that still exist.
func countHidden(t *testing.T, client *minio.Client, c s3.Config) (objects int, bytes int64) {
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
func testAsOfReadsFullPack(t *testing.T, server *testminio.Server) {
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

// A view of the past shows the versions of that time, whatever an attacker has written or deleted since.
func TestAsOfIgnoresLaterChanges(t *testing.T) {
	entry := func(kind, name string, year int) string {
		const format = "<%s><Key>pre/fix-%s</Key><ETag>%d</ETag><LastModified>%[3]d-01-01T00:00:00Z</LastModified></%[1]s>"
		return fmt.Sprintf(format, kind, name, year)
	}
	listing := entry("Version", "added", 2021) +
		entry("DeleteMarker", "deleted", 2021) + entry("Version", "deleted", 2019) +
		entry("DeleteMarker", "expired", 2019) + entry("Version", "expired", 2018) +
		entry("Version", "pack", 2022) + entry("Version", "pack", 2021) +
		entry("Version", "replaced", 2021) + entry("Version", "replaced", 2019) + entry("Version", "replaced", 2018)
	b, w := openUnreachable(t, -1)
	w.reset(func(_ int, r *http.Request) (*http.Response, error) {
		return page(r, 200, "<ListVersionsResult>"+listing+"</ListVersionsResult>"), nil
	}, nil)

	past := b.AsOf(time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC), []string{""}, func(name string) bool { return name == "pack" })
	var got []string
	err := past.List(t.Context(), "", "", func(info upstream.Info) error {
		got = append(got, info.Name+" "+info.ETag)
		return nil
	})
	if want := "deleted 2019, pack 2021, replaced 2019"; err != nil || strings.Join(got, ", ") != want {
		t.Errorf("got %q, %v; want %s", got, err, want)
	}
}
