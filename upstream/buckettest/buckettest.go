// Package buckettest tests the contract of upstream.Bucket. Every store runs this suite.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/upstream"
)

// Store is an implementation under test.
type Store struct {
	Open  func(t *testing.T) upstream.Bucket // returns an empty bucket
	Names []string                           // unusual names that the store accepts
	Flat  bool                               // does not list "a/b" if an object "a" exists
	Page  int                                // names that one request lists; 0 means all
}

// Run tests the contract of [upstream.Bucket].
func Run(t *testing.T, s Store) {
	run(t, s, map[string]func(*testing.T, upstream.Bucket){
		"PutGet": testPutGet, "Ranges": testRanges, "Absent": testAbsent, "UnknownSize": testUnknownSize,
		"WrongSize": testWrongSize, "Rewind": testRewind, "DeleteAll": testDeleteAll,
		"BadNames": testBadNames, "Cancelled": testCancelled, "Big": testBig, "Free": testFree,
		"List":     func(t *testing.T, b upstream.Bucket) { testList(t, b, s.Flat) },
		"ListMany": func(t *testing.T, b upstream.Bucket) { testListMany(t, b, s.Page+50) },
		"Names":    func(t *testing.T, b upstream.Bucket) { testNames(t, b, s.Names) },
	})
}

// RunObjectStore tests the contract of [upstream.ObjectStore].
func RunObjectStore(t *testing.T, s Store) {
	Run(t, s)
	run(t, s, map[string]func(*testing.T, upstream.ObjectStore){
		"Conditions": testConditions, "Race": testRace, "Replace": testReplace, "Meta": testMeta, "Copy": testCopy,
		"Multipart": testMultipart, "MultipartConditions": testMultipartConditions, "BadParts": testBadParts,
	})
}

func run[B upstream.Bucket](t *testing.T, s Store, tests map[string]func(*testing.T, B)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(t, s.Open(t).(B)) })
	}
}

func testPutGet(t *testing.T, b upstream.Bucket) {
	for _, size := range []int{0, 1, 4095, 1 << 20} {
		want := Bytes(size)
		info := Put(t, b, "dir/object", want, upstream.PutOptions{})
		if info.Name != "dir/object" || info.Size != int64(size) || info.ETag == "" || info.ModTime.IsZero() {
			t.Errorf("Put: %+v", info)
		}
		got, read := Get(t, b, "dir/object", 0, -1)
		if !bytes.Equal(got, want) {
			t.Errorf("stored %d bytes, but read %d other bytes", size, len(got))
		}
		head, err := b.Head(t.Context(), "dir/object")
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range []upstream.Info{read, head} {
			if i.Name != info.Name || i.Size != info.Size || i.ETag != info.ETag || i.ModTime.IsZero() {
				t.Errorf("got %+v, but Put returned %+v", i, info)
			}
		}
	}
	if err := b.Delete(t.Context(), "dir/object"); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Head(t.Context(), "dir/object"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("after Delete: %v", err)
	}
}

func testRanges(t *testing.T, b upstream.Bucket) {
	data := Bytes(1000)
	Put(t, b, "object", data, upstream.PutOptions{})
	Put(t, b, "empty", nil, upstream.PutOptions{})
	for _, tt := range []struct {
		off, n   int64
		from, to int
	}{
		{0, -1, 0, 1000}, {0, 1000, 0, 1000}, {0, 5000, 0, 1000}, {0, 1, 0, 1}, {0, 0, 0, 0},
		{10, 20, 10, 30}, {10, -1, 10, 1000}, {999, 1, 999, 1000}, {999, 10, 999, 1000},
		{1000, 1, 0, 0}, {1000, -1, 0, 0}, {5000, 10, 0, 0}, {500, 0, 0, 0},
		{-1, -1, 999, 1000}, {-100, -1, 900, 1000}, {-100, 10, 900, 910}, {-1000, -1, 0, 1000}, {-5000, -1, 0, 1000},
	} {
		got, info := Get(t, b, "object", tt.off, tt.n)
		if !bytes.Equal(got, data[tt.from:tt.to]) || info.Size != 1000 || info.Name != "object" {
			t.Errorf("off %d, n %d: %d bytes, want [%d:%d]; %+v", tt.off, tt.n, len(got), tt.from, tt.to, info)
		}
		if got, info := Get(t, b, "empty", tt.off, tt.n); len(got) != 0 || info.Size != 0 || info.Name != "empty" {
			t.Errorf("empty object, off %d, n %d: %d bytes, %+v", tt.off, tt.n, len(got), info)
		}
	}
}

