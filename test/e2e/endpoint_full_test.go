package e2e

import (
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/test/need"
	"coffer/test/testuser"
)

// TestEndpointFull: the disk of the backend or of the state folder is full. Clients get a clear error,
// reads continue, and writes succeed when there is room again.
func TestEndpointFull(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	t.Parallel()
	for where, folder := range map[string]string{"storage": "up", "state": ".local/state/coffer"} {
		t.Run(where, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.Must("mount", "--mkdir", "-t", "tmpfs", "-o", "size=100m", "tmpfs", m.Path(folder))
			t.Cleanup(func() { m.Must("umount", "--lazy", m.Path(folder)) })
			m.setUpS3(m.Path("up"))
			service, c := m.serveS3("bucket")
			put := func(key string, size int) error { return putObject(t, c, "bucket", key, strings.Repeat("x", size)) }
			holds := func(want map[string]int) {
				t.Helper()
				if got := listObjects(t, c, "bucket"); !maps.Equal(got, want) {
					t.Errorf("the bucket contains %v, want %v", got, want)
				}
				for key, size := range want {
					if got, err := getObject(t, c, "bucket", key); len(got) != size {
						t.Errorf("%s has %d bytes, want %d; %v", key, len(got), size, err)
					}
				}
			}
			refused := func(what string, err error) {
				t.Helper()
				if e := minio.ToErrorResponse(err); e.Code != "InsufficientStorage" || e.StatusCode != 507 || !strings.Contains(e.Message, "is full") {
					t.Errorf("%s: %v (%+v)", what, err, e)
				}
			}
			must(t, put("before", 1000))
			m.Run("cp", "/dev/zero", m.Path(folder, "filler"))
			refused("small", put("small", 1000))
			refused("stream", put("stream", 3<<20))
			refused("replacing an object", put("before", 2<<20))
			core := minio.Core{Client: c}
			id, err := core.NewMultipartUpload(t.Context(), "bucket", "parts", minio.PutObjectOptions{})
			if err == nil {
				_, err = core.PutObjectPart(t.Context(), "bucket", "parts", id, 1, strings.NewReader(random(1000)), 1000, minio.PutObjectPartOptions{})
			}
			refused("a multipart upload", err)
			holds(map[string]int{"before": 1000})

			service.Kill()
			m.Start("cofferd") // on the full disk
			m.waitForService()
			must(t, os.Remove(m.Path(folder, "filler")))
			testuser.Retry(t, "the S3 gateway", func() error { return put("stream", 3<<20) })
			must(t, put("before", 2000))
			holds(map[string]int{"before": 2000, "stream": 3 << 20})
		})
	}
}
