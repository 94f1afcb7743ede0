// Package backendtest tests the contract of upstream.Backend. Every backend runs this suite.
package backendtest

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
	"testing/iotest"

	"golang.org/x/sync/errgroup"

	"coffer/upstream"
)

// Subject is an implementation under test.
type Subject struct {
	Open  func(t *testing.T) upstream.Backend // returns an empty backend
	Names []string                            // unusual names that the backend accepts
	Flat  bool                                // does not list "a/b" if an object "a" exists
	Page  int                                 // names that one request lists; 0 means all
}

// Run tests the contract of [upstream.Backend].
func Run(t *testing.T, s Subject) {
	run(t, s, map[string]func(*testing.T, upstream.Backend){
		"PutGet":      testPutGet,
		"Ranges":      testRanges,
		"Absent":      testAbsent,
		"UnknownSize": testUnknownSize,
		"WrongSize":   testWrongSize,
		"Rewind":      testSeekOffset,
		"BadNames":    testBadNames,
		"Cancelled":   testCancelled,
		"Free":        testFree,
		"List":        func(t *testing.T, b upstream.Backend) { testList(t, b, s.Flat) },
		"ListMany":    func(t *testing.T, b upstream.Backend) { testListMany(t, b, s.Page+50) },
		"Names":       func(t *testing.T, b upstream.Backend) { testNames(t, b, s.Names) },
	})
}

// RunObjectBackend tests the contract of [upstream.ObjectBackend].
func RunObjectBackend(t *testing.T, s Subject) {
	Run(t, s)
	run(t, s, map[string]func(*testing.T, upstream.ObjectBackend){
		"Conditions": testConditions,
		"Race":       testRace,
		"Replace":    testReplace,
		"Meta":       testMeta,
		"Copy":       testCopy,
		"Multipart":  testMultipart,
		"Abort":      testAbort,
	})
}

func run[B upstream.Backend](t *testing.T, s Subject, tests map[string]func(*testing.T, B)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(t, s.Open(t).(B)) })
	}
}

func testPutGet(t *testing.T, b upstream.Backend) {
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
		must(t, err)
		for _, i := range []upstream.Info{read, head} {
			if i.Name != info.Name || i.Size != info.Size || i.ETag != info.ETag || i.ModTime.IsZero() {
				t.Errorf("got %+v, but Put returned %+v", i, info)
			}
		}
	}

	must(t, b.Delete(t.Context(), "dir/object"))
	wantAbsent(t, b, "dir/object", "after Delete")
}

func testRanges(t *testing.T, b upstream.Backend) {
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

func testAbsent(t *testing.T, b upstream.Backend) {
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
		t.Errorf("an empty backend lists %q", names)
	}
}

func testUnknownSize(t *testing.T, b upstream.Backend) {
	for _, size := range []int{0, 100, 16 << 20, 16<<20 + 1} {
		want := Bytes(size)
		info, err := b.Put(t.Context(), "stream", Stream(bytes.NewReader(want)), -1, upstream.PutOptions{})
		if err != nil || info.Size != int64(size) {
			t.Fatalf("%d bytes: %+v, %v", size, info, err)
		}
		got, info := Get(t, b, "stream", 0, -1)
		if !bytes.Equal(got, want) || info.Size != int64(size) {
			t.Errorf("stored %d bytes, but read %d bytes with other content or length; the reported size is %d",
				size, len(got), info.Size)
		}
	}
}

// An incomplete body must not become an object. If a client disconnects, an HTTP server's body returns
// io.ErrUnexpectedEOF.
func testWrongSize(t *testing.T, b upstream.Backend) {
	data := Bytes(300_000)
	broken := errors.New("broken")
	failing := func(data []byte, err error) io.Reader {
		return io.MultiReader(bytes.NewReader(data), iotest.ErrReader(err))
	}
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
		matches := tt.want == nil || errors.Is(err, tt.want)
		if err == nil || !matches || errors.Is(err, upstream.ErrUnavailable) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
		wantAbsent(t, b, "wrong", tt.name)
	}
}

