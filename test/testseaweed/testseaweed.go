// Package testseaweed runs a real SeaweedFS server for tests, as a second implementation of S3 besides MinIO. It
// supports versioning and Object Lock. "make test" does not install it, so short runs skip the tests that use it.
package testseaweed

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"coffer/test/testminio"
	"coffer/test/testuser"
)

// Start starts a server on loopback that runs until t ends. It may delay uploads during its first 15 seconds, so subtests
// should share one. The result's NewKey method works only with MinIO.
func Start(t testing.TB) *testminio.Server {
	t.Helper()
	program := testuser.Program(t, "weed")
	s := &testminio.Server{Access: "coffer-test", Secret: "coffer-test-secret"}
	m := testuser.New(t, append(s.Env(), "WEED_MASTER_VOLUME_GROWTH_COPY_1=1")...)
	s.Dir = m.Home

	// Each bucket takes a volume of its own, which is an empty file until it is used.
	args := []string{
		"server", "-dir=" + s.Dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.peers=none", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=256", "-volume.max=1000", "-volume.minFreeSpace=0", "-s3", "-s3.port.iceberg=0",
		"-filer.localSocket=" + m.Path("filer.sock"), "-s3.localSocket=" + m.Path("s3.sock"),
	}
	for _, part := range []string{"master", "volume", "filer"} {
		args = append(args, "-"+part+".port="+freePort(t), "-"+part+".port.grpc="+freePort(t))
	}
	port := freePort(t)
	args = append(args, "-s3.port="+port, "-s3.port.grpc="+freePort(t))
	s.Endpoint = "http://127.0.0.1:" + port

	s.Process = m.Start(program, args...)
	t.Cleanup(s.Process.Kill) // it is slow to stop
	client := s.Client(t)
	s.Process.WaitUntil("SeaweedFS", func() bool { return storesObjects(t.Context(), client) })
	return s
}

func freePort(t testing.TB) string {
	t.Helper()
	_, port, _ := net.SplitHostPort(testuser.FreeAddress(t)) // the address is valid
	return port
}

// storesObjects reports whether an upload succeeds.
func storesObjects(ctx context.Context, client *minio.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	const bucket = "ready"
	_ = client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{}) // an earlier attempt may have created it
	_, err := client.PutObject(ctx, bucket, "ready", strings.NewReader("x"), 1, minio.PutObjectOptions{})
	return err == nil
}
