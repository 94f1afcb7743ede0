package objects

import (
	"errors"
	"strings"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/testvector"
	"coffer/upstream"
)

// newFormatOneStore returns the configuration of a store with the vectors of format 1, which 1.0.0-rc.1 wrote.
func newFormatOneStore(t *testing.T) (s *testStore, c Config, current map[string]string) {
	s = newStore(t)
	c = s.config
	c.Keys, current = testvector.Endpoint(t, "../testdata/vectors.json", s.faults)
	return s, c, current
}

func convert(t *testing.T, c Config) error {
	conversion, err := PlanConversion(t.Context(), c)
	if err != nil {
		return err
	}
	return conversion.Run(t.Context())
}

// The conversion is killed at each request in turn, and then repeated.
func TestConversionIsKilled(t *testing.T) {
	var want string
	for request, struck := 1, true; struck; request += 3 {
		s, c, current := newFormatOneStore(t)
		l := &link{ObjectBackend: s.faults}
		c.Backend = l
		l.plan(crashAfter, request, true)
		_ = convert(t, c) // it fails unless it has needed fewer requests
		struck, _ = l.heal()
		s.must(convert(t, c))

		s.config.Keys = c.Keys
		s.reopen(true)
		s.must(s.CheckIntact(t.Context()))
		for key, content := range current {
			if got := s.get(key); string(got) != content {
				t.Fatalf("request %d: %s contains %q, want %q", request, key, got, content)
			}
		}
		if got := s.describeAll(); s.get("deleted") != nil || (want != "" && got != want) {
			t.Fatalf("request %d: the store has\n%s\nwant\n%s", request, got, want)
		}
		want = s.describeAll()
	}
}

func TestConversionKeepsDamagedFiles(t *testing.T) {
	s, c, _ := newFormatOneStore(t)
	conversion, err := PlanConversion(t.Context(), c)
	s.must(err)
	name := conversion.files[0]
	sealed, info := backendtest.Get(t, s.faults, name, 0, -1)
	sealed[len(sealed)/2] ^= 1
	backendtest.Put(t, s.faults, name, sealed, upstream.PutOptions{Meta: info.Meta})

	if err := conversion.Run(t.Context()); err == nil || !strings.Contains(err.Error(), name) {
		t.Errorf("the conversion returns %v", err)
	}
	for _, name := range conversion.files {
		_, err := s.faults.Head(t.Context(), name)
		s.must(err)
	}
	c.Dir = t.TempDir()
	if _, err := Open(t.Context(), c); !errors.Is(err, ErrFormat1) {
		t.Errorf("opening the store returns %v", err)
	}
}
