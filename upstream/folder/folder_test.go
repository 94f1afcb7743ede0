package folder_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"coffer/test/backendtest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/upstream"
	"coffer/upstream/folder"
)

// hostileNames must not leave the folder, collide or disappear.
var hostileNames = []string{
	"a", "a/b", "a/", "/", "//", "///", "/a", "a//b", ".", "..", "./..", "../..", "../../etc/passwd", "a/../b", "a/./b", ".coffer", ".coffer/tmp/x",
	"\x00", "a\x00b", "\xff\xfe", "A", "Ä", "%", "%41", "%2e", "a=", "a+", "=", "+", "a b", "con", "a\\b", "\n", "é",
	strings.Repeat("x", 117), strings.Repeat("x", 118), strings.Repeat("x", 119), strings.Repeat("x", 118) + "/y", strings.Repeat("x", 118) + "-y",
	strings.Repeat("x", 118) + "0", strings.Repeat("X", 300), strings.Repeat("X", 40) + "/", strings.Repeat("x", 117) + "X",
	strings.Repeat("\xff", 1024), strings.Repeat("/", 100), strings.Repeat("X/", 512), strings.Repeat("x", 1024), strings.Repeat(".", 500),
}

func TestFolder(t *testing.T) {
	backendtest.RunObjectBackend(t, backendtest.Subject{
		Open: func(t *testing.T) upstream.Backend {
			f, err := folder.Create(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := f.Close(); err != nil {
					t.Error(err)
				}
			})
			return f
		},
		Names: hostileNames,
	})
}

// TestListReadsNoFile checks that a listing does not open the files.
func TestListReadsNoFile(t *testing.T) {
	need.Slow(t)
	b, err := folder.Create(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	const objects = 500
	for i := range objects {
		if _, err := b.Put(t.Context(), fmt.Sprintf("many/%d", i), strings.NewReader("12345"), 5, upstream.PutOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	reads := func() (n int) {
		t.Helper()
		text, err := os.ReadFile("/proc/thread-self/io")
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(text), "syscr: ")
		if _, err := fmt.Sscan(rest, &n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before, count := reads(), 0
	err = b.List(t.Context(), "", "", func(i upstream.Info) error {
		if count++; i.Size != 5 {
			t.Errorf("%s has %d bytes", i.Name, i.Size)
		}
		return nil
	})
	if n := reads() - before; err != nil || count != objects || n > 50 {
		t.Errorf("%d objects, %d reads, %v", count, n, err)
	}
}

func TestLayout(t *testing.T) {
	backendtest.RunLayout(t, func(dir string) backendtest.FolderBackend {
		return folder.NewLazy(func() (string, error) { return dir, nil })
	})
}

// Another disk may have been mounted at the same path while the folder was closed.
func TestLazyVerifiesEachOpening(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	var verdict error
	b := folder.NewLazy(func() (string, error) { return dir, nil })
	b.Verify = func(context.Context, upstream.Backend) error { return verdict }
	testfiles.Must(t, errors.Join(b.Create(ctx), b.Open(ctx), b.Close()))
	verdict = upstream.ErrOtherTarget
	for range 2 {
		if err := b.Delete(ctx, "object"); !errors.Is(err, verdict) {
			t.Errorf("got %v", err)
		}
	}
}