// A seekable body is stored from its current offset.
func testSeekOffset(t *testing.T, b upstream.Backend) {
	r := bytes.NewReader([]byte("headbody"))
	if _, err := r.Seek(4, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Put(t.Context(), "object", r, 4, upstream.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	wantText(t, b, "object", "body")
}

// Conditions hold for each kind of write.
func testConditions(t *testing.T, b upstream.ObjectBackend) {
	for kind, write := range map[string]func(name, text string, o upstream.PutOptions) error{
		"put": func(name, text string, o upstream.PutOptions) error { return putText(t, b, name, text, o) },
		"stream": func(name, text string, o upstream.PutOptions) error {
			_, err := b.Put(t.Context(), name, strings.NewReader(text), -1, o)
			return err
		},
		"copy": func(name, text string, o upstream.PutOptions) error {
			Put(t, b, "source", []byte(text), upstream.PutOptions{})
			_, err := b.Copy(t.Context(), name, "source", o)
			return err
		},
		"parts": func(name, text string, o upstream.PutOptions) error {
			id := StartMultipart(t, b, name)
			parts := []upstream.Part{PutPart(t, b, name, id, 1, []byte(text))}
			_, err := b.CompleteMultipart(t.Context(), name, id, parts, o)
			return err
		},
	} {
		absent := upstream.PutOptions{IfAbsent: true}
		first := upstream.PutOptions{IfMatch: Put(t, b, kind, []byte("first"), absent).ETag}
		wantError(t, kind+" with IfAbsent", write(kind, "wrong", absent), upstream.ErrExists)
		wantError(t, kind+" with IfMatch of a missing object", write("absent", "wrong", first), upstream.ErrExists)
		must(t, write(kind, "second", first))
		wantError(t, kind+" with an old ETag", write(kind, "wrong", first), upstream.ErrExists)
		wantText(t, b, kind, "second")

		must(t, b.Delete(t.Context(), kind))
		must(t, write(kind, "third", absent))
		wantText(t, b, kind, "third")
	}
}

// Of several concurrent writers with the same condition, only one succeeds.
func testRace(t *testing.T, b upstream.ObjectBackend) {
	for round := range 5 {
		name := fmt.Sprintf("race/%d", round)
		base := Put(t, b, name+"/base", []byte("base"), upstream.PutOptions{})

		// Half of the writers create an object, and the others replace one.
		names := [2]string{name, base.Name}
		conditions := [2]upstream.PutOptions{{IfAbsent: true}, {IfMatch: base.ETag}}
		var winners [2]atomic.Int32
		var wg sync.WaitGroup
		for i := range 16 {
			wg.Go(func() {
				kind := i % 2
				err := putText(t, b, names[kind], fmt.Sprint("writer ", i), conditions[kind])
				if err != nil {
					wantError(t, "the slower writer", err, upstream.ErrExists)
					return
				}
				winners[kind].Add(1)
			})
		}
		wg.Wait()

		if created, replaced := winners[0].Load(), winners[1].Load(); created != 1 || replaced != 1 {
			t.Errorf("%d writers created the object and %d replaced it, want 1 and 1", created, replaced)
		}
	}
}

// A reader gets one version of an object, even if it is replaced meanwhile.
func testReplace(t *testing.T, b upstream.ObjectBackend) {
	old := bytes.Repeat([]byte("o"), 256<<10)
	Put(t, b, "object", old, upstream.PutOptions{})
	r, info, err := b.Get(t.Context(), "object", 0, -1)
	must(t, err)

	head := make([]byte, 1000)
	if _, err := io.ReadFull(r, head); err != nil {
		t.Fatal(err)
	}

	Put(t, b, "object", bytes.Repeat([]byte("n"), 1000), upstream.PutOptions{})
	rest, err := io.ReadAll(r)
	if err != nil || !bytes.Equal(append(head, rest...), old) || info.Size != 256<<10 {
		t.Errorf("%d bytes, %v", len(rest), err)
	}
	must(t, r.Close())
}

func testMeta(t *testing.T, b upstream.ObjectBackend) {
	want := map[string]string{
		"a":               "1",
		"expires":         "never = soon; \"x\"",
		"content-type":    "none",
		"coffer-envelope": strings.Repeat("A+/=", 300),
	}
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
		{"": "x"}, {"Upper": "x"}, {"a b": "x"}, {"k": "line\nbreak"}, {"k": "é"}, {"k": " x"}, {"k": "x "},
		{"k": strings.Repeat("x", 2000)},
	} {
		if _, err := b.Put(t.Context(), "bad", strings.NewReader(""), 0, upstream.PutOptions{Meta: bad}); err == nil {
			t.Errorf("metadata %.40v is accepted", bad)
		}
	}
}

func testList(t *testing.T, b upstream.Backend, flat bool) {
	names := []string{
		"a-b", "a.b", "a/b-c", "a/b/c", "a/b/d", "a0", "ab", "b/x", "b/y", "b/z",
		"c & <d>", "c d", "c+d", "d~/e", "é/ü", "z",
	}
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
		sameETag := i.ETag == "" || head.ETag == i.ETag
		if err != nil || head.Size != i.Size || !sameETag || i.ModTime.IsZero() || i.Meta != nil {
			t.Errorf("List returns %+v, but Head returns %+v, %v", i, head, err)
		}

		count++
		if count == 3 {
			return stop
		}
		return nil
	})
	if err != stop || count != 3 {
		t.Errorf("got %v after %d objects, want the error of the callback after 3", err, count)
	}
}

