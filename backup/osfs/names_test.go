package osfs

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestNamesOfWindows(t *testing.T) {
	files := []struct{ name, want string }{
		{"%61", "%61"},
		{"%72eadme", "%72eadme"},
		{"A", "A"},
		{"README", "README"},
		{"a", "%61%"}, // %61 is another file
		{"a:b", "a%3Ab"},
		{"aux", "%61ux"},
		{"auxiliary", "auxiliary"},
		{"back\\slash", "back%5Cslash"},
		{"com7.tar.gz", "%63om7.tar.gz"},
		{"dots..", "dots.%2E"},
		{"nul .txt", "%6Eul .txt"},
		{"readMe", "%72%65adMe"}, // %72eadme is another file
		{"readme", "%72%65%61dme"},
		{"space ", "space%20"},
		{"what?\n", "what%3F%0A"},
		{"ümlaut", "ümlaut"},
		{"\xfftxt", "%FFtxt"},
	}
	var names []string
	for _, f := range files {
		names = append(names, f.name)
	}
	for i, got := range EscapeNames(names, func() Naming { return Restricted }) {
		if got != files[i].want {
			t.Errorf("%q becomes %q, want %q", files[i].name, got, files[i].want)
		}
	}
}

func TestNamesOfMacOS(t *testing.T) {
	names := []string{"README", "a:b", "aux", "e\u0301", "readme", "\u00e9", "\xff"}
	want := []string{"README", "a:b", "aux", "e\u0301", "%72eadme", "%C3%A9", "%FF"}
	if got := EscapeNames(names, func() Naming { return NoCase }); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// No two files of a directory may get one name, and no name may be one that Windows refuses.
func TestNamesDiffer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		names := rapid.SliceOfNDistinct(rapid.StringMatching(`[aA%146:. ux]{1,5}`), 1, 40, rapid.ID[string]).Draw(t, "names")
		slices.Sort(names)
		seen := make(map[string]string)
		for i, fit := range escapeAll(names, Restricted) {
			name := names[i]
			if other, found := seen[strings.ToUpper(fit)]; found {
				t.Fatalf("%q and %q both become %q", other, name, fit)
			}
			seen[strings.ToUpper(fit)] = name
			if strings.ContainsAny(fit, `:`) || strings.HasSuffix(fit, ".") || strings.HasSuffix(fit, " ") || isReserved(fit) {
				t.Fatalf("%q becomes %q", name, fit)
			}
		}
	})
}

// A restore that was killed may have left the temporary file of Naming.
func TestNamingAfterKill(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "probe"), nil, 0o200); err != nil {
		t.Fatal(err)
	}
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	d.Naming("probe")
	if names, err := d.Names(); err != nil || len(names) > 0 {
		t.Errorf("left are %q, %v", names, err)
	}
}
