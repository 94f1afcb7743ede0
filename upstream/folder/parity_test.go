package folder_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"coffer/seal"
	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testmount"
	"coffer/upstream"
	"coffer/upstream/folder"
	"coffer/upstream/layout"
)

// parityFixture is a folder with one repository.
type parityFixture struct {
	*folder.Backend
	t        *testing.T
	dir      string
	id       seal.ID
	repaired []string
}

func newParityFixture(t *testing.T) *parityFixture { return newParityFixtureIn(t, t.TempDir()) }

func newParityFixtureIn(t *testing.T, dir string) *parityFixture {
	p := &parityFixture{t: t, dir: dir, id: seal.NewID()}
	var err error
	p.Backend, err = folder.Create(p.dir)
	testfiles.Must(t, err)
	t.Cleanup(func() { p.Close() })
	p.OnRepair(func(name string) { p.repaired = append(p.repaired, name) })
	return p
}

func (p *parityFixture) name(base string) string { return "repo/" + p.id.String() + "/" + base }

func (p *parityFixture) put(base, content string) {
	backendtest.Put(p.t, p, p.name(base), []byte(content), upstream.PutOptions{})
}

func (p *parityFixture) protect() { testfiles.Must(p.t, p.Parity().Protect(p.t.Context())) }

func (p *parityFixture) compact() {
	testfiles.Must(p.t, p.Parity().Compact(p.t.Context(), p.id, false))
}

func (p *parityFixture) parityFiles() []string {
	return backendtest.List(p.t, p, p.name("parity/"), "")
}

func (p *parityFixture) content(name string) []byte {
	content, err := os.ReadFile(filepath.Join(p.dir, layout.Path(name)))
	testfiles.Must(p.t, err)
	return content
}

func (p *parityFixture) flip(name string, off int) {
	content := p.content(name)
	content[off] ^= 1
	testfiles.Must(p.t, os.WriteFile(filepath.Join(p.dir, layout.Path(name)), content, 0o600))
}

// survivesFlip reports whether an object can be repaired after damage.
func (p *parityFixture) survivesFlip(base, want string) bool {
	p.flip(p.name(base), 0)
	defer p.flip(p.name(base), 0)
	body, _, err := p.Get(upstream.WithRepair(p.t.Context()), p.name(base), 0, -1)
	testfiles.Must(p.t, err)
	defer body.Close()
	got, err := io.ReadAll(body)
	return err == nil && string(got) == want
}

func TestPutOnlyQueues(t *testing.T) {
	p := newParityFixture(t)
	p.put("key.json", "no record")
	p.put("index/a", "12345")
	if p.Parity().Pending() != 5 || len(p.parityFiles()) != 0 {
		t.Fatalf("%d bytes are queued, and the parity files are %q", p.Parity().Pending(), p.parityFiles())
	}

	p.protect()
	if p.Parity().Pending() != 0 || !p.survivesFlip("index/a", "12345") || p.survivesFlip("key.json", "no record") {
		t.Error("exactly the sealed object must be protected")
	}
}

func TestCompact(t *testing.T) {
	p := newParityFixture(t)
	for i := range 10 {
		p.put(fmt.Sprint("snapshots/", i), fmt.Sprint("snapshot ", i))
		p.protect()
	}
	p.compact()
	if len(p.parityFiles()) != 1 {
		t.Fatalf("small files are not merged: %q", p.parityFiles())
	}

	testfiles.Must(t, p.Delete(t.Context(), p.name("snapshots/3")))
	if err := p.Parity().Repair(t.Context(), p.name("snapshots/3")); !errors.Is(err, upstream.ErrNotExist) {
		t.Errorf("repairing a deleted object: %v", err)
	}
	p.compact()
	files := p.parityFiles()
	if len(files) != 1 || bytes.Contains(p.content(files[0]), []byte("snapshot 3")) || len(p.repaired) > 0 {
		t.Fatalf("the copy of a deleted object is still in %q, or a repair of %q was reported", files, p.repaired)
	}

	// A damaged table is replaced, and reported.
	p.flip(files[0], 20)
	p.compact()
	if slices.Equal(p.parityFiles(), files) || !slices.Equal(p.repaired, files) || !p.survivesFlip("snapshots/4", "snapshot 4") {
		t.Fatalf("after damage to %q, there are %q, and %q was reported", files, p.parityFiles(), p.repaired)
	}

	// Objects without a record are found.
	testfiles.Must(t, upstream.DeleteAll(t.Context(), p, p.parityFiles()))
	if left, err := p.Parity().Backfill(t.Context(), p.id, 0); err != nil || left != int64(9*len("snapshot 0")) {
		t.Errorf("without time to catch up: %d bytes are left, %v", left, err)
	}
	left, err := p.Parity().Backfill(t.Context(), p.id, time.Hour)
	if err != nil || left != 0 || !p.survivesFlip("snapshots/5", "snapshot 5") {
		t.Error("an old object has got no record")
	}
}

func TestLatestRecordCounts(t *testing.T) {
	p := newParityFixture(t)
	for _, content := range []string{"first", "other", "third"} {
		p.put("older/a", content)
		p.protect()
		if !p.survivesFlip("older/a", content) {
			t.Errorf("%q is not repaired", content)
		}
	}
}