// A list is complete even if it needs several pages.
func testListMany(t *testing.T, b upstream.Backend, n int) {
	var want []string
	for i := range n {
		want = append(want, fmt.Sprintf("many/%02d/%04d", i%7, i))
	}

	var g errgroup.Group
	g.SetLimit(8)
	for _, name := range want {
		g.Go(func() error { return putText(t, b, name, "x", upstream.PutOptions{}) })
	}
	must(t, g.Wait())

	slices.Sort(want)
	if got := List(t, b, "many/", ""); !slices.Equal(got, want) {
		t.Errorf("%d names, want %d in order", len(got), n)
	}
	if got := List(t, b, "many/", want[n-20]); !slices.Equal(got, want[n-19:]) {
		t.Errorf("the last 19 names are %q", got)
	}

	if err := upstream.DeleteAll(t.Context(), b, append([]string{"", "many/absent"}, want...)); err == nil {
		t.Error("DeleteAll accepts an empty name")
	}
	if got := List(t, b, "", ""); len(got) != 0 {
		t.Errorf("%d names are left", len(got))
	}
}

func testCopy(t *testing.T, b upstream.ObjectBackend) {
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

	_, err := b.Copy(t.Context(), "src", "src", upstream.PutOptions{Source: first.Meta})
	if !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("copying an object that was replaced: %v", err)
	}
}

