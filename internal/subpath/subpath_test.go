package subpath

import "testing"

func TestInside(t *testing.T) {
	for _, tt := range []struct{ dir, path, rel string }{
		{"/a", "/a", "."},
		{"/a", "/a/b/c", "b/c"},
		{"/a/", "/a/b", "b"},
		{"/", "/a", "a"},
		{"/a", "/a/..b", "..b"},
		{"/a", "/ab", ""},
		{"/a/b", "/a", ""},
		{"/a", "b", ""},
	} {
		want := tt.rel != ""
		if rel, ok := Rel(tt.dir, tt.path); rel != tt.rel || ok != want {
			t.Errorf("Rel(%q, %q) = %q, %t", tt.dir, tt.path, rel, ok)
		}
		if Within(tt.dir, tt.path) != want || Contains(tt.dir, tt.path) != want {
			t.Errorf("%q in %q: want %t", tt.path, tt.dir, want)
		}
	}
}
