package objects

import (
	"strings"
	"testing"

	"coffer/proxy/internal/index"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testvector"
)

// newFormatTwoStore returns a store with the objects of 1.0.0-rc.5, and the link through which it reaches them.
func newFormatTwoStore(t *testing.T) (*testStore, *link) {
	s := newStore(t)
	l := &link{ObjectBackend: s.faults}
	s.config.Keys, _ = testvector.Endpoint(t, "../testdata/vectors2.json", s.faults)
	s.config.Backend, s.config.maxRewrite = l, 1
	s.reopen(true)
	return s, l
}

// objectFiles returns the names of the files that contain versions.
func (s *testStore) objectFiles() (names []string) {
	for _, name := range backendtest.List(s.t, s.faults, s.prefix(), "") {
		if n, err := s.splitName(name); err == nil && n.key != "" {
			names = append(names, name)
		}
	}
	return names
}

// The upgrade is killed at each request in turn. The same machine and a new one then serve the same objects from the same files,
// and finish the upgrade.
func TestUpgradeIsKilled(t *testing.T) {
	need.Slow(t)
	for request, struck := 1, true; struck; request++ {
		for _, newMachine := range []bool{false, true} {
			s, l := newFormatTwoStore(t)
			want, files := s.describeAll(), strings.Join(s.objectFiles(), "\n")

			l.plan(crashAfter, request, true)
			s.Maintain(t.Context())
			struck, _ = l.heal()
			if newMachine {
				s.loseMachine()
			} else {
				s.must(s.release())
				s.open()
			}

			for _, when := range []string{"at once", "after the upgrade"} {
				if got := s.describeAll(); got != want || strings.Join(s.objectFiles(), "\n") != files {
					t.Fatalf("request %d, %s: the store has\n%s\nwant\n%s", request, when, got, want)
				}
				s.Maintain(t.Context())
			}
			s.must(s.CheckIntact(t.Context()))
			if b, err := s.Bucket("bucket"); err != nil || b.Format != index.BucketFormat || b.Tags != "a=b" || len(s.replicaFiles()) != 1 {
				t.Fatalf("request %d: the bucket is %+v, %v, and the replica %q", request, b, err, s.replicaFiles())
			}
		}
	}
}

// Format 2 would ignore attribute files, so a bucket gets none until its settings have the flag that stops it.
func TestAttributeFilesNeedFence(t *testing.T) {
	const flagsOffset, fence = 11, 64
	s, _ := newFormatTwoStore(t)
	s.must(s.put("key", []byte("large")))
	for _, upgraded := range []bool{false, true} {
		s.must(s.setTags(s.find("key"), newRandomID()))
		settings, _ := backendtest.Get(t, s.faults, s.fileOf("", ""), 0, -1)
		fenced, hasFile := settings[flagsOffset]&fence != 0, s.find("key").Object.AttributeGeneration != 0
		if fenced != upgraded || hasFile != upgraded {
			t.Errorf("upgraded: %t, fenced: %t, attribute file: %t", upgraded, fenced, hasFile)
		}
		s.Maintain(t.Context())
	}
}

// The upgrade from format 3 rewrites the settings of the bucket, and no object.
func TestUpgradeFromFormatThree(t *testing.T) {
	s := newStore(t)
	s.config.Keys, _ = testvector.Endpoint(t, "../testdata/vectors3.json", s.faults)
	s.reopen(false)
	files := strings.Join(s.objectFiles(), "\n")

	s.Maintain(t.Context())
	s.loseMachine()
	if b, err := s.Bucket("bucket"); err != nil || b.Format != index.BucketFormat || b.Tags != "a=b" {
		t.Errorf("the bucket is %+v, %v", b, err)
	}
	if got := strings.Join(s.objectFiles(), "\n"); got != files || s.find("tagged").Object.Headers["x-amz-tagging"] != "c=d" {
		t.Errorf("the tags are lost, or the files have changed from\n%s\nto\n%s", files, got)
	}
}
