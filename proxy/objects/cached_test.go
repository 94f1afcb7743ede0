package objects

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"coffer/proxy/internal/cache"
	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/test/faulty"
	"coffer/test/need"
	"coffer/upstream"
)

func newCachingStore(t *testing.T) *testStore {
	s := newStore(t)
	s.config.CacheDir, s.config.CacheSize = CachePath(s.config.Dir), 256<<20
	s.reopen(false)
	s.bucket("bucket", "")
	return s
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

func (s *testStore) cacheFiles() []string {
	files, err := filepath.Glob(filepath.Join(s.config.CacheDir, "*"))
	s.must(err)
	return files
}

func (s *testStore) readCached(v *Version, off, n int64) (data []byte, hit bool, err error) {
	r, err := s.OpenCached(s.t.Context(), v, off, n, cache.Keep)
	if err != nil {
		return nil, false, err
	}
	data, err = io.ReadAll(r)
	return data, r.Hit(), errors.Join(err, r.Close())
}

// expectRead reads a range of "key", whose whole content is want, and checks whether that has needed a request.
func (s *testStore) expectRead(what string, want []byte, off, n int, wantHit bool) {
	s.t.Helper()
	before := s.faults.Calls(faulty.Get)
	got, hit, err := s.readCached(s.find("key"), int64(off), int64(n))
	requests := s.faults.Calls(faulty.Get) - before
	if err != nil || !bytes.Equal(got, want[off:off+n]) || hit != wantHit || (requests == 0) != wantHit {
		s.t.Fatalf("%s: %d of %d bytes, hit %v, %d requests; %v", what, len(got), n, hit, requests, err)
	}
}

func TestCacheKeepsWritesAndReads(t *testing.T) {
	s := newCachingStore(t)
	for _, size := range []int{4, 4096, maxSmallObject + 3*seal.ChunkSize} {
		data := randomBytes(size)
		s.must(s.put("key", data))
		s.expectRead("written", data, 0, size, true)
		s.must(s.setTags(s.find("key"), "a=b"))
		s.reopen(false)
		s.expectRead("tagged and restarted", data, size/2, size/2, true)

		s.cache.Drop(s.find("key").Object.ID)
		s.expectRead("first range", data, size/2, size/4, false)
		s.expectRead("second range", data, size/2, size/4, true)
		s.expectRead("first read", data, 0, size, false)
		s.expectRead("second read", data, 0, size, true)
	}
}

func TestCacheKeepsCompletedUploads(t *testing.T) {
	s := newCachingStore(t)
	data := randomBytes(upstream.MinPart + 1000)
	upload := func(parts map[int][]byte) string {
		u, err := s.StartUpload(t.Context(), &Write{Bucket: "bucket", Key: "key"}, "", "")
		s.must(err)
		for _, replaced := range []bool{true, false} {
			for number, part := range parts {
				if replaced {
					part = []byte("an earlier attempt")
				}
				_, err := s.PutPart(t.Context(), "bucket", "key", u, number, content(part))
				s.must(err)
			}
		}
		return u.ID
	}

	s.must(s.AbortUpload(t.Context(), "bucket", "key", upload(map[int][]byte{1: []byte("aborted")})))
	if files := s.cacheFiles(); len(files) > 0 {
		t.Errorf("an aborted upload has left %q", files)
	}

	id := upload(map[int][]byte{1: data[:upstream.MinPart], 3: data[upstream.MinPart:], 4: []byte("not chosen")})
	_, err := s.Complete(t.Context(), &Write{Bucket: "bucket", Key: "key"}, id,
		func(_ *index.Upload, parts []index.UploadedPart) (PartList, error) {
			return PartList{Parts: parts[:2]}, nil
		})
	s.must(err)
	s.expectRead("completed", data, 0, len(data), true)
	if n := len(s.cache.Objects()); n != 1 {
		t.Errorf("%d objects are cached", n)
	}
}

func TestDamagedCacheIsBypassed(t *testing.T) {
	need.Slow(t)
	s := newCachingStore(t)
	check := func(what string, data []byte, damage func(path string, sealed []byte) error) {
		t.Helper()
		path := s.cacheFiles()[0]
		sealed, err := os.ReadFile(path)
		s.must(errors.Join(err, damage(path, sealed)))
		s.expectRead(what, data, 0, len(data), false)
		s.expectRead(what+", fetched again", data, 0, len(data), false)
		s.expectRead(what+", cached again", data, 0, len(data), true)
	}
	flip := func(i int) func(string, []byte) error {
		return func(path string, sealed []byte) error {
			sealed[i] ^= 1
			return os.WriteFile(path, sealed, 0o600)
		}
	}

	data := []byte("small")
	s.must(s.put("key", data))
	for i := range int(s.find("key").Object.SealedSize) {
		check("a bit of a small object", data, flip(i))
	}

	data = randomBytes(3 * seal.ChunkSize)
	s.must(s.put("key", data))
	size := s.find("key").Object.SealedSize
	check("the second chunk", data, flip(seal.ChunkSize+1000))
	check("the footer", data, flip(int(size-20)))
	check("truncated", data, func(path string, _ []byte) error { return os.Truncate(path, size/2) })
	check("deleted", data, func(path string, _ []byte) error { return os.Remove(path) })
}

func TestCacheHidesNoLoss(t *testing.T) {
	for name, find := range map[string]func(*testStore) error{
		"check": func(s *testStore) error { return s.Compare(t.Context(), All) },
		"move": func(s *testStore) error {
			if err := s.CopyTo(t.Context(), newStore(t).Store, func(Progress) {}); !errors.Is(err, ErrNotIntact) {
				return errors.Join(errors.New("want ErrNotIntact"), err)
			}
			return nil
		},
	} {
		s := newCachingStore(t)
		data := randomBytes(1000)
		s.must(s.put("key", data))
		_, bringBack := s.stored("key")
		bringBack(500)
		s.expectRead(name, data, 0, len(data), true)

		s.must(find(s))
		v := s.find("key")
		if _, _, err := s.readCached(v, 0, v.Object.Size); !v.Object.Lost || !isDamage(err) {
			t.Errorf("after a %s: lost %v, and a read returns %v", name, v.Object.Lost, err)
		}
	}
}

func TestDamageFromBackendIsNotCached(t *testing.T) {
	s := newCachingStore(t)
	s.must(s.put("key", randomBytes(1000)))
	v := s.find("key")
	s.cache.Drop(v.Object.ID)
	_, bringBack := s.stored("key")
	bringBack(500)
	if _, _, err := s.readCached(v, 0, v.Object.Size); !isDamage(err) || len(s.cacheFiles()) > 0 {
		t.Errorf("got %v, and the cache has %q", err, s.cacheFiles())
	}
}

func TestRemovedObjectsLeaveTheCache(t *testing.T) {
	s := newCachingStore(t)
	expectFiles := func(what string, want int) {
		t.Helper()
		if files := s.cacheFiles(); len(files) != want {
			t.Fatalf("%s: the cache has %q, want %d files", what, files, want)
		}
	}
	s.must(errors.Join(s.put("other", nil), s.put("key", []byte("old")), s.put("key", []byte("new"))))
	expectFiles("overwritten", 2)

	// The blocks return, as after a crash that follows the commit.
	saved := filepath.Join(t.TempDir(), "saved")
	s.must(os.CopyFS(saved, os.DirFS(s.config.CacheDir)))
	s.remove("key")
	expectFiles("deleted", 1)
	s.must(errors.Join(os.RemoveAll(s.config.CacheDir), os.CopyFS(s.config.CacheDir, os.DirFS(saved))))
	s.reopen(false)
	s.Maintain(t.Context())
	expectFiles("after a crash", 1)

	s.must(s.put("key", []byte("read slowly")))
	v := s.find("key")
	s.cache.Drop(v.Object.ID)
	r, err := s.OpenCached(t.Context(), v, 0, v.Object.Size, cache.Keep)
	s.must(err)
	s.remove("key")
	_, err = io.ReadAll(r)
	s.must(errors.Join(err, r.Close()))
	expectFiles("deleted during a read", 1)

	for _, size := range []int{maxSmallObject, maxSmallObject + 1} {
		s.faults.Add(faulty.Fault{Op: faulty.Put, Err: upstream.ErrUnavailable})
		if err := s.put("key", randomBytes(size)); err == nil {
			t.Fatal("the write has succeeded")
		}
		expectFiles("failed", 1)
		s.faults.Reset()
	}
}
