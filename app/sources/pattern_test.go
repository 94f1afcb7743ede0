package sources

import (
	"maps"
	"path/filepath"
	"testing"

	"coffer/internal/config"
	"coffer/test/testfiles"
)

func TestReadPattern(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	docs := filepath.Join(home, "Documents")
	for _, name := range []string{"Season [2019]/a", "Private/a", "work/[old]/a", "work/build/a", "work/#a#", "!urgent", "what? "} {
		testfiles.Write(t, docs, name, "")
	}
	folders := []config.Folder{
		{Name: "docs", Path: docs},
		{Name: "music", Path: filepath.Join(home, "Music")},
		{Name: "bucket", Path: "/s3/app", Bucket: "app"},
	}
	reader := newPatternReader(folders, filepath.Join(docs, "work"))

	type byFolder = map[string]string
	for typed, want := range map[string]byFolder{
		docs + "/Season [2019]":       {"docs": `/Season \[2019]`},
		docs + "/Season [0-9]":        {"docs": docs + "/Season [0-9]"},
		docs + "/what? ":              {"docs": `/what\?\ `},
		"!" + docs + "/Season [2019]": {"docs": `!/Season \[2019]`},
		docs + "/Private/":            {"docs": docs + "/Private/"},
		"~/Documents/Private":         {"docs": "/Private"},
		"~/Documents/*.iso":           {"docs": docs + "/*.iso"},
		"../Private":                  {"docs": "/Private"},
		"./build/":                    {"docs": "/work/build/"},
		"build/a":                     {"docs": "/work/build/a"},
		"/s3/app/tmp":                 {"bucket": "/s3/app/tmp"},
		"build/":                      {"docs": "build/", "music": "build/"},
		"*.iso":                       {"docs": "*.iso", "music": "*.iso"},
		"/scratch":                    {"docs": "/scratch", "music": "/scratch"},
		"[old]":                       {"docs": `\[old]`, "music": `\[old]`},
		"#a#":                         {"docs": `\#a#`, "music": `\#a#`},
		"~/Documents/!urgent":         {"docs": "/!urgent"},
		"#b#":                         nil,
		"~/Pictures/raw":              nil,
		"~/Documents":                 nil,
	} {
		got, err := reader.read(typed)
		if !maps.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%q: got %q, %v; want %q", typed, got, err, want)
		}
	}
}

// The fixed disks of the whole computer are folders of their own, which may have the same names at their top.
func TestPathOfWholeMachineSparesOtherFolders(t *testing.T) {
	reader := newPatternReader([]config.Folder{{Name: "all", Path: "/"}, {Name: "disk", Path: "/mnt/data"}}, "/")
	reader.exists = func(path string) bool { return path == "/home/ben" }

	for typed, want := range map[string]map[string]string{
		"/home/ben":  {"all": "/home/ben"},
		"/home/ben/": {"all": "/home/ben/"},
		"/scratch":   {"all": "/scratch", "disk": "/scratch"},
	} {
		if got, err := reader.read(typed); err != nil || !maps.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", typed, got, err, want)
		}
	}
}