func testMultipart(t *testing.T, b upstream.ObjectBackend) {
	id, err := b.StartMultipart(t.Context(), "dir/big", upstream.PutOptions{Meta: map[string]string{"k": "v"}})
	must(t, err)
	bodies := map[int][]byte{2: Bytes(5 << 20), 5: Bytes(5<<20 + 1), 9: Bytes(17)}
	PutPart(t, b, "dir/big", id, 5, Bytes(100)) // the upload below replaces this part
	parts := []upstream.Part{{}, PutPart(t, b, "dir/big", id, 5, bodies[5]), PutPart(t, b, "dir/big", id, 9, bodies[9])}
	parts[0] = PutPart(t, b, "dir/big", id, 2, bodies[2])
	PutPart(t, b, "dir/big", id, 7, Bytes(5<<20)) // the list of parts below does not contain this part
	wantAbsent(t, b, "dir/big", "an incomplete upload")

	var uploads []upstream.Upload
	err = b.ListMultipart(t.Context(), "dir/big", func(u upstream.Upload) error {
		uploads = append(uploads, u)
		return nil
	})
	if err != nil || len(uploads) == 0 || uploads[0].Name != "dir/big" || uploads[0].Started.IsZero() {
		t.Errorf("ListMultipart: %+v, %v", uploads, err)
	}

	for _, bad := range [][]upstream.Part{
		nil,
		{parts[1], parts[0]},
		{parts[0], parts[0]},
		{parts[0], {Number: 6, ETag: parts[1].ETag}},
		{{Number: 2, ETag: parts[1].ETag}},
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

	_, err = b.PutPart(t.Context(), "dir/big", id, 1, strings.NewReader("x"), 1)
	wantError(t, "a part of a completed upload", err, upstream.ErrNotExist)
}

// An aborted upload accepts no more parts, and no upload accepts invalid arguments.
func testAbort(t *testing.T, b upstream.ObjectBackend) {
	if _, err := b.StartMultipart(t.Context(), "", upstream.PutOptions{}); err == nil {
		t.Error("an empty name is accepted")
	}

	putPart := func(id string, number int) error {
		_, err := b.PutPart(t.Context(), "object", id, number, strings.NewReader("x"), 1)
		return err
	}
	id := StartMultipart(t, b, "object")
	if putPart(id, -1) == nil || putPart(id, 0) == nil || putPart(id, upstream.MaxParts+1) == nil {
		t.Error("an invalid part number is accepted")
	}

	parts := []upstream.Part{PutPart(t, b, "object", id, 1, []byte("part"))}
	must(t, b.ListMultipart(t.Context(), "object", func(u upstream.Upload) error {
		return b.AbortMultipart(t.Context(), u.Name, u.ID)
	}))
	wantError(t, "a part after the abort", putPart(id, 1), upstream.ErrNotExist)
	must(t, b.AbortMultipart(t.Context(), "object", id))

	for _, id := range []string{id, "../../etc", ""} {
		_, err := b.CompleteMultipart(t.Context(), "object", id, parts, upstream.PutOptions{})
		if err == nil || putPart(id, 1) == nil {
			t.Errorf("upload %q is accepted", id)
		}
	}
	wantAbsent(t, b, "object", "after the abort")
}

func testBadNames(t *testing.T, b upstream.Backend) {
	for _, name := range []string{"", strings.Repeat("x", 1025)} {
		errPut := putText(t, b, name, "", upstream.PutOptions{})
		_, _, errGet := b.Get(t.Context(), name, 0, -1)
		_, errHead := b.Head(t.Context(), name)
		for _, err := range []error{errPut, errGet, errHead, b.Delete(t.Context(), name)} {
			if err == nil || errors.Is(err, upstream.ErrNotExist) {
				t.Errorf("a name of %d bytes: %v", len(name), err)
			}
		}
	}
}

func testCancelled(t *testing.T, b upstream.Backend) {
	Put(t, b, "object", Bytes(4<<20), upstream.PutOptions{})
	ctx, cancel := context.WithCancel(t.Context())
	r, _, err := b.Get(ctx, "object", 0, -1)
	must(t, err)

	cancel()
	_, err = io.ReadAll(r)
	wantError(t, "reading", err, context.Canceled)
	must(t, r.Close())

	_, errPut := b.Put(ctx, "new", strings.NewReader("x"), 1, upstream.PutOptions{})
	_, errHead := b.Head(ctx, "object")
	errList := b.List(ctx, "", "", func(upstream.Info) error { return nil })
	for _, err := range []error{errPut, errHead, errList, b.Delete(ctx, "object")} {
		wantError(t, "a call", err, context.Canceled)
	}
}

// Unusual names are stored and listed unchanged.
func testNames(t *testing.T, b upstream.Backend, names []string) {
	for _, name := range names {
		Put(t, b, name, []byte(name), upstream.PutOptions{})
	}
	want := slices.Sorted(slices.Values(names))
	if got := List(t, b, "", ""); !slices.Equal(got, want) {
		t.Errorf("got  %.2000q\nwant %.2000q", got, want)
	}

	for _, name := range names {
		wantText(t, b, name, name)
		must(t, b.Delete(t.Context(), name))
	}
	if got := List(t, b, "", ""); len(got) != 0 {
		t.Errorf("left: %.2000q", got)
	}
}

func testFree(t *testing.T, b upstream.Backend) {
	if free, err := b.Free(t.Context()); err != nil || free < 1<<20 {
		t.Errorf("an empty backend has room for %d bytes: %v", free, err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func wantAbsent(t *testing.T, b upstream.Backend, name, what string) {
	t.Helper()
	_, err := b.Head(t.Context(), name)
	wantError(t, what, err, upstream.ErrNotExist)
}

func wantText(t *testing.T, b upstream.Backend, name, want string) {
	t.Helper()
	if got, _ := Get(t, b, name, 0, -1); string(got) != want {
		t.Errorf("%.60q contains %.60q, want %.60q", name, got, want)
	}
}

func putText(t *testing.T, b upstream.Backend, name, text string, o upstream.PutOptions) error {
	_, err := b.Put(t.Context(), name, strings.NewReader(text), int64(len(text)), o)
	return err
}

// StartMultipart starts a multipart upload and returns its ID.
func StartMultipart(t *testing.T, b upstream.ObjectBackend, name string) string {
	t.Helper()
	id, err := b.StartMultipart(t.Context(), name, upstream.PutOptions{})
	must(t, err)
	return id
}

// Stream hides all methods of a body except Read.
func Stream(r io.Reader) io.Reader { return struct{ io.Reader }{r} }

// Bytes returns n bytes that look random. They depend only on n.
func Bytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n), byte(n >> 8), byte(n >> 16)}).Read(b) // never fails
	return b
}

