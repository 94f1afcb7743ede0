package ignore

import (
	"strconv"
	"strings"
	"testing"
)

func TestMatch(t *testing.T) {
	for _, tt := range []struct {
		patterns string // separated by "|"
		path     string // "/" at the end: a directory
		want     bool
	}{
		{"*.o", "a.o", true},
		{"*.o", "dir/a.o", true},
		{"*.o", "a.c", false},
		{"*.o", "a.o.c", false},
		{"/a.o", "a.o", true},
		{"/a.o", "dir/a.o", false},
		{"dir/a.o", "dir/a.o", true},
		{"dir/a.o", "x/dir/a.o", false},
		{"**/dir/a.o", "x/y/dir/a.o", true},
		{"**/dir/a.o", "dir/a.o", true},
		{"build/", "build/", true},
		{"build/", "x/build/", true},
		{"build/", "build", false},
		{"a/**", "a/b", true},
		{"a/**", "a/b/c", true},
		{"a/**", "a/", false},
		{"a/**/z", "a/z", true},
		{"a/**/z", "a/b/c/z", true},
		{"a/**/z", "a/b/c/y", false},
		{"*|!keep", "keep", false},
		{"*|!keep", "lose", true},
		{"!keep|*", "keep", true},
		{"# comment", "# comment", false},
		{`\# name`, "# name", true},
		{`\!name`, "!name", true},
		{"name   ", "name", true},
		{`name\ `, "name ", true},
		{"a?c", "abc", true},
		{"a?c", "a/c", false},
		{"a*c", "a/c", false},
		{"*", "x/y", true},
		{"[a-c]x", "bx", true},
		{"[!a-c]x", "bx", false},
		{"[^a-c]x", "dx", true},
		{"[]x]", "]", true},
		{"[abc", "[abc", true},
		{`[\]]`, "]", true},
		{"*[-_]bak", "a-bak", true},
		{"[a-]x", "-x", true},
		{`\[a]`, "[a]", true},
		{"M?ller", "Müller", true},
		{"a**b", "axxb", true},
		{"", "x", false},
		{"/", "x", false},
		{"\r", "x", false},
		{"x\r", "x", true},
		{"\xff*", "\xff\xfe", true},
	} {
		r := New(strings.Split(tt.patterns, "|"))
		path, dir := strings.CutSuffix(tt.path, "/")
		if got := r.Match(path, dir); got != tt.want {
			t.Errorf("%q against %q: %v, want %v", tt.patterns, tt.path, got, tt.want)
		}
	}
}

// No pattern may take exponential time or crash.
func FuzzMatch(f *testing.F) {
	f.Add("*a*a*a*a*b", strings.Repeat("a", 100))
	f.Add("**/**/**/x", strings.Repeat("a/", 50))
	f.Add("[a-", "[a-")
	f.Add(`\`, `\`)
	f.Fuzz(func(t *testing.T, pattern, path string) {
		r := New([]string{pattern})
		first, again := r.Match(path, true), r.Match(path, true)
		if first != again {
			t.Error("not deterministic")
		}
		if r.Match(path, false) && !strings.HasPrefix(pattern, "!") && New([]string{pattern, "!" + pattern}).Match(path, false) {
			t.Error("\"!pattern\" does not include a file that the pattern excluded")
		}
	})
}

func TestFolder(t *testing.T) {
	r := Folder("/home/anna", []string{"/home/anna/secret", "*.txt", "!/home/anna/kept.txt"})
	for path, want := range map[string]bool{"secret": true, "a.txt": true, "kept.txt": false, "deep/secret": false} {
		if got := r.Match(path, false); got != want {
			t.Errorf("%s: %v", path, got)
		}
	}
}

func TestMayMatchBelow(t *testing.T) {
	for pattern, want := range map[string]bool{
		"*.iso": true, "/a/b/c": true, "/*/b/c/d/": true, "/a/**/x": true, "!/a/b/c": true,
		"/a": false, "/a/b": false, "/a/x/c": false, "/x/**": false, "# note": false,
	} {
		if got := New([]string{pattern}).MayMatchBelow("a/b"); got != want {
			t.Errorf("%q: got %t", pattern, got)
		}
	}
}

// Check finds patterns without any effect, and proposes one that works.
func TestCheck(t *testing.T) {
	t.Setenv("HOME", "/home")
	for _, tt := range []struct {
		patterns string // separated by "|"
		bad      string // the pattern without effect
		instead  string
	}{
		{"cache/|!cache/keep/", "!cache/keep/", "/cache/*, and then !cache/keep/"},
		{"cache/*|!cache/keep/", "", ""},
		{"*|!*/|!*.txt", "", ""},
		{"cache/|!cache/|!cache/keep", "", ""},
		{"/home/anna/secret", "", ""},
		{"/home/ben/secret", "/home/ben/secret", ""},
		{"~/anna/secret", "~/anna/secret", "/secret"},
		{"!~/anna/*.d/", "!~/anna/*.d/", "!/*.d/"},
		{"~/anna/home/anna/x", "~/anna/home/anna/x", `/\home/anna/x`},
		{"~/secret", "~/secret", ""},
		{"./secret", "./secret", "/secret"},
		{"a//b", "a//b", "/a/b"},
		{"../secret", "../secret", ""},
		{"*.tmp|/build/|**/x/y|# note|", "", ""},
	} {
		got := Check("/home/anna", strings.Split(tt.patterns, "|"))
		switch {
		case tt.bad == "" && len(got) == 0:
		case len(got) != 1 || got[0].Pattern != tt.bad || got[0].Instead != tt.instead:
			t.Errorf("%s: %+v", tt.patterns, got)
		}
	}
}

// A name is tried only against the patterns that can match its extension, and the last matching pattern still wins.
func TestManyExtensions(t *testing.T) {
	lines := []string{"draft*"}
	for i := range 1000 {
		lines = append(lines, "*.e"+strconv.Itoa(i))
	}
	r := New(append(lines, "!keep*", "keep.e7", "!draft.e8", "Makefile", `*\.x`, "*.[ch]"))

	if tried := len(r.general) + len(r.byExtension[".e7"]); tried > 5 {
		t.Errorf("a name is tried against %d patterns", tried)
	}
	for path, want := range map[string]bool{
		"a/b.e7": true, "a.e7/b": false, "a/keep.e6": false, "a/keep.e7": true, "draft.e8": false, "draft.txt": true,
		".e999": true, "e7": false, "a/Makefile": true, "a.Makefile": false, "a.x": true, "a.c": true,
	} {
		if got := r.Match(path, false); got != want {
			t.Errorf("%s: got %t", path, got)
		}
	}
}
