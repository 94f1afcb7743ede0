package objects

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/proxy/internal/index"
	"coffer/seal"
	"coffer/test/backendtest"
	"coffer/test/faulty"
	"coffer/test/need"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/upstream/layout"
)

// content is a body in memory.
type content []byte

func (c content) Size() int64 { return int64(len(c)) }

func (c content) CopyTo(w io.Writer) error {
	_, err := w.Write(c)
	return err
}

func (c content) Digests() Digests {
	sum := md5.Sum(c)
	return Digests{Size: int64(len(c)), MD5: sum[:], Checksum: seal.Checksum{Type: "FULL_OBJECT", Algo: "MD5", Value: fmt.Sprintf("%x", sum)}}
}

// testStore is a store over a folder whose requests can fail.
type testStore struct {
	*Store
	t      *testing.T
	config Config
	faults *faulty.Backend
}

func newStore(t *testing.T) *testStore {
	t.Helper()
	dir := t.TempDir()
	folder, err := folder.Create(filepath.Join(dir, "storage"))
	if err != nil {
		t.Fatal(err)
	}
	s := &testStore{t: t, faults: faulty.New(folder)}
	s.config = Config{Backend: s.faults, Keys: seal.NewKey().Keys(seal.NewID()), Dir: filepath.Join(dir, "state"), Log: zap.NewNop()}
	s.config.background = beforeAnswer{}
	s.open()
	t.Cleanup(func() { s.Close() })
	return s
}

func (s *testStore) open() {
	s.t.Helper()
	var err error
	if s.Store, err = Open(s.t.Context(), s.config); err != nil {
		s.t.Fatal(err)
	}
}

// dropReplica deletes all files of the replica.
func (s *testStore) dropReplica() {
	s.t.Helper()
	listed, err := s.listReplica(s.t.Context())
	s.must(err)
	for name := range listed {
		s.must(s.faults.ObjectBackend.Delete(s.t.Context(), name))
	}
}

// reopen closes the store and opens it again. With lost, it deletes the index and its replica first.
func (s *testStore) reopen(lost bool) {
	s.t.Helper()
	if err := s.Close(); err != nil {
		s.t.Fatal(err)
	}
	if lost {
		s.dropReplica()
		if err := os.RemoveAll(filepath.Join(s.config.Dir, "index")); err != nil {
			s.t.Fatal(err)
		}
	}
	s.open()
}

func (s *testStore) bucket(name, versioning string) {
	s.t.Helper()
	s.must(s.CreateBucket(s.t.Context(), name, ""))
	if versioning != "" {
		s.must(s.SetVersioning(s.t.Context(), name, versioning))
	}
}

func (s *testStore) put(key string, data []byte) error {
	w := &Write{Bucket: "bucket", Key: key, Meta: map[string]string{"size": fmt.Sprint(len(data))}}
	if err := s.PrepareWrite(s.t.Context(), w); err != nil {
		return err
	}
	_, err := s.Put(s.t.Context(), w, content(data))
	return err
}

// get returns the current content of a key, nil if there is none.
func (s *testStore) get(key string) []byte {
	s.t.Helper()
	v, err := s.Find(s.t.Context(), "bucket", key, "")
	if errors.Is(err, ErrNoKey) || errors.Is(err, ErrDeleteMarker) {
		return nil
	}
	if err != nil {
		s.t.Fatalf("%s: %v", key, err)
	}
	r, err := s.Open(s.t.Context(), v, 0, v.Object.Size)
	if err != nil {
		s.t.Fatalf("%s: %v", key, err)
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	if err != nil {
		s.t.Fatalf("%s: %v", key, err)
	}
	return data
}

// TestRebuild: without its index, the store finds every object again, with its attributes and versions.
func TestRebuild(t *testing.T) {
	for _, versioning := range []string{"", "Enabled"} {
		s := newStore(t)
		s.bucket("bucket", versioning)
		want := map[string][]byte{
			"small": []byte("x"), "a": nil, "a/b": []byte("below an object"), "/": []byte("no name"), "a//b": []byte("empty segment"),
			"long": bytes.Repeat([]byte("long"), 300_000),
		}
		for _, key := range slices.Sorted(maps.Keys(want)) {
			for _, data := range [][]byte{[]byte("older"), want[key]} {
				if err := s.put(key, data); err != nil {
					t.Fatalf("%q: %v", key, err)
				}
			}
		}
		if err := s.put("deleted", nil); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "deleted"}); err != nil {
			t.Fatal(err)
		}
		before, err := s.Versions(t.Context(), "bucket", index.Query{Max: 100}, "")
		if err != nil {
			t.Fatal(err)
		}
		s.reopen(true)
		after, err := s.Versions(t.Context(), "bucket", index.Query{Max: 100}, "")
		if err != nil || len(after.Entries) != len(before.Entries) {
			t.Fatalf("%d versions after the rebuild, %d before; %v", len(after.Entries), len(before.Entries), err)
		}
		for i, e := range after.Entries {
			old := before.Entries[i]
			if e.Key != old.Key || e.Latest != old.Latest || !e.Object.Same(old.Object) || e.Object.VersionID() != old.Object.VersionID() || !maps.Equal(e.Object.Meta, old.Object.Meta) {
				t.Errorf("%q became %q, %+v was %+v", old.Key, e.Key, e.Object, old.Object)
			}
		}
		for key, data := range want {
			if got := s.get(key); !bytes.Equal(got, data) {
				t.Errorf("%q has %d bytes, want %d", key, len(got), len(data))
			}
		}
		if got := s.get("deleted"); got != nil {
			t.Errorf("a deleted object is back: %q", got)
		}
	}
}

