package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/backup/backuptest"
	"coffer/backup/report"
	"coffer/backup/snapshot"
	"coffer/backup/tree"
	"coffer/proxy/objects"
	"coffer/upstream"
)

// compare compares the bucket with a path in s. A path with a trailing slash is a folder.
func (f *fixture) compare(s *snapshot.Snapshot, name string, mode Mode) *Restore {
	from := Selection{Repo: f.repo, Snapshot: s, Name: "/" + strings.Trim(name, "/"), IsDir: strings.HasSuffix(name, "/")}
	isCache := func(name string, _ int64) bool { return strings.HasPrefix(name, "/cache/") }
	return must(Compare(f.t.Context(), f.settings, "photos", from, mode, isCache))
}

// prepare is like compare, and also makes the backup that the restore needs.
func (f *fixture) prepare(s *snapshot.Snapshot, name string, mode Mode) *Restore {
	r := f.compare(s, name, mode)
	if r.NeedsBackup() {
		must(0, r.MarkSaved(f.t.Context(), f.repo, f.backUp()))
	}
	return r
}

func (f *fixture) write(r *Restore, want Result) {
	f.t.Helper()
	got, err := r.Write(f.t.Context(), nil)
	if err != nil || len(r.Failed) > 0 || !reflect.DeepEqual(got, want) {
		f.t.Fatalf("the restore returns %+v, %v, %v; want %+v", got, r.Failed, err, want)
	}
}

// usage counts the contents of the bucket. The gateway's own Usage method would give up on a count that takes a while.
func (f *fixture) usage() objects.BucketUsage {
	var buckets map[string]objects.BucketUsage
	must(0, f.gateway.WithStore(f.t.Context(), func(ctx context.Context, s *objects.Store) (err error) {
		buckets, err = s.Usage(ctx)
		return err
	}))
	return buckets["photos"]
}

// beforeFirst calls do before the gateway handles the first request with this method and key.
func (f *fixture) beforeFirst(method, key string, do func()) {
	var done atomic.Bool
	f.handle(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == method && r.URL.Path == "/photos/"+key && !done.Swap(true) {
			do()
		}
		f.gateway.ServeHTTP(w, r)
	})
}

func TestModes(t *testing.T) {
	for _, tt := range []struct {
		name   string
		mode   Mode
		result Result
		want   string // the keys, with "!" for those that keep their garbage
	}{
		{"/", AddMissing, Result{Created: 2}, "cache/x! d! d/gone d/new! d/same d/spoiled! d2! gone new!"},
		{"/", Replace, Result{Created: 2, Replaced: 3}, "cache/x! d d/gone d/new! d/same d/spoiled d2 gone new!"},
		{"/", Exact, Result{Created: 2, Replaced: 3, Deleted: 2}, "cache/x! d d/gone d/same d/spoiled d2 gone"},
		{"/d/", Exact, Result{Created: 1, Replaced: 1, Deleted: 1}, "cache/x! d! d/gone d/same d/spoiled d2! new!"},
		{"/d=", Exact, Result{Replaced: 1}, "cache/x! d d/new! d/same d/spoiled! d2! new!"},
	} {
		t.Run(fmt.Sprint(tt.name, tt.mode), func(t *testing.T) {
			f := newFixture(t)
			f.putAll("d", "d/gone", "d/same", "d/spoiled", "d2", "gone")
			s := f.backUp()
			f.delete("d/gone")
			f.delete("gone")
			for _, key := range []string{"cache/x", "d", "d/new", "d/spoiled", "d2", "new"} {
				f.put(key, "!", nil)
			}

			f.write(f.prepare(s, tt.name, tt.mode), tt.result)
			want := make(map[string]string)
			for key := range strings.FieldsSeq(tt.want) {
				want[key] = key
				if spoiled, ok := strings.CutSuffix(key, "!"); ok {
					delete(want, key)
					want[spoiled] = "!"
				}
			}
			f.wantContents(want)
		})
	}
}

