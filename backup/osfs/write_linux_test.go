package osfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/backup/tree"
)

// must is here because package testfiles imports this one.
func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openWith returns a new directory in which each of the named files contains its own name.
func openWith(t *testing.T, names ...string) *Dir {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
	}
	d, err := Open(dir)
	must(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

func wantContent(t *testing.T, d *Dir, name, want string) {
	t.Helper()
	if got, err := d.ReadSmall(name, 100); string(got) != want || err != nil {
		t.Errorf("%s contains %q (%v), want %q", name, got, err, want)
	}
}

func TestMoveReplacesNothing(t *testing.T) {
	moves := map[string]func(*Dir, string, *Dir, string) error{"Move": (*Dir).Move, "MoveNonAtomic": (*Dir).MoveNonAtomic}
	for name, move := range moves {
		d := openWith(t, "a", "b")
		if err := move(d, "a", d, "b"); !errors.Is(err, fs.ErrExist) {
			t.Errorf("%s onto a file: got %v, want fs.ErrExist", name, err)
		}
		wantContent(t, d, "b", "b")

		must(t, d.Mkdir("inner"))
		inner, err := d.Dir("inner")
		must(t, err)
		must(t, move(d, "a", inner, "b"))
		wantContent(t, inner, "b", "a")
		inner.Close()
		if err := d.Stat("a", new(tree.Entry)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s has left the old name: %v", name, err)
		}
	}
}

func TestExchangeKeepsBothFiles(t *testing.T) {
	d := openWith(t, "a", "b")
	must(t, d.Exchange("a", d, "b"))
	wantContent(t, d, "a", "b")
	wantContent(t, d, "b", "a")
}

func TestInodeIsZeroAfterLastLink(t *testing.T) {
	d := openWith(t, "a")
	f, err := d.File("a")
	must(t, err)
	defer f.Close()

	must(t, d.Link("a", d, "b"))
	must(t, d.Remove("a"))
	if f.Inode() == 0 {
		t.Error("a file with a name has no inode")
	}
	must(t, d.Remove("b"))
	if got := f.Inode(); got != 0 {
		t.Errorf("a removed file has the inode %d", got)
	}
}

func TestSparseFileRoundTrip(t *testing.T) {
	const mebibyte = 1 << 20
	d := openWith(t)
	w, err := d.Create("sparse")
	must(t, err)
	must(t, errors.Join(w.Truncate(3*mebibyte), w.Close()))

	w, err = d.Reopen("sparse")
	must(t, err)
	_, err = w.WriteAt(slices.Repeat([]byte{1}, mebibyte), mebibyte)
	must(t, errors.Join(err, w.Flush(), w.Sync()))
	must(t, errors.Join(node(w.fd).chmod(0o600), w.Close())) // only root can read an unfinished file

	r, err := d.File("sparse")
	must(t, err)
	defer r.Close()
	var e tree.Entry
	must(t, r.Stat(&e))

	// The tests may run on a file system whose holes coffer does not believe.
	want, wantFirst := []tree.Hole{{Off: 0, Len: mebibyte}, {Off: 2 * mebibyte, Len: mebibyte}}, int64(mebibyte)
	if !knowsHoles(r.fd) {
		want, wantFirst = nil, 0
	}
	if got, err := r.Holes(e.Size); !slices.Equal(got, want) || err != nil {
		t.Errorf("got the holes %v (%v), want %v", got, err, want)
	}
	if got := r.NextData(0); got != wantFirst {
		t.Errorf("the data starts at %d, want %d", got, wantFirst)
	}

	edge := make([]byte, 2)
	if _, err := r.ReadAt(edge, mebibyte-1); !slices.Equal(edge, []byte{0, 1}) || err != nil {
		t.Errorf("got %v (%v) at the end of the first hole", edge, err)
	}
	if n, err := r.ReadAt(edge, e.Size-1); n != 1 || !errors.Is(err, io.EOF) {
		t.Errorf("got %d bytes and %v at the end, want 1 and io.EOF", n, err)
	}
}

func TestMakeAll(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "a", "b")
	if got := MissingDirs(path); got != 2 {
		t.Errorf("%d directories are missing, want 2", got)
	}
	d, err := MakeAll(path)
	must(t, err)
	d.Close()
	if e, err := Stat(filepath.Dir(path)); e.Mode != 0o700 || err != nil {
		t.Errorf("the new parent has the mode %o (%v), want 700", e.Mode, err)
	}

	link := filepath.Join(dir, "link")
	must(t, os.Symlink("unmounted", link))
	_, err = MakeAll(filepath.Join(link, "c"))
	if broken, ok := errors.AsType[*BrokenLinkError](err); !ok || *broken != (BrokenLinkError{link, "unmounted"}) {
		t.Errorf("got %v, want an error about the broken link", err)
	}
}

func TestEscapePathStaysInside(t *testing.T) {
	for path, want := range map[string]string{"/home/anna": "home/anna", "C:/Users/anna": "C/Users/anna", "/../../etc": "etc"} {
		if got := EscapePath(path); got != want {
			t.Errorf("EscapePath(%q) = %q, want %q", path, got, want)
		}
	}
}

func TestLogIdentifiesDatabase(t *testing.T) {
	files := map[string][]byte{"app.db-wal": Magic[WAL], "notes": []byte("text"), "notes-wal": []byte("diary")}
	head := func(name string) ([]byte, error) { return files[name], nil }
	for log, want := range map[string]bool{"app.db-wal": true, "notes-wal": false} {
		name, _ := DatabaseOf(log)
		if got, err := IsDatabase(name, head); got != want || err != nil {
			t.Errorf("IsDatabase(%q) = %v, %v, want %v", name, got, err, want)
		}
	}
}

func TestOwnerNames(t *testing.T) {
	if id, ok := UserID(UserName(0)); id != 0 || !ok {
		t.Errorf("the name of user 0 leads to %d, %v", id, ok)
	}
	if id, ok := GroupID(GroupName(0)); id != 0 || !ok {
		t.Errorf("the name of group 0 leads to %d, %v", id, ok)
	}
	if _, ok := UserID("no such user"); ok {
		t.Error("an unknown user has an ID")
	}
}