func testAbsent(t *testing.T, b upstream.Bucket) {
	for _, name := range []string{"absent", "no/such/dir"} {
		_, _, err := b.Get(t.Context(), name, 0, -1)
		_, errRange := GetError(t, b, name, -10, -1)
		_, _, errNone := b.Get(t.Context(), name, 5, 0)
		_, errHead := b.Head(t.Context(), name)
		for _, err := range []error{err, errRange, errNone, errHead} {
			if !errors.Is(err, upstream.ErrNotExist) || !strings.Contains(fmt.Sprint(err), name) {
				t.Errorf("got %v, want ErrNotExist with the name", err)
			}
		}
		if err := b.Delete(t.Context(), name); err != nil {
			t.Errorf("Delete of nothing: %v", err)
		}
	}
	if names := List(t, b, "", ""); len(names) != 0 {
		t.Errorf("an empty bucket lists %q", names)
	}
}

func testUnknownSize(t *testing.T, b upstream.Bucket) {
	for _, size := range []int{0, 100, 16 << 20, 16<<20 + 1} {
		want := Bytes(size)
		info, err := b.Put(t.Context(), "stream", Stream(bytes.NewReader(want)), -1, upstream.PutOptions{})
		if err != nil || info.Size != int64(size) {
			t.Fatalf("%d bytes: %+v, %v", size, info, err)
		}
		got, info := Get(t, b, "stream", 0, -1)
		if !bytes.Equal(got, want) || info.Size != int64(size) {
			t.Errorf("stored %d bytes, but read %d bytes with other content or length; the reported size is %d", size, len(got), info.Size)
		}
	}
}

// An incomplete body must not become an object. If a client disconnects, an HTTP server's body returns
// io.ErrUnexpectedEOF.
func testWrongSize(t *testing.T, b upstream.Bucket) {
	data := Bytes(300_000)
	broken := errors.New("broken")
	for _, tt := range []struct {
		name string
		body io.Reader
		size int64
		want error
	}{
		{"short", bytes.NewReader(data), 300_001, io.ErrUnexpectedEOF},
		{"short stream", Stream(bytes.NewReader(data)), 300_001, io.ErrUnexpectedEOF},
		{"long", bytes.NewReader(data), 299_999, nil},
		{"long stream", Stream(bytes.NewReader(data)), 299_999, nil},
		{"not empty", Stream(bytes.NewReader(data)), 0, nil},
		{"fails", failing(data, broken), 300_001, broken},
		{"fails at the end", failing(data, broken), 300_000, broken},
		{"fails, unknown size", failing(data, broken), -1, broken},
		{"cut, unknown size", failing(data, io.ErrUnexpectedEOF), -1, io.ErrUnexpectedEOF},
		{"cut late, unknown size", failing(Bytes(20<<20), io.ErrUnexpectedEOF), -1, io.ErrUnexpectedEOF},
	} {
		_, err := b.Put(t.Context(), "wrong", tt.body, tt.size, upstream.PutOptions{})
		if err == nil || tt.want != nil && !errors.Is(err, tt.want) || errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
		if _, err := b.Head(t.Context(), "wrong"); !errors.Is(err, upstream.ErrNotExist) {
			t.Errorf("%s: the object exists after a failed Put: %v", tt.name, err)
		}
	}
}