// Unusual keys and headers come back exactly, whether the objects were overwritten, deleted with their bucket or lost.
func TestRoundTrip(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	h := headers{
		"Cache-Control": "no-store", "Content-Disposition": "attachment; filename=\xe4.txt", "Content-Encoding": "gzip",
		"Content-Language": "de", "Content-Type": "text/plain", "Expires": "0", "X-Amz-Storage-Class": "STANDARD_IA",
		"X-Amz-Meta-K": "grüß  dich", tagsHeader: encodeTags(map[string]string{"city": "Zürich + Bern", "empty": ""}),
	}
	for key, content := range oddObjects {
		f.put(key, content, h)
	}
	s, all := f.backUp(), int64(len(oddObjects))
	restore := func(mode Mode, want Result) {
		t.Helper()
		f.write(f.prepare(s, "/", mode), want)
		f.wantContents(oddObjects)
		for key := range oddObjects {
			if _, got := f.get(key); !maps.Equal(got, h) {
				t.Fatalf("%q has the headers %q, want %q", key, got, h)
			}
		}
	}

	for key := range oddObjects {
		f.put(key, "garbage", nil)
		f.putAll(key + "/%")
	}
	restore(Exact, Result{Replaced: all, Deleted: all})
	restore(Exact, Result{})

	for key := range oddObjects {
		f.delete(key)
	}
	must(0, f.client.RemoveBucket(ctx, "photos"))
	if r := f.compare(s, "/", Exact); len(r.Differences) != len(oddObjects) || must(f.client.BucketExists(ctx, "photos")) {
		t.Errorf("a comparison finds %d differences, and must not create the bucket", len(r.Differences))
	}
	restore(Exact, Result{Created: all})

	must(0, f.target.List(ctx, "s3/", "", func(i upstream.Info) error { return f.target.Delete(ctx, i.Name) }))
	must(f.gateway.Check(ctx, nil, false))
	restore(AddMissing, Result{Created: all})
}

func TestRestoreOfArchivedObject(t *testing.T) {
	f := newFixture(t)
	saved := headers{"Content-Type": "text/plain", classHeader: "GLACIER"}
	e := &tree.Entry{Xattrs: []tree.Xattr{{Name: headersXattr, Value: must(saved.encode())}}}

	f.put("key", "x", must(headersOf(e)))
	if _, got := f.get("key"); !got.matches(e) {
		t.Errorf("got the headers %q", got)
	}
}

// An object differs if only its headers or tags do, even within the second of its backup.
func TestOnlyAttributesDiffer(t *testing.T) {
	f := newFixture(t)
	original := headers{"X-Amz-Meta-K": "v", tagsHeader: "a=b"}
	f.put("meta", "x", original)
	f.put("tags", "x", original)
	s := f.backUp()
	f.put("meta", "x", headers{"X-Amz-Meta-K": "other", tagsHeader: "a=b"})
	f.put("tags", "x", headers{"X-Amz-Meta-K": "v", tagsHeader: "a=other"})

	f.write(f.prepare(s, "/", Replace), Result{Replaced: 2})
	for _, key := range []string{"meta", "tags"} {
		if _, h := f.get(key); h["X-Amz-Meta-K"] != "v" || h[tagsHeader] != "a=b" {
			t.Errorf("%s has the headers %q", key, h)
		}
	}
}

// The backups of rc.4 lack the header Expires, which must not make an object look changed.
func TestEntryWithoutExpires(t *testing.T) {
	e := &tree.Entry{Xattrs: []tree.Xattr{{Name: headersXattr, Value: []byte(`{"Content-Type":"text/plain"}`)}}}
	if !(headers{"Content-Type": "text/plain", "Expires": "0"}).matches(e) || (headers{"Expires": "0"}).matches(e) {
		t.Error("only Expires may differ")
	}
}

