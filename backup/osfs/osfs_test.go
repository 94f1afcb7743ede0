package osfs

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

// Only this package makes system calls for files, so that a new operating system needs
// changes in one place.
func TestSyscallsOnlyInOSFS(t *testing.T) {
	seen := 0
	for _, pkg := range []string{"../internal/scan", "../restore"} {
		files, err := filepath.Glob(pkg + "/*.go")
		if err != nil || len(files) == 0 {
			t.Fatalf("no files in %s: %v", pkg, err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			seen++
			for _, i := range f.Imports {
				path := strings.Trim(i.Path.Value, `"`)
				if path == "os" || path == "syscall" || strings.HasPrefix(path, "os/") || strings.HasPrefix(path, "golang.org/x/sys") {
					t.Errorf("%s imports %s: use package osfs", file, path)
				}
			}
		}
	}
	if seen < 10 {
		t.Errorf("only %d files were seen", seen)
	}
}

// A file may have more holes than an entry can contain. Then the longest ones are kept.
func TestVeryManyHoles(t *testing.T) {
	var h holes
	for i := range int64(3 * maxHoles) {
		size := int64(4 << 10)
		if i%1000 == 0 {
			size = 1 << 20
		}
		h.add(i*2<<20, size)
	}
	if n := len(h.list); n != 3*maxHoles/1000+1 {
		t.Errorf("%d holes are left", n)
	}
	h = holes{}
	for i := range int64(maxHoles + 1) { // all have the same length; one is kept, so that a restore knows that the file had holes
		h.add(i*8<<10, 4<<10)
	}
	if len(h.list) != 1 {
		t.Errorf("%d holes of equal length are left, want 1", len(h.list))
	}
}
