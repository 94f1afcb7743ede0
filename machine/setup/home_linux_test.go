package setup

import (
	"os"
	"os/user"
	"path/filepath"
	"testing"

	"coffer/internal/ignore"
	"coffer/test/need"
)

func TestHomesOfOthers(t *testing.T) {
	need.Root(t)
	t.Setenv("HOME", t.TempDir())
	root, err := user.LookupId("0")
	if err != nil {
		t.Fatal(err)
	}

	for path, inside := range map[string]string{root.HomeDir: "", "/home": "anna/"} {
		f, err := NewFolder(path)
		rules := ignore.Folder(path, f.Exclude)
		onlyCaches := rules.Excludes(inside+".cache/x", false) && !rules.Excludes(inside+"work/.cache/x", false)
		if err != nil || !f.ExcludeCaches || !onlyCaches {
			t.Errorf("%s: %+v, %v", path, f, err)
		}
	}
	if !isHome("/home/anna") || isHome("/home/anna/work") || isHome(t.TempDir()) {
		t.Error("isHome is wrong")
	}

	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(filepath.Dir(root.HomeDir), link); err != nil {
		t.Fatal(err)
	}
	if !isHome(filepath.Join(link, filepath.Base(root.HomeDir))) {
		t.Error("another path to a home folder does not count")
	}
}

func TestCachesOfAppsAndContainers(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	excluded := map[string]bool{
		"snap/firefox/common/.cache/page":            true,
		"snap/spotify/80/.cache/song":                true,
		".var/app/org.mozilla.firefox/cache/page":    true,
		"snap/firefox/common/.mozilla/places.sqlite": false,
		".var/app/org.mozilla.firefox/data/cache/x":  false,

		".local/share/containers/storage/overlay/5f/diff/x":    true,
		".local/share/containers/storage/volumes/db/overlay/x": false,
	}

	for path, prefix := range map[string]string{home: "", "/home": "anna/", "/": "home/anna/"} {
		f, err := NewFolder(path)
		if err != nil {
			t.Fatal(err)
		}
		for file, want := range excluded {
			if got := ignore.Folder(path, f.Exclude).Excludes(prefix+file, false); got != want {
				t.Errorf("%s in %s: excluded is %t, want %t", file, path, got, want)
			}
		}
	}
}