// No write of a client is lost, and each is reported, whenever it happens.
func TestConcurrentClient(t *testing.T) {
	write := func(key string) func(*fixture) { return func(f *fixture) { f.put(key, "client", nil) } }
	for name, tt := range map[string]struct {
		method, key string // the client acts just before this request of the restore; "": before all writes
		client      func(*fixture)
		changed     string
		content     string // of that object afterwards; "" if it is deleted
	}{
		"after the backup":       {"", "", write("spoiled"), "spoiled", "client"},
		"before a replacement":   {"PUT", "spoiled", write("spoiled"), "spoiled", "client"},
		"before a creation":      {"PUT", "gone", write("gone"), "gone", "client"},
		"before a deletion":      {"DELETE", "extra", write("extra"), "extra", "client"},
		"after a replacement":    {"DELETE", "extra", write("spoiled"), "spoiled", "client"},
		"to an intact object":    {"DELETE", "extra", write("same"), "same", "client"},
		"to a new key":           {"DELETE", "extra", write("new"), "new", "client"},
		"deleting a created one": {"DELETE", "extra", func(f *fixture) { f.delete("gone") }, "gone", ""},
		"deleting an intact one": {"DELETE", "extra", func(f *fixture) { f.delete("same") }, "same", ""},
		"only tags":              {"", "", func(f *fixture) { f.put("spoiled", "!", headers{tagsHeader: "a=b"}) }, "spoiled", "!"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.putAll("gone", "same", "spoiled")
			s := f.backUp()
			f.delete("gone")
			f.put("spoiled", "!", nil)
			f.putAll("extra")

			r := f.prepare(s, "/", Exact)
			if tt.method == "" {
				tt.client(f)
			} else {
				f.beforeFirst(tt.method, tt.key, func() { tt.client(f) })
			}
			if got := must(r.Write(t.Context(), nil)).Changed; len(got) != 1 || got[0] != "/"+tt.changed {
				t.Errorf("reported as changed: %q", got)
			}

			want := map[string]string{"gone": "gone", "same": "same", "spoiled": "spoiled", tt.changed: tt.content}
			maps.DeleteFunc(want, func(_, content string) bool { return content == "" })
			f.wantContents(want)
		})
	}
}

// Only what the backup for the restore really contains is replaced or deleted.
func TestUnsavedObjectsStay(t *testing.T) {
	f := newFixture(t)
	f.putAll("meta", "saved", "spoiled")
	s := f.backUp()
	f.put("saved", "!", nil)
	f.put("meta", "!", nil)
	outdated := f.backUp()
	f.put("spoiled", "!", nil)
	f.put("meta", "!", headers{"X-Amz-Meta-K": "v"})
	f.putAll("extra")

	r := f.compare(s, "/", Exact)
	must(0, r.MarkSaved(t.Context(), f.repo, outdated))
	f.write(r, Result{Replaced: 1, Unsaved: []string{"/extra", "/meta", "/spoiled"}})
	f.wantContents(map[string]string{"extra": "extra", "meta": "!", "saved": "saved", "spoiled": "!"})
}

