package endpoint

import (
	"testing"

	"github.com/minio/minio-go/v7"

	"coffer/internal/config"
	"coffer/test/testfiles"
)

// A declined bucket gets no backup when a client creates it, even if the service has not read the answer yet. The answer
// does not restart the gateway.
func TestDeclinedBucketGetsNoBackup(t *testing.T) {
	h := startHost(t)
	before, err := h.runner.current()
	testfiles.Must(t, err)

	testfiles.Must(t, config.Edit(h.path("coffer.toml"), func(s *config.Settings) { s.S3.NoBackup = []string{"ci-*"} }))
	for _, name := range []string{"ci-cache", "films"} {
		testfiles.Must(t, h.client(testSecret).MakeBucket(t.Context(), name, minio.MakeBucketOptions{}))
	}
	if s := h.Machine().Settings; s.BacksUpBucket("ci-cache") || !s.BacksUpBucket("films") {
		t.Errorf("the sources are %+v", s.Folders)
	}
	if after, err := h.runner.current(); err != nil || after != before {
		t.Errorf("the gateway has been replaced (%v)", err)
	}
}
