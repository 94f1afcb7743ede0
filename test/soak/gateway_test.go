package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"coffer/internal/sleep"
	"coffer/test/testfiles"
)

const (
	// gatewayState has the index, the cache and the unfinished uploads of the laptop's gateway.
	gatewayState = ".local/state/coffer/s3"

	// cacheSize is so small that the clients' objects evict each other.
	cacheSize = 1 << 20

	// expiryTimeout is long enough for a new lifecycle rule to run, unless a fault delays it.
	expiryTimeout = 90 * time.Second
)

// writeObject replaces or deletes an object through the gateway, and reports whether that was acknowledged.
func (s *system) writeObject(key string, c content) bool {
	acknowledge := s.objects.begin(key, c)
	var err error
	if c == absent {
		s.deletions.RLock()
		err = s.client.RemoveObject(s.t.Context(), bucket, key, minio.RemoveObjectOptions{})
		s.deletions.RUnlock()
	} else {
		data := c.bytes()
		_, err = s.client.PutObject(s.t.Context(), bucket, key, bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{PartSize: 5 << 20})
	}
	if err != nil {
		s.events.Printf("writing %s: %v", key, err)
		return false
	}
	acknowledge()
	s.count("S3 writes acknowledged", 1)
	return true
}

// checkObject reads an object. The gateway may fail, but must not give a wrong answer.
func (s *system) checkObject(key string) {
	started := time.Now()
	var data []byte
	body, _, _, err := minio.Core{Client: s.client}.GetObject(s.t.Context(), bucket, key, minio.GetObjectOptions{})
	if err == nil {
		defer body.Close()
		data, err = io.ReadAll(body)
	}
	if err != nil && minio.ToErrorResponse(err).Code != minio.NoSuchKey {
		return
	}

	if !s.objects.allows(key, data, period{started, time.Now()}) {
		s.t.Errorf("the gateway has returned %d wrong bytes for %s", len(data), key)
	}
	s.count("S3 reads verified", 1)
}

func (u *user) useObject() {
	key := fmt.Sprintf("client-%d/%d.txt", u.id, u.IntN(25))
	if u.IntN(3) == 0 {
		u.checkObject(key)
	} else {
		u.writeObject(key, u.content())
	}
}

// expireObjects writes some objects, and waits for a new lifecycle rule to delete them. The model would notice if the rule deleted
// any other object, or if an expired one came back.
func (u *user) expireObjects(ctx context.Context) {
	prefix := fmt.Sprintf("logs-%d/", serial.Add(1))
	acknowledgements := make(map[string]func())
	for i := range 3 {
		key := fmt.Sprintf("%s%d.txt", prefix, i)
		if !u.writeObject(key, content(1<<50+serial.Add(1))) {
			return
		}
		acknowledgements[key] = u.objects.begin(key, absent)
	}

	// The other users' deletions and rewinds may have put the rules on hold.
	u.run("s3", "resume", bucket)

	yesterday := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -1)
	rule := lifecycle.Rule{
		Status:     "Enabled",
		RuleFilter: lifecycle.Filter{Prefix: prefix},
		Expiration: lifecycle.Expiration{Date: lifecycle.ExpirationDate{Time: yesterday}},
	}
	if err := u.client.SetBucketLifecycle(ctx, bucket, &lifecycle.Configuration{Rules: []lifecycle.Rule{rule}}); err != nil {
		u.events.Printf("setting a rule for %s: %v", prefix, err)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, expiryTimeout)
	defer cancel()
	for len(acknowledgements) > 0 && sleep.For(ctx, time.Second) {
		for key, acknowledge := range acknowledgements {
			_, err := u.client.StatObject(ctx, bucket, key, minio.StatObjectOptions{})
			if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
				acknowledge()
				delete(acknowledgements, key)
				u.count("objects expired", 1)
			}
		}
	}
}

// damageCache overwrites the start of every file in the gateway's cache.
func (s *system) damageCache() {
	paths, err := filepath.Glob(s.laptop.Path(gatewayState, "cache", "*"))
	testfiles.Must(s.t, err)

	for _, path := range paths {
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue // evicted meanwhile
		}
		testfiles.Must(s.t, err)
		_, err = file.WriteString("damage")
		testfiles.Must(s.t, errors.Join(err, file.Close()))
		s.count("cached files damaged", 1)
	}
}

// countCacheHits records how many reads the cache has answered since the service started.
func (s *system) countCacheHits() {
	hits, err := s.service.scrape(`coffer_s3_cache_reads_total{result="hit"}`)
	testfiles.Must(s.t, err)
	s.count("S3 reads from the cache", int(hits[0]))
}

// loseGatewayDisk kills the service, whose gateway then has to take its objects over from the target alone.
//
// It waits for the clients' deletions, because an interrupted one may then be reported as a loss; see "Limits" in proxy/DESIGN.md.
// TestEndpointLinearizable covers that case.
func (s *system) loseGatewayDisk() {
	s.deletions.Lock()
	defer s.deletions.Unlock()
	s.kill(s.service)
	testfiles.Must(s.t, os.RemoveAll(s.laptop.Path(gatewayState)))
}