// TestWritesWithUnknownOutcome: a request whose answer was lost may have succeeded or not. The store, a restarted
// store and one with a new index must agree.
func TestWritesWithUnknownOutcome(t *testing.T) {
	sizes := []int{10, 2 << 20}[:need.Rounds(t, 1, 2)]
	for _, op := range []string{faulty.Put, faulty.Delete} {
		for _, accepted := range []bool{false, true} {
			for _, size := range sizes {
				s := newStore(t)
				s.bucket("bucket", "")
				old, young := bytes.Repeat([]byte("o"), size), bytes.Repeat([]byte("y"), size)
				if err := s.put("key", old); err != nil {
					t.Fatal(err)
				}
				s.faults.Add(faulty.Fault{Op: op, After: accepted, Err: upstream.ErrUnavailable})
				s.faults.Add(faulty.Fault{Op: faulty.Head, Err: upstream.ErrUnavailable}) // so it cannot be resolved at once
				var err error
				want := young
				if op == faulty.Put {
					err = s.put("key", young)
				} else {
					want = nil
					_, err = s.Delete(t.Context(), DeleteRequest{Bucket: "bucket", Key: "key"})
				}
				s.faults.Reset()
				if !errors.Is(err, upstream.ErrUnavailable) {
					t.Fatalf("%v: %v", op, err)
				}
				if !accepted {
					want = old
				}
				for _, how := range []string{"running", "restarted", "without an index"} {
					if how != "running" {
						s.reopen(how != "restarted")
					}
					if got := s.get("key"); !bytes.Equal(got, want) {
						t.Errorf("%v, accepted %v, %d bytes, %s: the content is wrong", op, accepted, size, how)
					}
				}
			}
		}
	}
}