// A repeated request finds its own earlier write, which is no change by a client.
func TestLostResponse(t *testing.T) {
	f := newFixture(t)
	f.putAll("gone", "spoiled")
	s := f.backUp()
	f.delete("gone")
	f.put("spoiled", "!", nil)
	f.putAll("extra")
	r := f.prepare(s, "/", Exact)

	var seen sync.Map
	f.handle(func(w http.ResponseWriter, r *http.Request) {
		if _, repeated := seen.LoadOrStore(r.Method+r.URL.Path, true); !repeated && (r.Method == "PUT" || r.Method == "DELETE") {
			f.gateway.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		f.gateway.ServeHTTP(w, r)
	})
	f.write(r, Result{Created: 1, Replaced: 1, Deleted: 1})
}

func TestVersionedBucket(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	must(0, f.client.EnableVersioning(ctx, "photos"))
	f.putAll("gone", "spoiled")
	s := f.backUp()
	f.delete("gone")
	f.put("spoiled", "!", nil)
	f.putAll("extra")

	f.write(f.prepare(s, "/", Exact), Result{Created: 1, Replaced: 1, Deleted: 1})
	f.wantContents(map[string]string{"gone": "gone", "spoiled": "spoiled"})
	if old := f.usage().OldVersions.Count; old != 4 {
		t.Errorf("%d old versions remain, want all 4", old)
	}
}

// An object that needs several parts is also written conditionally, and its new ETag does not make it differ.
func TestMultipart(t *testing.T) {
	defer func(put, part int64) { maxPut, partSize = put, part }(maxPut, partSize)
	maxPut, partSize = 5<<20, 5<<20

	f := newFixture(t)
	video := strings.Repeat("0123456789", 600_000)
	f.put("video", video, headers{tagsHeader: "a=b"})
	s := f.backUp()
	f.put("video", "!", nil)

	r := f.prepare(s, "/", Replace)
	f.beforeFirst("POST", "video", func() { f.put("video", "client", nil) })
	f.write(r, Result{Changed: []string{"/video"}})
	f.wantContents(map[string]string{"video": "client"})
	if uploads := f.usage().Uploads.Count; uploads != 0 {
		t.Errorf("%d uploads are left", uploads)
	}

	f.write(f.prepare(s, "/", Replace), Result{Replaced: 1})
	f.wantContents(map[string]string{"video": video})
	f.write(f.prepare(s, "/", Replace), Result{})

	f.put("video", video[:len(video)-1]+"!", headers{tagsHeader: "a=b"})
	f.write(f.prepare(s, "/", Replace), Result{Replaced: 1})
}

// A restore reports the objects that a backup lacks or has lost, keeps what is in their place, and continues with the others.
func TestRestoreContinues(t *testing.T) {
	f := newFixture(t)
	f.putAll("lost", "never")
	r := f.prepare(backuptest.DamagedSnapshot(t, f.repo, "/photos"), "/", Exact)
	must(r.Write(t.Context(), nil))

	if len(r.Failed) != 2 || r.Failed[0].Cause != report.CauseDamaged || r.Failed[1].Cause != report.CauseNeverSaved {
		t.Errorf("failed: %v", r.Failed)
	}
	f.wantContents(map[string]string{"lost": "lost", "never": "never", "sound": ""})
}

// A checkpoint cannot tell whether the objects that it lacks existed.
func TestCheckpointDeletesNothing(t *testing.T) {
	f := newFixture(t)
	f.putAll("reached")
	s := f.backUp()
	s.Unread = []snapshot.Unread{{Path: "/", Reason: snapshot.Interrupted, Partial: true}}
	f.putAll("unreached")
	f.write(f.prepare(s, "/", Exact), Result{})
}

// A restore stops at a failure of the gateway and at an interruption, and the next one completes it.
func TestRestoreStops(t *testing.T) {
	f := newFixture(t)
	f.putAll("gone")
	s := f.backUp()
	f.delete("gone")
	f.putAll("extra")

	r := f.prepare(s, "/", Exact)
	f.handle(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInsufficientStorage) })
	if _, err := r.Write(t.Context(), nil); statusOf(err) != http.StatusInsufficientStorage {
		t.Errorf("with a full target: %v", err)
	}

	f.intercept.Store(nil)
	r = f.prepare(s, "/", Exact)
	ctx, cancel := context.WithCancel(t.Context())
	f.handle(func(http.ResponseWriter, *http.Request) {
		cancel()
		panic(http.ErrAbortHandler)
	})
	if _, err := r.Write(ctx, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("after an interruption: %v", err)
	}

	f.intercept.Store(nil)
	f.write(f.prepare(s, "/", Exact), Result{Created: 1, Deleted: 1})
}

func TestWritesInParallel(t *testing.T) {
	f := newFixture(t)
	keys := strings.Split("abcdefgh", "")
	f.putAll(keys...)
	s := f.backUp()
	for _, key := range keys {
		f.delete(key)
	}

	// Each write waits for all the others to arrive.
	r := f.prepare(s, "/", AddMissing)
	var arrived sync.WaitGroup
	arrived.Add(len(keys))
	f.handle(func(w http.ResponseWriter, r *http.Request) {
		arrived.Done()
		arrived.Wait()
		f.gateway.ServeHTTP(w, r)
	})
	f.write(r, Result{Created: int64(len(keys))})
}
