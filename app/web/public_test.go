package web

import (
	"strings"
	"testing"
)

func TestPublicBucketIsMarked(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	s.configureGateway()
	s.setGateway("working")
	s.fakeService.mu.Lock()
	s.status.EndpointHealth.Buckets[1].PublicReads = true
	s.fakeService.mu.Unlock()

	if _, page := s.get(t, c, "/buckets"); strings.Count(page, "Public reads") != 1 {
		t.Errorf("want one public bucket in\n%s", page)
	}
}