func TestVerifyReplacesDamagedRecord(t *testing.T) {
	p := newParityFixture(t)
	p.put("index/a", "content")
	p.protect()
	damaged := p.parityFiles()[0]
	p.flip(damaged, bytes.Index(p.content(damaged), []byte("content")))

	testfiles.Must(t, p.Parity().Verify(t.Context(), p.name("index/a")))
	p.protect()
	p.compact()
	if !slices.Equal(p.repaired, []string{damaged}) || slices.Contains(p.parityFiles(), damaged) || !p.survivesFlip("index/a", "content") {
		t.Errorf("%q was reported, and the parity files are %q", p.repaired, p.parityFiles())
	}
}

func TestParityOnFullDisk(t *testing.T) {
	need.Mounts(t)
	dir := t.TempDir()
	testfiles.Must(t, testmount.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"))
	t.Cleanup(func() { testfiles.Must(t, testmount.Unmount(dir, 0)) })
	p := newParityFixtureIn(t, dir)
	leave := func(room int64) {
		_ = os.Remove(filepath.Join(dir, "filler")) // it is absent at first
		free, err := p.Free(t.Context())
		testfiles.Must(t, err)
		testfiles.Write(t, dir, "filler", make([]byte, free-room))
	}
	p.put("index/kept", "kept")
	p.put("index/deleted", "deleted")
	p.protect()

	leave(40 << 10)
	p.put("index/new", "new")
	if err := p.Parity().Protect(t.Context()); !errors.Is(err, upstream.ErrFull) || len(p.parityFiles()) != 1 {
		t.Errorf("parity has used the last 4 %% of the disk: %v", err)
	}

	testfiles.Must(t, p.Delete(t.Context(), p.name("index/deleted")))
	leave(0)
	p.compact()
	leave(40 << 10)
	if !p.survivesFlip("index/kept", "kept") {
		t.Error("a routine Compact has deleted a record that is needed")
	}

	leave(0)
	testfiles.Must(t, p.Parity().Compact(t.Context(), p.id, true))
	if files := p.parityFiles(); len(files) > 0 {
		t.Errorf("a purge has left the copy of a deleted object in %q", files)
	}
}

// A sparse file can claim any length, so nothing may be allocated by it.
func TestHugeSparseFile(t *testing.T) {
	p := newParityFixture(t)
	p.put("packs/huge", "data")
	p.put("packs/small", "data")
	if err := os.Truncate(filepath.Join(p.dir, layout.Path(p.name("packs/huge"))), 15<<40); err != nil {
		t.Fatal(err)
	}

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := p.Parity().Backfill(t.Context(), p.id, time.Minute)
	testfiles.Must(t, err)
	p.compact()
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; used > 8<<20 {
		t.Errorf("allocated %d bytes", used)
	}
	if !p.survivesFlip("packs/small", "data") {
		t.Error("the other object has no parity")
	}
}

// After a key is stolen, only files that predate the theft are trusted, so a repair must keep the time of a file.
func TestRepairRestoresFile(t *testing.T) {
	p := newParityFixture(t)
	p.put("snapshots/a", "content")
	p.protect()
	name := p.name("snapshots/a")
	path, intact := filepath.Join(p.dir, layout.Path(name)), p.content(name)
	written := time.Date(2020, 1, 2, 3, 4, 6, 0, time.UTC)

	for what, damage := range map[string]func(){
		"flipped":   func() { p.flip(name, 0) },
		"truncated": func() { testfiles.Must(t, os.Truncate(path, int64(len(intact))-3)) },
	} {
		damage()
		testfiles.Must(t, os.Chtimes(path, written, written))

		// Neither task may replace the record with one of the damaged file.
		p.compact()
		_, err := p.Parity().Backfill(t.Context(), p.id, time.Hour)
		testfiles.Must(t, errors.Join(err, p.Parity().Repair(t.Context(), name)))
		info, err := p.Head(t.Context(), name)
		if err != nil || !info.ModTime.Equal(written) || !bytes.Equal(p.content(name), intact) {
			t.Errorf("the %s file is now %+v, %v", what, info, err)
		}
	}
}

func TestRepairNeedsRecord(t *testing.T) {
	p := newParityFixture(t)
	p.put("index/a", "content")
	if err := p.Parity().Repair(t.Context(), p.name("index/a")); !errors.Is(err, upstream.ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

// A repair does not undo a write or a deletion that happens while it runs.
func TestRepairYieldsToOtherChanges(t *testing.T) {
	earlier := time.Date(2020, 1, 2, 3, 4, 6, 0, time.UTC)
	for what, change := range map[string]func(path string) error{
		"deleted":   os.Remove,
		"same size": func(path string) error { return os.Chtimes(path, time.Time{}, earlier.Add(time.Hour)) },
		"same time": func(path string) error {
			return errors.Join(os.Truncate(path, 1000), os.Chtimes(path, time.Time{}, earlier))
		},
	} {
		p := newParityFixture(t)
		p.put("older/a", "content")
		p.protect()
		name := p.name("older/a")
		path := filepath.Join(p.dir, layout.Path(name))
		p.flip(name, 0)
		testfiles.Must(t, os.Chtimes(path, time.Time{}, earlier))

		p.OnRepair(func(string) { testfiles.Must(t, change(path)) })
		err := p.Parity().Repair(t.Context(), name)
		if !errors.Is(err, upstream.ErrExists) && !errors.Is(err, upstream.ErrNotExist) {
			t.Errorf("%s: got %v", what, err)
		}
	}
}
