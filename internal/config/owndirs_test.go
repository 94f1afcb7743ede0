package config

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestOwnExcludes: coffer's own folders are excluded under each of their names. Otherwise, each backup
// would cause the next one.
func TestOwnExcludes(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "var/home/anna/disk"), 0o700); err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"home": "var/home", "var/home/anna/link": "disk"} {
		if err := os.Symlink(to, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		source, own string
		want        []string
	}{
		{"home/anna", "home/anna/state", []string{"/state"}},
		{"home/anna", "var/home/anna/state", []string{"/state"}},
		{"var/home/anna", "home/anna/not/yet/there", []string{"/not/yet/there"}},
		{"home/anna", "home/anna/link/store", []string{"/disk/store"}},
		{"home/anna/later", "var/home/anna/later/a b[1]", []string{`/a\ b\[1]`}},
		{"home/anna", "home/anna", nil},
		{"home/annabel", "home/annabel", nil},
		{"home/anna", "home/annabel", nil},
		{"home/anna", "home", nil},
	} {
		u := &Settings{StateDir: filepath.Join(dir, tt.own), CacheDir: "/nowhere", Targets: []Target{{URL: "https://x/b"}}}
		if got := u.OwnExcludes(filepath.Join(dir, tt.source)); !slices.Equal(got, tt.want) {
			t.Errorf("%s in %s: got %q, want %q", tt.own, tt.source, got, tt.want)
		}
		if err := u.CheckNotOwnDir(filepath.Join(dir, tt.source)); (err != nil) != (tt.own == tt.source) {
			t.Errorf("the source is %s and coffer's own folder is %s: got %v", tt.source, tt.own, err)
		}
	}
}
