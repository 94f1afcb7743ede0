// Package system tests small tools in internal together with parts that internal must not import: the harness for
// mounts and networks, or the real normalization of passwords.
package system

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"coffer/internal/config"
	"coffer/test/testuser"
)

// TestLoadSettingsWithHungShare: the settings can be loaded while a network disk does not answer. Otherwise, the
// service would not start. The test starts itself again with the right to mount.
func TestLoadSettingsWithHungShare(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	home := t.TempDir()
	share, link := filepath.Join(home, "share"), filepath.Join(home, "link")
	if err := errors.Join(os.Mkdir(share, 0o700), os.Symlink("share", link)); err != nil {
		t.Fatal(err)
	}
	testuser.HungShare(t, share)
	u := &config.Settings{StateDir: filepath.Join(home, "state"), CacheDir: "/nowhere", Targets: []config.Target{{Path: filepath.Join(share, "a")}, {Path: filepath.Join(link, "b")}}}
	for source, want := range map[string][]string{home: {"/state", "/share/a", "/link/b"}, filepath.Join(share, "photos"): nil, filepath.Join(link, "photos"): nil} {
		if got := u.OwnExcludes(source); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}
