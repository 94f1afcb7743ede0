package bucket

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/backup"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/test/need"
)

// takeChanged returns the keys that the gateway has reported since the last call, in the form of [Open].
func (f *fixture) takeChanged() []string {
	touched := []string{}
	for key := range f.changed.Range {
		f.changed.Delete(key)
		if key != "" {
			touched = append(touched, "/photos/"+key.(string))
		}
	}
	return touched
}

// backUpChanges makes a backup as the service does. It is a full scan if the baseline is empty.
func (f *fixture) backUpChanges(o backup.BackupOptions) *snapshot.Snapshot {
	f.t.Helper()
	o.Source, o.Path = "photos", "/photos"
	o.Touched = f.takeChanged()
	o.CountChanges = func(context.Context) (int64, error) { return 0, nil }
	defer must(Open(f.t.Context(), f.settings, "photos", &o)).Close()
	return f.backUpFrom(o)
}

// describe returns the content, headers and version of each file in s by its path, and the totals.
func (f *fixture) describe(s *snapshot.Snapshot) map[string]string {
	all := map[string]string{"totals": fmt.Sprint(s.Root.Size, s.Root.Count, s.Stats.Files, s.Stats.Dirs, s.Stats.Bytes)}
	must(0, f.repo.WalkFiles(f.t.Context(), s, "/", func(name string, e *tree.Entry, err error) {
		must(0, err)
		content := must(io.ReadAll(must(f.repo.ReadEntry(f.t.Context(), s, name, e))))
		all[name] = fmt.Sprint(string(content), must(headersOf(e)), versionOf(e))
	}))
	return all
}

// Whatever clients do, a backup of the keys that the gateway reports equals a first backup of the whole bucket.
func TestChangedKeysEqualFullScan(t *testing.T) {
	need.Slow(t)
	segments := []string{"a", "a.b", "a-wal", "a=", "b", "", ".", "%", "tmp", "CACHEDIR.TAG", `c\d`}
	const cacheTag = "Signature: 8a477f597d28d172789f06886806bc55"
	for seed := range uint64(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f, ctx, random := newFixture(t), t.Context(), rand.New(rand.NewPCG(seed, 0))
			if seed%2 == 1 {
				must(0, f.client.EnableVersioning(ctx, "photos"))
			}
			o := backup.BackupOptions{Exclude: []string{"/a/tmp"}, ExcludeCaches: true, AllowUnmounted: true, Baseline: new(backup.Baseline)}
			f.backUpChanges(o)

			for round := range 25 {
				for range 1 + random.IntN(6) {
					key := "k"
					for range random.IntN(4) {
						key += "/" + segments[random.IntN(len(segments))]
					}
					key = strings.Replace(key, "k", segments[random.IntN(5)], 1)
					action, existing := random.IntN(7), must(f.client.list(ctx, ""))
					if action < 4 && len(existing) > 0 {
						key = existing[random.IntN(len(existing))].key
					}

					switch {
					case action < 2:
						f.delete(key)
					case action == 2 && len(existing) > 0:
						q := Tagging.request(http.MethodPut)
						q.key, q.body = key, bodyOf(strings.Replace(bucketTags, "blue", fmt.Sprint(round), 1))
						must(f.client.exchange(ctx, q))
					default:
						f.put(key, cacheTag+fmt.Sprint(random.IntN(2)), headers{"X-Amz-Meta-Round": fmt.Sprint(round)})
					}
				}

				partial := f.backUpChanges(o)
				fresh := backup.BackupOptions{Source: fmt.Sprint(round), Path: "/photos", Exclude: o.Exclude, ExcludeCaches: true}
				source := must(Open(ctx, f.settings, "photos", &fresh))
				got, want := f.describe(partial), f.describe(f.backUpFrom(fresh))
				source.Close()
				if !o.Baseline.Partial || !maps.Equal(got, want) {
					t.Fatalf("round %d (partial: %v):\n got %q\nwant %q", round, o.Baseline.Partial, got, want)
				}
			}
		})
	}
}

func TestPartialScanAsksOnlyForChangedKeys(t *testing.T) {
	f := newFixture(t)
	f.putAll("deleted", "dir/kept", "dir/overwritten", "kept", "other/kept")
	o := backup.BackupOptions{Baseline: new(backup.Baseline)}
	f.backUpChanges(o)
	f.delete("deleted")
	f.put("dir/overwritten", "new", nil)

	var asked sync.Map
	f.handle(func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); query.Has("list-type") {
			asked.Store(fmt.Sprintf("list %s of %s", query.Get("max-keys"), query.Get("prefix")), true)
		} else if r.URL.Path != "/photos/" {
			asked.Store("get "+r.URL.Path, true)
		}
		f.gateway.ServeHTTP(w, r)
	})
	s := f.backUpChanges(o)

	var got []string
	for request := range asked.Range {
		got = append(got, request.(string))
	}
	slices.Sort(got)
	want := []string{"get /photos/dir/overwritten", "list 2 of deleted", "list 2 of dir", "list 2 of dir/overwritten"}
	if s.Stats.Files != 4 || !slices.Equal(got, want) {
		t.Errorf("%d files after the requests %q", s.Stats.Files, got)
	}
}

func TestReadsInParallel(t *testing.T) {
	f := newFixture(t)
	const count = 24
	for i := range count {
		f.putAll(fmt.Sprintf("%d/in/a/folder", i))
	}

	// Each read waits for all the others to arrive.
	o := f.open()
	var arrived atomic.Int64
	all := make(chan struct{})
	f.handle(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/folder") {
			if arrived.Add(1) == count {
				close(all)
			}
			<-all
		}
		f.gateway.ServeHTTP(w, r)
	})
	if s := f.backUpFrom(o); s.Stats.Files != count {
		t.Errorf("%d files", s.Stats.Files)
	}
}
