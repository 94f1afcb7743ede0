//go:build linux

package story

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"coffer/app/gateway"
	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/config"
	"coffer/internal/env"
	"coffer/test/need"
)

// An idle gateway sends fewer than 1,000 requests a day, however many buckets it has, apart from checks. Its backups
// neither grow nor lose the newest one.
func TestIdleGateway(t *testing.T) {
	need.Nightly(t)
	for _, buckets := range []int{1, 30} {
		t.Run(fmt.Sprint(buckets), func(t *testing.T) {
			w := newWorld(t.TempDir(), io.Discard)
			for _, name := range []string{"HOME", "COFFER_CONFIG", "XDG_STATE_HOME", "XDG_CACHE_HOME"} {
				t.Setenv(name, "")
			}
			env.Set(w.sim)
			t.Cleanup(func() { env.Set(nil) })

			emptyPools()
			synctest.Test(t, func(t *testing.T) {
				w.runBoot([]func(){w.setUp, func() { w.runIdleGateway(t, buckets) }})
			})
			if v := w.violation; v != nil {
				t.Errorf("%s: %s", v.kind, v.detail)
			}
		})
	}
}

// runIdleGateway replaces the user's folders with buckets, writes to each once, and then watches the gateway for some days.
func (w *world) runIdleGateway(t *testing.T, buckets int) {
	const day = 24 * time.Hour
	w.must(config.Edit(w.pc.settingsFile(), func(s *config.Settings) {
		s.S3.AllowPlain = true
		s.Keep = config.Keep{Within: config.Duration(day)}
	}))
	w.startService()
	w.mustRun("s3", "on", "--yes")
	var access gateway.EndpointAccess
	w.decode(w.mustRun("s3", "env", "--json"), &access)
	client, err := minio.New(strings.TrimPrefix(access.Endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(access.AccessKey, access.SecretKey, ""), Region: access.Region,
		Transport: &http.Transport{
			DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return w.sim.Dial(ctx, address) },
			DisableKeepAlives: true,
		},
	})
	w.must(err)

	w.must(config.Edit(w.pc.settingsFile(), func(s *config.Settings) { s.Folders = nil }))
	for i := range buckets {
		name := fmt.Sprint("bucket", i)
		w.must(client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{}))
		_, err := client.PutObject(t.Context(), name, "key", strings.NewReader(name), int64(len(name)), minio.PutObjectOptions{})
		w.must(err)
	}

	// The oracles know only folders, so they must not see these backups.
	pass := func(d time.Duration) {
		time.Sleep(d)
		synctest.Wait()
		w.sim.log.TakeAll()
	}

	// Only now can each bucket's snapshot have the final settings.
	pass(time.Hour)
	_, err = service.NewClient(w.settings().Control).Backup(t.Context(), daemon.BackupRequest{}, nil)
	w.must(err)
	snapshots := len(w.sim.storedSnapshots())
	pass(day) // with the first check and restore test

	for range 2 {
		before := w.sim.requests.Load()
		pass(day)
		requests := w.sim.requests.Load() - before
		t.Logf("%d requests in a day", requests)
		if requests >= 1000 {
			t.Error("that is too many")
		}
	}
	if added := len(w.sim.storedSnapshots()) - snapshots; added > 0 {
		t.Errorf("%d snapshots of unchanged buckets", added)
	}

	to := w.newFolder("restored")
	w.mustRun("restore", "/s3/bucket0/key", "--to", to)
	if files := w.readFiles(to, "."); files["key"] != "bucket0" {
		t.Errorf("the newest backup has %q", files)
	}
}
