package endpoint

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/prometheus/client_golang/prometheus"

	"coffer/backup/maintenance"
	"coffer/daemon/daemontest"
	"coffer/internal/config"
	"coffer/test/testfiles"
)

// The weekly checks read each object of the gateway once in a round, and count the objects towards their budget.
func TestWeeklyCheckReadsObjects(t *testing.T) {
	const objects, size = 3, 100_000
	const secretKey = "a-long-enough-secret"
	secretFile := filepath.Join(t.TempDir(), "secret")
	testfiles.Must(t, os.WriteFile(secretFile, []byte(secretKey), 0o600))
	place := newSharedTarget(t)
	m := place.target(t, "anna", "[s3]", "listen = '127.0.0.1:1'", "no_backup = ['photos']",
		"[[s3.key]]", "access_key = 'anna'", fmt.Sprintf("secret_file = %q", secretFile)).Machine
	testfiles.Must(t, m.Targets()[0].BackupKeys().Sync(t.Context()))
	service := &host{t: t}
	service.machine.Store(m)
	g := NewRunner(service, m, prometheus.NewRegistry())
	m.Objects = g

	server := httptest.NewServer(g.active)
	defer func() {
		server.Close()
		ended, end := context.WithCancel(t.Context())
		end()
		testfiles.Must(t, g.active.Run(ended))
	}()
	client, err := minio.New(server.Listener.Addr().String(), &minio.Options{
		Creds: credentials.NewStaticV4("anna", secretKey, ""), Region: "us-east-1",
	})
	testfiles.Must(t, err)
	testfiles.Must(t, client.MakeBucket(t.Context(), "photos", minio.MakeBucketOptions{}))
	for i := range objects {
		content := strings.NewReader(strings.Repeat("x", size))
		_, err := client.PutObject(t.Context(), "photos", fmt.Sprint(i), content, size, minio.PutObjectOptions{})
		testfiles.Must(t, err)
	}

	files, err := filepath.Glob(filepath.Join(place.dir, "s3/*/?/?/*.o*"))
	testfiles.Must(t, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		testfiles.Must(t, err)
		content[size/2] ^= 1
		testfiles.Must(t, os.WriteFile(file, content, 0o600))
	}

	// Only a target with an address has a budget.
	m.Targets()[0].URL = "https://example.com/bucket"
	m.Settings.Maintenance = config.Maintenance{Check: config.Interval(7 * 24 * time.Hour), Download: objects * size / 50}
	var result daemontest.Result
	var checks int
	for covered := uint64(0); covered < maintenance.FullWidth; covered += uint64(result.Subset.Width) {
		result, err = daemontest.RunTask(t.Context(), m, "check", "target", maintenance.Subset{From: result.Subset.End()})
		testfiles.Must(t, err)
		checks++
	}

	if lost := g.active.Damage().Lost; len(lost) != objects || checks < 50 || !strings.Contains(result.Text, "lost") {
		t.Errorf("%d checks have found %v; the last one says %q", checks, lost, result.Text)
	}
}