// Put stores data, failing the test on error.
func Put(t *testing.T, b upstream.Backend, name string, data []byte, o upstream.PutOptions) upstream.Info {
	t.Helper()
	info, err := b.Put(t.Context(), name, bytes.NewReader(data), int64(len(data)), o)
	must(t, err)
	return info
}

// PutPart uploads one part, failing the test on error.
func PutPart(t *testing.T, b upstream.ObjectBackend, name, id string, number int, data []byte) upstream.Part {
	t.Helper()
	etag, err := b.PutPart(t.Context(), name, id, number, bytes.NewReader(data), int64(len(data)))
	if err != nil || etag == "" {
		t.Fatalf("part %d: %q, %v", number, etag, err)
	}
	return upstream.Part{Number: number, ETag: etag}
}

// Get reads a range, failing the test on error.
func Get(t *testing.T, b upstream.Backend, name string, off, n int64) ([]byte, upstream.Info) {
	t.Helper()
	r, info, err := b.Get(t.Context(), name, off, n)
	must(t, err)
	data, err := io.ReadAll(r)
	must(t, errors.Join(err, r.Close()))
	return data, info
}

// GetError is like [Get], but returns the error.
func GetError(t *testing.T, b upstream.Backend, name string, off, n int64) ([]byte, error) {
	r, _, err := b.Get(t.Context(), name, off, n)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	return data, errors.Join(err, r.Close())
}

// List returns the listed names, failing the test on error.
func List(t *testing.T, b upstream.Backend, prefix, after string) []string {
	t.Helper()
	var names []string
	err := b.List(t.Context(), prefix, after, func(i upstream.Info) error {
		names = append(names, i.Name)
		return nil
	})
	must(t, err)
	return names
}