// TestMultipart: parts of different sizes, in any order, form one object. A repeated Complete returns
// the same object.
func TestMultipart(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	ctx := t.Context()
	w := &Write{Bucket: "bucket", Key: "key"}
	if err := s.PrepareWrite(ctx, w); err != nil {
		t.Fatal(err)
	}
	u, err := s.StartUpload(ctx, w, "", "")
	if err != nil {
		t.Fatal(err)
	}
	first, last := bytes.Repeat([]byte("1"), upstream.MinPart), []byte("the end")
	for _, p := range []struct {
		number int
		data   []byte
	}{{7, []byte("replaced")}, {2, first}, {7, last}} {
		if _, err := s.PutPart(ctx, "bucket", "key", u, p.number, content(p.data)); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range []string{u.ID, newRandomID()} {
		if err := os.WriteFile(filepath.Join(s.spoolDir(), id+"-7-left-by-a-crash"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s.reopen(false)
	all := func(_ *index.Upload, parts []index.UploadedPart) (PartList, error) {
		return PartList{Parts: parts}, nil
	}
	for range 2 {
		if _, err := s.Complete(ctx, w, u.ID, all); err != nil {
			t.Fatal(err)
		}
	}
	if files, err := os.ReadDir(s.spoolDir()); err != nil || len(files) != 0 {
		t.Errorf("the spool has %d files, %v", len(files), err)
	}
	for range 2 {
		if got := s.get("key"); !bytes.Equal(got, slices.Concat(first, last)) {
			t.Errorf("%d bytes", len(got))
		}
		s.reopen(true)
	}
}

// TestDeleteBucketWhileCompleting: deleting a bucket must not wait for an upload that waits for the
// bucket.
func TestDeleteBucketWhileCompleting(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	w := &Write{Bucket: "bucket", Key: "key"}
	if err := s.PrepareWrite(t.Context(), w); err != nil {
		t.Fatal(err)
	}
	u, err := s.StartUpload(t.Context(), w, "", "")
	if err != nil {
		t.Fatal(err)
	}
	unlock, err := s.lockUpload(t.Context(), u.ID)
	if err != nil {
		t.Fatal(err)
	}
	deleted := make(chan error)
	go func() { deleted <- s.DeleteBucket(t.Context(), "bucket") }()
	for err == nil { // until the bucket is gone
		_, err = s.Bucket("bucket")
	}
	s.pinBucket("bucket")()
	unlock()
	if err := <-deleted; err != nil {
		t.Error(err)
	}
	if _, err := s.index.Upload("bucket", "key", u.ID); !errors.Is(err, index.ErrNoUpload) {
		t.Errorf("the upload: %v", err)
	}
}

// TestLateWrite: a write fails, and takes effect in the backend later. After a restart, a client that writes only if
// there is no object must see what prevents this, such as its own lock file.
func TestLateWrite(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	lost := errors.New("answer is lost")
	s.faults.Add(faulty.Fault{Op: faulty.Put, Err: lost, After: true})
	s.faults.Add(faulty.Fault{Op: faulty.Head, Err: upstream.ErrNotExist}) // the object is not there yet
	if err := s.put("key", []byte("late")); !errors.Is(err, lost) {
		t.Fatal(err)
	}
	s.faults.Reset()
	s.reopen(false)
	w := &Write{Bucket: "bucket", Key: "key", IfAbsent: true, Check: func(newest *index.Object) error {
		if newest != nil {
			return upstream.ErrExists
		}
		return nil
	}}
	if err := s.PrepareWrite(t.Context(), w); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Put(t.Context(), w, content("new")); !errors.Is(err, upstream.ErrExists) {
		t.Errorf("the conditional write: %v", err)
	}
	if got := s.get("key"); string(got) != "late" {
		t.Errorf("then the object is %q", got)
	}
}

// TestDeleteUnknownVersion: an unknown version id deletes nothing, even if it looks like a path.
func TestDeleteUnknownVersion(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "Enabled")
	s.faults.Reset()
	for _, id := range []string{"../../x", "1234", "0123456789abcdef0123456789abcdef"} {
		if _, err := s.Delete(context.Background(), DeleteRequest{Bucket: "bucket", Key: "key", ID: id}); err != nil {
			t.Errorf("%q: %v", id, err)
		}
	}
	if n := s.faults.Calls(faulty.Delete); n != 0 {
		t.Errorf("%d deletions in the storage", n)
	}
}

// arriving is a body that calls a function after its last byte, and returns that function's error.
type arriving struct {
	content
	atEnd func() error
}

func (a arriving) CopyTo(w io.Writer) error { return errors.Join(a.content.CopyTo(w), a.atEnd()) }

// What happens while a body arrives can still forbid the write, which must then leave the existing object alone.
func TestPutIsRefusedAtEndOfBody(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	errDigest, errCondition := errors.New("wrong digest"), errors.New("failed condition")
	var condition error
	for _, size := range []int{1, maxSmallObject + 1} {
		for want, atEnd := range map[error]func() error{
			errDigest:            func() error { return errDigest },
			errCondition:         func() error { condition = errCondition; return nil },
			ErrVersioningEnabled: func() error { return s.SetVersioning(ctx, "bucket", "Enabled") },
		} {
			condition = nil
			w := &Write{Bucket: "bucket", Key: "key", Check: func(*index.Object) error { return condition }}
			s.must(errors.Join(s.SetVersioning(ctx, "bucket", "Suspended"), s.PrepareWrite(ctx, w)))
			_, err := s.Put(ctx, w, arriving{make([]byte, size), atEnd})
			if !errors.Is(err, want) || string(s.get("key")) != "old" {
				t.Errorf("%d bytes: got %v, want %v and the old content", size, err, want)
			}
		}
	}
}

func TestRefusedDeletionsKeepObject(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	d := DeleteRequest{Bucket: "bucket", Key: "key", Check: func(*index.Object) error { return upstream.ErrExists }}
	if _, err := s.Delete(t.Context(), d); !errors.Is(err, upstream.ErrExists) {
		t.Errorf("a failed condition: %v", err)
	}
	if err := s.DeleteBucket(t.Context(), "bucket"); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("a bucket with an object: %v", err)
	}
	if err := s.CreateBucket(t.Context(), "bucket", ""); !errors.Is(err, ErrBucketExists) {
		t.Errorf("creating the bucket again: %v", err)
	}
	s.expect("afterwards", "key, lost:")
}

// The storage cannot pass off an earlier file of a key as the current one, not even under the current envelope.
func TestSwappedFileIsRefused(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	write := func(text string) (*Version, upstream.Info, []byte) {
		s.must(s.put("key", []byte(text)))
		v, err := s.Find(ctx, "bucket", "key", "")
		s.must(err)
		file, info := backendtest.Get(t, s.backend, v.loc.file(v.Object.FileGeneration), 0, -1)
		return v, info, file
	}
	_, old, oldFile := write("old")
	v, current, file := write("new")
	name := v.loc.file(v.Object.FileGeneration)

	backendtest.Put(t, s.backend, name, file, upstream.PutOptions{Meta: old.Meta})
	if _, err := s.Open(ctx, v, 0, v.Object.Size); !errors.Is(err, ErrWrongObject) {
		t.Errorf("the current file under the old envelope: %v", err)
	}

	swapped := backendtest.Put(t, s.backend, name, oldFile, upstream.PutOptions{Meta: current.Meta})
	if _, _, err := s.readMetadata(ctx, v.loc, swapped, s.unchangedSource(name, swapped)); !errors.Is(err, ErrWrongObject) {
		t.Errorf("the old file under the current envelope: %v", err)
	}
}

func (s *testStore) find(key string) *Version {
	s.t.Helper()
	v, err := s.Find(s.t.Context(), "bucket", key, "")
	s.must(err)
	return v
}

func (s *testStore) setTags(v *Version, tags string) error {
	return s.SetHeaders(s.t.Context(), v, func(map[string]string) map[string]string {
		return map[string]string{"tags": tags}
	})
}

// startUpload returns the ID of a new upload, whose only part contains "part".
func (s *testStore) startUpload(key string) string {
	s.t.Helper()
	u, err := s.StartUpload(s.t.Context(), &Write{Bucket: "bucket", Key: key}, "", "")
	s.must(err)
	_, err = s.PutPart(s.t.Context(), "bucket", key, u, 1, content("part"))
	s.must(err)
	return u.ID
}

func (s *testStore) complete(key, id string) error {
	all := func(_ *index.Upload, parts []index.UploadedPart) (PartList, error) {
		return PartList{Parts: parts}, nil
	}
	_, err := s.Complete(s.t.Context(), &Write{Bucket: "bucket", Key: key}, id, all)
	return err
}

// A recent upload outlasts the cleanups and the deletion of another bucket. If the response to its completion is lost,
// the client's next attempt succeeds.
func TestUploadIsKept(t *testing.T) {
	s, ctx := newStore(t), t.Context()
	s.bucket("bucket", "")
	s.bucket("other", "")
	id := s.startUpload("key")
	s.must(errors.Join(s.expireUploads(ctx), s.sweepUploads(ctx), s.DeleteBucket(ctx, "other")))

	s.faults.Add(faulty.Fault{Op: faulty.Complete, After: true, Err: upstream.ErrUnavailable})
	if err := s.complete("key", id); !errors.Is(err, upstream.ErrUnavailable) {
		t.Fatalf("with a lost response: %v", err)
	}
	s.faults.Reset()
	s.must(s.complete("key", id))
	if got := s.get("key"); string(got) != "part" {
		t.Errorf("the object is %q", got)
	}
}

// A bucket that looked empty is not deleted if a write that was already running stores an object in it.
func TestDeleteBucketWaitsForWrite(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	deleted := make(chan error, 1)
	s.backend = afterPut{s.backend, func() {
		go func() { deleted <- s.DeleteBucket(t.Context(), "bucket") }()
		for lock := s.bucketLock("bucket"); len(deleted) == 0 && lock.TryRLock(); { // until the deletion waits
			lock.RUnlock()
			time.Sleep(time.Millisecond)
		}
	}}
	s.must(s.put("key", nil))
	if err := <-deleted; !errors.Is(err, ErrNotEmpty) {
		t.Errorf("got %v, want ErrNotEmpty", err)
	}
}

// New headers reach the backend even if they do not fit in an envelope. They apply to the current content, and cannot
// bring a deleted object back.
func TestSetHeaders(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	outdated := *s.find("key")
	s.must(s.put("key", []byte("new")))
	for _, tags := range []string{"short", strings.Repeat("long", 1000)} {
		s.must(s.setTags(new(outdated), tags))
		s.reopen(true)
		if got := s.get("key"); string(got) != "new" || s.find("key").Object.Headers["tags"] != tags {
			t.Errorf("after setting tags of %d bytes, they are missing or the object is %q", len(tags), got)
		}
	}

	s.remove("key")
	if err := s.setTags(&outdated, "late"); !errors.Is(err, ErrNoKey) {
		t.Errorf("after a deletion: %v", err)
	}
}

// A copy gets a new envelope, which must not authenticate a file that the storage has swapped in.
func TestCopyRefusesSwappedSource(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	s.must(s.put("key", []byte("old")))
	oldFile, old := backendtest.Get(t, s.backend, s.fileOf("key", ""), 0, -1)
	s.must(s.put("key", []byte("new")))
	backendtest.Put(t, s.backend, s.fileOf("key", ""), oldFile, upstream.PutOptions{Meta: old.Meta})

	// Without parity, the store does not read the content before it copies.
	s.backend = withoutParity{s.backend}
	w := &Write{Bucket: "bucket", Key: "copy"}
	_, err := s.Copy(t.Context(), w, s.find("key"), func(*index.Object) error { return nil })
	if !errors.Is(err, ErrWrongObject) {
		t.Errorf("got %v, want ErrWrongObject", err)
	}
}

type withoutParity struct{ upstream.ObjectBackend }

func (withoutParity) Parity() upstream.Parity { return nil }

// The storage cannot pass off one version of a key as another by renaming its file.
func TestFileIsBoundToVersion(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "Enabled")
	s.must(s.put("key", []byte("content")))
	o := s.find("key").Object
	name := s.fileOf("key", o.Version)
	file, info := backendtest.Get(t, s.backend, name, 0, -1)
	renamed := strings.Replace(name, o.Version, newRandomID(), 1)
	backendtest.Put(t, s.backend, renamed, file, upstream.PutOptions{Meta: info.Meta})
	s.must(s.backend.Delete(t.Context(), name))

	s.reopen(true)
	s.expect("after a rebuild", "key, lost: key")
}

// A whole read continues with parity after damage, and fails at what it cannot repair, even if that is only the footer.
func TestReadRepairsOrFails(t *testing.T) {
	s := newStore(t)
	s.bucket("bucket", "")
	want := backendtest.Bytes(3 * seal.ChunkSize)
	s.must(s.put("key", want))
	s.must(s.backend.Parity().Protect(t.Context()))
	name, damage := s.stored("key")

	path := filepath.Join(filepath.Dir(s.config.Dir), "storage", layout.Path(name))
	rotten, err := os.ReadFile(path)
	s.must(err)
	rotten[len(rotten)/2] ^= 1
	s.must(os.WriteFile(path, rotten, 0o600))
	v := s.find("key")
	readAll := func(wrap func(io.Reader) io.Reader) (bool, error) {
		r, err := s.Open(t.Context(), v, 0, v.Object.Size)
		s.must(err)
		defer r.Close()
		var got bytes.Buffer
		_, err = io.Copy(&got, wrap(r))
		return bytes.Equal(got.Bytes(), want), err
	}
	withWriteTo := func(r io.Reader) io.Reader { return r }
	for _, wrap := range []func(io.Reader) io.Reader{withWriteTo, backendtest.Stream} {
		if equal, err := readAll(wrap); !equal || err != nil {
			t.Errorf("the content is not repaired: %v", err)
		}
	}

	damage(int(v.Object.SealedSize) - 40)
	s.must(s.backend.Parity().Protect(t.Context()))
	if _, err := readAll(withWriteTo); !isDamage(err) {
		t.Errorf("with a damaged footer: %v", err)
	}
}