// A seekable body is stored from its current offset.
func testRewind(t *testing.T, b upstream.Bucket) {
	r := bytes.NewReader([]byte("headbody"))
	if _, err := r.Seek(4, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Put(t.Context(), "object", r, 4, upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if got, _ := Get(t, b, "object", 0, -1); string(got) != "body" {
		t.Errorf("got %q", got)
	}
}

func testConditions(t *testing.T, b upstream.ObjectStore) {
	first := Put(t, b, "object", []byte("first"), upstream.PutOptions{IfAbsent: true})
	for _, o := range []upstream.PutOptions{{IfAbsent: true}, {IfMatch: "0123456789abcdef0123456789abcdef"}} {
		for _, size := range []int64{6, -1} {
			if _, err := b.Put(t.Context(), "object", strings.NewReader("second"), size, o); !errors.Is(err, upstream.ErrExists) {
				t.Errorf("Put %+v: %v, want ErrExists", o, err)
			}
		}
		if _, err := b.Copy(t.Context(), "object", "object", o); !errors.Is(err, upstream.ErrExists) {
			t.Errorf("Copy %+v: %v, want ErrExists", o, err)
		}
	}
	_, err := b.Put(t.Context(), "absent", strings.NewReader("x"), 1, upstream.PutOptions{IfMatch: first.ETag})
	if !errors.Is(err, upstream.ErrExists) {
		t.Errorf("IfMatch for a missing object: got %v, want ErrExists", err)
	}
	second := Put(t, b, "object", []byte("second"), upstream.PutOptions{IfMatch: first.ETag})
	if second.ETag == first.ETag {
		t.Error("the new object has the ETag of the old one")
	}
	if _, err := b.Put(t.Context(), "object", strings.NewReader("third"), 5, upstream.PutOptions{IfMatch: first.ETag}); !errors.Is(err, upstream.ErrExists) {
		t.Errorf("IfMatch of an old ETag: %v, want ErrExists", err)
	}
	if got, _ := Get(t, b, "object", 0, -1); string(got) != "second" {
		t.Errorf("got %q", got)
	}
	// After Delete, IfAbsent succeeds again.
	if err := b.Delete(t.Context(), "object"); err != nil {
		t.Fatal(err)
	}
	Put(t, b, "object", []byte("fourth"), upstream.PutOptions{IfAbsent: true})
}

// If several writers use IfAbsent for one name, only one of them succeeds.
func testRace(t *testing.T, b upstream.ObjectStore) {
	for round := range 5 {
		name := fmt.Sprintf("race/%d", round)
		base := Put(t, b, name+"/base", []byte("base"), upstream.PutOptions{})
		var created, replaced atomic.Int32
		var wg sync.WaitGroup
		for i := range 8 {
			body := fmt.Sprintf("writer %d", i)
			wg.Go(func() {
				_, err := b.Put(t.Context(), name, strings.NewReader(body), int64(len(body)), upstream.PutOptions{IfAbsent: true})
				countWinner(t, &created, err)
			})
			wg.Go(func() {
				_, err := b.Put(t.Context(), name+"/base", strings.NewReader(body), int64(len(body)), upstream.PutOptions{IfMatch: base.ETag})
				countWinner(t, &replaced, err)
			})
		}
		wg.Wait()
		if created.Load() != 1 || replaced.Load() != 1 {
			t.Errorf("%d writers created the object and %d replaced it, want 1 and 1", created.Load(), replaced.Load())
		}
	}
}

func countWinner(t *testing.T, n *atomic.Int32, err error) {
	if err == nil {
		n.Add(1)
	} else if !errors.Is(err, upstream.ErrExists) {
		t.Errorf("the slower writer got %v, want ErrExists", err)
	}
}

// A reader gets one version of an object, even if it is replaced meanwhile.
func testReplace(t *testing.T, b upstream.ObjectStore) {
	old := bytes.Repeat([]byte("o"), 256<<10)
	Put(t, b, "object", old, upstream.PutOptions{})
	r, info, err := b.Get(t.Context(), "object", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	head := make([]byte, 1000)
	if _, err := io.ReadFull(r, head); err != nil {
		t.Fatal(err)
	}
	Put(t, b, "object", bytes.Repeat([]byte("n"), 1000), upstream.PutOptions{})
	rest, err := io.ReadAll(r)
	if err != nil || !bytes.Equal(append(head, rest...), old) || info.Size != 256<<10 {
		t.Errorf("%d bytes, %v", len(rest), err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
}

func testMeta(t *testing.T, b upstream.ObjectStore) {
	want := map[string]string{"a": "1", "expires": "never = soon; \"x\"", "content-type": "none", "coffer-envelope": strings.Repeat("A+/=", 300)}
	Put(t, b, "object", []byte("x"), upstream.PutOptions{Meta: want})
	_, info := Get(t, b, "object", 0, 1)
	head, err := b.Head(t.Context(), "object")
	if err != nil || !maps.Equal(head.Meta, want) || !maps.Equal(info.Meta, want) {
		t.Errorf("got %v and %v, %v", head.Meta, info.Meta, err)
	}
	if info := Put(t, b, "object", []byte("x"), upstream.PutOptions{}); len(info.Meta) != 0 {
		t.Errorf("after a write without metadata: %v", info.Meta)
	}
	if head, err := b.Head(t.Context(), "object"); err != nil || len(head.Meta) != 0 {
		t.Errorf("a write without metadata keeps the old metadata: %v, %v", head.Meta, err)
	}
	for _, bad := range []map[string]string{
		{"": "x"}, {"Upper": "x"}, {"a b": "x"}, {"k": "line\nbreak"}, {"k": "é"}, {"k": " x"}, {"k": "x "}, {"k": strings.Repeat("x", 2000)},
	} {
		if _, err := b.Put(t.Context(), "bad", strings.NewReader(""), 0, upstream.PutOptions{Meta: bad}); err == nil {
			t.Errorf("metadata %.40v is accepted", bad)
		}
	}
}

func testList(t *testing.T, b upstream.Bucket, flat bool) {
	names := []string{"a-b", "a.b", "a/b-c", "a/b/c", "a/b/d", "a0", "ab", "b/x", "b/y", "b/z", "c d", "c+d", "d~/e", "é/ü", "z"}
	if !flat {
		names = append(names, "a", "a/b", "d~", "é")
	}
	for _, n := range names {
		Put(t, b, n, []byte(n), upstream.PutOptions{})
	}
	prefixes := []string{"", "a", "a/", "a/b", "a/b/", "a/b/c", "a/b/c/", "b/", "b/y", "c", "d~", "é", "zz", "no/such/"}
	afters := []string{"", "a", "a/", "a/b", "a/b/c", "a/c", "b", "b/x", "b/zz", "d~", "é", "zzz"}
	for _, prefix := range prefixes {
		for _, after := range afters {
			var want []string
			for _, n := range names {
				if strings.HasPrefix(n, prefix) && n > after {
					want = append(want, n)
				}
			}
			slices.Sort(want)
			if got := List(t, b, prefix, after); !slices.Equal(got, want) {
				t.Errorf("prefix %q after %q: got %q, want %q", prefix, after, got, want)
			}
		}
	}
	stop := errors.New("stop")
	count := 0
	err := b.List(t.Context(), "", "", func(i upstream.Info) error {
		head, err := b.Head(t.Context(), i.Name)
		if err != nil || head.Size != i.Size || i.ETag != "" && head.ETag != i.ETag || i.ModTime.IsZero() || i.Meta != nil {
			t.Errorf("List returns %+v, but Head returns %+v, %v", i, head, err)
		}
		if count++; count == 3 {
			return stop
		}
		return nil
	})
	if err != stop || count != 3 {
		t.Errorf("got %v after %d objects, want the error of the callback after 3", err, count)
	}
}

// A list is complete even if it needs several pages.
func testListMany(t *testing.T, b upstream.Bucket, n int) {
	var want []string
	for i := range n {
		want = append(want, fmt.Sprintf("many/%02d/%04d", i%7, i))
	}
	parallel(t, 8, want, func(name string) error {
		_, err := b.Put(t.Context(), name, strings.NewReader("x"), 1, upstream.PutOptions{})
		return err
	})
	slices.Sort(want)
	if got := List(t, b, "many/", ""); !slices.Equal(got, want) {
		t.Errorf("%d names, want %d in order", len(got), n)
	}
	if got := List(t, b, "many/", want[n-20]); !slices.Equal(got, want[n-19:]) {
		t.Errorf("the last 19 names are %q", got)
	}
	if err := upstream.DeleteAll(t.Context(), b, want); err != nil {
		t.Error(err)
	}
	if got := List(t, b, "", ""); len(got) != 0 {
		t.Errorf("%d names are left", len(got))
	}
}

func testDeleteAll(t *testing.T, b upstream.Bucket) {
	var names []string
	for i := range 30 {
		names = append(names, fmt.Sprintf("dir%d/a & b <%d>", i%3, i))
		Put(t, b, names[i], []byte("x"), upstream.PutOptions{})
	}
	if err := upstream.DeleteAll(t.Context(), b, append(names[2:], "dir0/absent")); err != nil {
		t.Error(err)
	}
	if left := List(t, b, "", ""); len(left) != 2 {
		t.Errorf("left are %q", left)
	}
	if err := upstream.DeleteAll(t.Context(), b, names[:1]); err != nil || len(List(t, b, "", "")) != 1 {
		t.Errorf("deleting one of two objects: %v", err)
	}
	if err := upstream.DeleteAll(t.Context(), b, nil); err != nil {
		t.Errorf("nothing: %v", err)
	}
	if err := upstream.DeleteAll(t.Context(), b, []string{"", names[1], strings.Repeat("x", 2000)}); err == nil || !strings.Contains(err.Error(), "1 more of 3") {
		t.Errorf("deleting invalid names: got %v", err)
	}
	if left := List(t, b, "", ""); len(left) != 0 {
		t.Errorf("after deleting valid and invalid names, %q are left", left)
	}
}

func testCopy(t *testing.T, b upstream.ObjectStore) {
	data := Bytes(100_000)
	first := Put(t, b, "src", data, upstream.PutOptions{Meta: map[string]string{"old": "1", "both": "1"}})
	meta := map[string]string{"new": "2", "both": "2"}
	for _, dst := range []string{"dir/dst", "src"} {
		info, err := b.Copy(t.Context(), dst, "src", upstream.PutOptions{Meta: meta, Source: first.Meta})
		if err != nil || info.Name != dst || info.Size != 100_000 || info.ETag == "" {
			t.Fatalf("%+v, %v", info, err)
		}
		got, read := Get(t, b, dst, 0, -1)
		if !bytes.Equal(got, data) || !maps.Equal(read.Meta, meta) || read.ETag != info.ETag {
			t.Errorf("%s: %d bytes, %+v", dst, len(got), read)
		}
	}
	if _, err := b.Copy(t.Context(), "src", "src", upstream.PutOptions{Source: first.Meta}); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("copying an object that was replaced: %v", err)
	}
	if _, err := b.Copy(t.Context(), "new", "src", upstream.PutOptions{IfAbsent: true}); err != nil {
		t.Error(err)
	}
	head, err := b.Head(t.Context(), "src")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Copy(t.Context(), "src", "src", upstream.PutOptions{IfMatch: head.ETag}); err != nil {
		t.Errorf("%v (first ETag %s)", err, first.ETag)
	}
}

func testMultipart(t *testing.T, b upstream.ObjectStore) {
	id, err := b.StartMultipart(t.Context(), "dir/big", upstream.PutOptions{Meta: map[string]string{"k": "v"}})
	if err != nil {
		t.Fatal(err)
	}
	bodies := map[int][]byte{2: Bytes(5 << 20), 5: Bytes(5<<20 + 1), 9: Bytes(17)}
	Part(t, b, "dir/big", id, 5, Bytes(100)) // the upload below replaces this part
	parts := []upstream.Part{{}, Part(t, b, "dir/big", id, 5, bodies[5]), Part(t, b, "dir/big", id, 9, bodies[9])}
	parts[0] = Part(t, b, "dir/big", id, 2, bodies[2])
	Part(t, b, "dir/big", id, 7, Bytes(5<<20)) // the list of parts below does not contain this part
	if _, err := b.Head(t.Context(), "dir/big"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("an incomplete upload is visible: %v", err)
	}
	var uploads []upstream.Upload
	err = b.ListMultipart(t.Context(), "dir/big", func(u upstream.Upload) error { uploads = append(uploads, u); return nil })
	if err != nil || len(uploads) == 0 || uploads[0].Name != "dir/big" || uploads[0].Started.IsZero() {
		t.Errorf("ListMultipart: %+v, %v", uploads, err)
	}
	for _, bad := range [][]upstream.Part{
		nil, {parts[1], parts[0]}, {parts[0], parts[0]}, {parts[0], {Number: 6, ETag: parts[1].ETag}}, {{Number: 2, ETag: parts[1].ETag}},
	} {
		if _, err := b.CompleteMultipart(t.Context(), "dir/big", id, bad, upstream.PutOptions{}); err == nil {
			t.Errorf("completed from %+v", bad)
		}
	}
	info, err := b.CompleteMultipart(t.Context(), "dir/big", id, parts, upstream.PutOptions{})
	want := slices.Concat(bodies[2], bodies[5], bodies[9])
	if err != nil || info.Size != int64(len(want)) || info.Name != "dir/big" {
		t.Fatalf("%+v, %v", info, err)
	}
	got, read := Get(t, b, "dir/big", 0, -1)
	if !bytes.Equal(got, want) || read.Meta["k"] != "v" || read.ETag != info.ETag {
		t.Errorf("%d bytes, want %d; %+v", len(got), len(want), read)
	}
	if got, _ := Get(t, b, "dir/big", 5<<20-3, 6); !bytes.Equal(got, want[5<<20-3:5<<20+3]) {
		t.Error("a range over the seam is wrong")
	}
	if names := List(t, b, "", ""); !slices.Equal(names, []string{"dir/big"}) {
		t.Errorf("listed: %q", names)
	}
	testAbort(t, b, id)
}

// A completed or aborted upload accepts no more parts.
func testAbort(t *testing.T, b upstream.ObjectStore, over string) {
	id, err := b.StartMultipart(t.Context(), "other", upstream.PutOptions{})
	if err != nil {
		t.Fatal(err)
	}
	p := Part(t, b, "other", id, 1, []byte("part"))
	for range 2 {
		if err := b.AbortMultipart(t.Context(), "other", id); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range []string{id, over, "../../etc", ""} {
		if _, err := b.PutPart(t.Context(), "other", id, 1, strings.NewReader("x"), 1); err == nil {
			t.Errorf("a part for upload %q is accepted", id)
		}
		if _, err := b.CompleteMultipart(t.Context(), "other", id, []upstream.Part{p}, upstream.PutOptions{}); err == nil {
			t.Errorf("upload %q is completed", id)
		}
	}
	_, err = b.PutPart(t.Context(), "other", id, 1, strings.NewReader("x"), 1)
	if !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("got %v, want ErrNotExist", err)
	}
	if id, err = b.StartMultipart(t.Context(), "other", upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	err = b.ListMultipart(t.Context(), "other", func(u upstream.Upload) error { return b.AbortMultipart(t.Context(), u.Name, u.ID) })
	if err != nil {
		t.Error(err)
	}
	if _, err = b.PutPart(t.Context(), "other", id, 1, strings.NewReader("x"), 1); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("PutPart after the abort: got %v, want ErrNotExist", err)
	}
	if _, err := b.Head(t.Context(), "other"); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("an aborted upload is visible: %v", err)
	}
}

func testMultipartConditions(t *testing.T, b upstream.ObjectStore) {
	first := Put(t, b, "object", []byte("first"), upstream.PutOptions{})
	for _, tt := range []struct {
		name string
		o    upstream.PutOptions
		want error
	}{
		{"object", upstream.PutOptions{IfAbsent: true}, upstream.ErrExists},
		{"object", upstream.PutOptions{IfMatch: "0123456789abcdef0123456789abcdef"}, upstream.ErrExists},
		{"absent", upstream.PutOptions{IfMatch: first.ETag}, upstream.ErrExists},
		{"new", upstream.PutOptions{IfAbsent: true}, nil},
		{"object", upstream.PutOptions{IfMatch: first.ETag}, nil},
	} {
		id, err := b.StartMultipart(t.Context(), tt.name, upstream.PutOptions{})
		if err != nil {
			t.Fatal(err)
		}
		p := Part(t, b, tt.name, id, 1, []byte("second"))
		if _, err := b.CompleteMultipart(t.Context(), tt.name, id, []upstream.Part{p}, tt.o); !errors.Is(err, tt.want) {
			t.Errorf("%s, %+v: got %v, want %v", tt.name, tt.o, err, tt.want)
		}
	}
	for _, name := range []string{"object", "new"} {
		if got, _ := Get(t, b, name, 0, -1); string(got) != "second" {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func testBadNames(t *testing.T, b upstream.Bucket) {
	for _, name := range []string{"", strings.Repeat("x", 1025)} {
		_, errPut := b.Put(t.Context(), name, strings.NewReader(""), 0, upstream.PutOptions{})
		_, _, errGet := b.Get(t.Context(), name, 0, -1)
		_, errHead := b.Head(t.Context(), name)
		for _, err := range []error{errPut, errGet, errHead, b.Delete(t.Context(), name)} {
			if err == nil || errors.Is(err, upstream.ErrNotExist) {
				t.Errorf("a name of %d bytes: %v", len(name), err)
			}
		}
	}
}

func testBadParts(t *testing.T, b upstream.ObjectStore) {
	if _, err := b.StartMultipart(t.Context(), "", upstream.PutOptions{}); err == nil {
		t.Error("an empty name is accepted")
	}
	id, err := b.StartMultipart(t.Context(), "object", upstream.PutOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, number := range []int{-1, 0, 10001} {
		if _, err := b.PutPart(t.Context(), "object", id, number, strings.NewReader("x"), 1); err == nil {
			t.Errorf("part %d is accepted", number)
		}
	}
}

func testCancelled(t *testing.T, b upstream.Bucket) {
	Put(t, b, "object", Bytes(4<<20), upstream.PutOptions{})
	ctx, cancel := context.WithCancel(t.Context())
	r, _, err := b.Get(ctx, "object", 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if _, err := io.ReadAll(r); !errors.Is(err, context.Canceled) {
		t.Errorf("reading: %v", err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	_, errPut := b.Put(ctx, "new", strings.NewReader("x"), 1, upstream.PutOptions{})
	_, errHead := b.Head(ctx, "object")
	errList := b.List(ctx, "", "", func(upstream.Info) error { return nil })
	for _, err := range []error{errPut, errHead, errList, b.Delete(ctx, "object")} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	}
}

func testBig(t *testing.T, b upstream.Bucket) {
	const size = 30 << 20
	seed := [32]byte{7}
	if _, err := b.Put(t.Context(), "big", io.LimitReader(rand.NewChaCha8(seed), size), size, upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	r, info, err := b.Get(t.Context(), "big", 0, -1)
	if err != nil || info.Size != size {
		t.Fatalf("%+v, %v", info, err)
	}
	defer r.Close()
	want, got, expect := rand.NewChaCha8(seed), make([]byte, 1<<20), make([]byte, 1<<20)
	for range size >> 20 {
		_, _ = want.Read(expect) // never fails
		if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, expect) {
			t.Fatalf("wrong bytes: %v", err)
		}
	}
	if n, err := r.Read(got); n != 0 || err != io.EOF {
		t.Errorf("at the end: %d, %v", n, err)
	}
}

// Unusual names are stored and listed unchanged.
func testNames(t *testing.T, b upstream.Bucket, names []string) {
	for i, name := range names {
		if _, err := b.Put(t.Context(), name, strings.NewReader(name), int64(len(name)), upstream.PutOptions{}); err != nil {
			t.Errorf("%.60q (%d): %v", name, i, err)
		}
	}
	want := slices.Sorted(slices.Values(names))
	if got := List(t, b, "", ""); !slices.Equal(got, want) {
		t.Errorf("got  %.2000q\nwant %.2000q", got, want)
	}
	for _, name := range names {
		if got, _ := Get(t, b, name, 0, -1); string(got) != name {
			t.Errorf("%.60q holds %.60q", name, got)
		}
		if err := b.Delete(t.Context(), name); err != nil {
			t.Errorf("%.60q: %v", name, err)
		}
	}
	if got := List(t, b, "", ""); len(got) != 0 {
		t.Errorf("left: %.2000q", got)
	}
}

// Helpers.

// Stream hides all methods of a body except Read.
func Stream(r io.Reader) io.Reader { return stream{r} }

type stream struct{ io.Reader }

// failing returns a body that fails with err after data.
func failing(data []byte, err error) io.Reader {
	return io.MultiReader(Stream(bytes.NewReader(data)), readerFunc(func([]byte) (int, error) { return 0, err }))
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func Bytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n), byte(n >> 8), byte(n >> 16)}).Read(b) // never fails
	return b
}

func Put(t *testing.T, b upstream.Bucket, name string, data []byte, o upstream.PutOptions) upstream.Info {
	t.Helper()
	info, err := b.Put(t.Context(), name, bytes.NewReader(data), int64(len(data)), o)
	if err != nil {
		t.Fatal(err)
	}
	return info
}

func Part(t *testing.T, b upstream.Multipart, name, id string, number int, data []byte) upstream.Part {
	t.Helper()
	etag, err := b.PutPart(t.Context(), name, id, number, bytes.NewReader(data), int64(len(data)))
	if err != nil || etag == "" {
		t.Fatalf("part %d: %q, %v", number, etag, err)
	}
	return upstream.Part{Number: number, ETag: etag}
}

func Get(t *testing.T, b upstream.Bucket, name string, off, n int64) ([]byte, upstream.Info) {
	t.Helper()
	r, info, err := b.Get(t.Context(), name, off, n)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
	return data, info
}

func GetError(t *testing.T, b upstream.Bucket, name string, off, n int64) ([]byte, error) {
	r, _, err := b.Get(t.Context(), name, off, n)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	return data, errors.Join(err, r.Close())
}

func List(t *testing.T, b upstream.Bucket, prefix, after string) []string {
	t.Helper()
	var names []string
	err := b.List(t.Context(), prefix, after, func(i upstream.Info) error {
		names = append(names, i.Name)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func parallel(t *testing.T, n int, names []string, fn func(string) error) {
	t.Helper()
	work := make(chan string)
	var wg sync.WaitGroup
	for range n {
		wg.Go(func() {
			for name := range work {
				if err := fn(name); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for _, name := range names {
		work <- name
	}
	close(work)
	wg.Wait()
}

func testFree(t *testing.T, b upstream.Bucket) {
	if free, err := b.Free(t.Context()); err != nil || free < 1<<20 {
		t.Errorf("an empty bucket has room for %d bytes: %v", free, err)
	}
}
