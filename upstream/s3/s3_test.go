package s3_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/testminio"
	"coffer/upstream"
	"coffer/upstream/s3"
)

var buckets atomic.Int32

func s3Config(t *testing.T, s *testminio.Server) s3.Config {
	return s3.Config{
		Endpoint: s.Endpoint, Bucket: fmt.Sprintf("bucket-%d", buckets.Add(1)), Create: true,
		Prefix: "pre/fix-", AccessKey: s.Access, SecretKey: s3.NewSecret(s.Secret),
	}
}

// Names that MinIO refuses, or does not list.
var minioNames = []string{
	"a", "b/c/d", "A", "Ä", "%", "%41", "a=", "a+", "=", "+", "a b", "é", "a*b?c", "a&b<c>\"d'", "x/.hidden", "...", "~", "a#b", "a:b;c,d@e",
	strings.Repeat("x", 240), strings.Repeat("x", 200) + "/" + strings.Repeat("y", 200), "\x01", "a\tb",
}

func TestS3(t *testing.T) {
	server := testminio.Start(t)
	backendtest.RunObjectBackend(t, backendtest.Subject{
		Open: func(t *testing.T) upstream.Backend {
			b, err := s3.Open(t.Context(), s3Config(t, server))
			if err != nil {
				t.Fatal(err)
			}
			return b
		},
		Names: minioNames,
		Flat:  true,
		Page:  1000,
	})
}
