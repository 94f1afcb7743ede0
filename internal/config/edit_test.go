package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"testing"

	"coffer/internal/durable"
	"coffer/internal/errhint"
)

func load(t *testing.T, file string) *Settings {
	t.Helper()
	u, err := Load(file)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func content(file string) string {
	text, _ := os.ReadFile(file)
	return string(text)
}

// Rewriting a file changes no setting, in whatever form the user wrote it, and adds no default.
func TestEditKeepsValues(t *testing.T) {
	example, err := os.ReadFile("../../configs/coffer.toml")
	if err != nil {
		t.Fatal(err)
	}

	for _, text := range []string{
		string(example),
		regexp.MustCompile(`(?m)^#([a-z_]+ = )`).ReplaceAllString(string(example), "$1"),
		"\ufeffhost = 'x'\r\n[[target]]\r\nname = 'd'\r\npath = '~/b'\r\n",
		"schedule = ['12:00']\nfolder = [{path = '/a', schedule = [], exclude_larger = '1234567'}]\nkeep.within = '9999w'" + minimal,
		minimal + "[[folder]]\npath = \"/m u\\\"s'ic\"\nbefore = '''\n[ -d /x ]\n'''\n[power]\nbattery = 0\nmetered = false\n" +
			"[notify]\ndesktop = false\nremind = 'never'\nafter = '1h0m10s'\n[[limit]]\nupload = '1.5MB/s'\n",
	} {
		file := write(t, text)
		before := load(t, file)
		if err := Edit(file, func(*Settings) {}); err != nil {
			t.Fatal(err)
		}
		after := load(t, file)
		before.S3.err, after.S3.err = nil, nil // they contain line numbers
		if !reflect.DeepEqual(after, before) || strings.Contains(content(file), "scan") && !strings.Contains(text, "scan") {
			t.Errorf("%s\nbecame\n%s", text, content(file))
		}
	}
}

// If the result would be invalid, the file does not change.
func TestEditRefuses(t *testing.T) {
	const text = minimal + "[[target]]\nname = 'b'\npath = '/b'\n[[folder]]\npath = '/a'\n[s3]\nlisten = '127.0.0.1:1'\n"
	file := write(t, text)
	for want, err := range map[string]error{
		"/a appears twice": Add(file, &Settings{Folders: []Folder{{Path: "/a"}}}),
		"not valid UTF-8":  Add(file, &Settings{Folders: []Folder{{Path: "/caf\xe9"}}}),
		"coffer s3 off":    Remove(file, "target", "disk"), // otherwise, the buckets would seem to be empty
		"target: missing":  Remove(write(t, minimal), "target", "disk"),
		":5:1: target.x":   Edit(write(t, minimal+"x = 1"), func(*Settings) {}),
	} {
		if err == nil || !strings.Contains(err.Error()+errhint.Of(err).String(), want) || content(file) != text {
			t.Errorf("got %v, want %q and no change:\n%s", err, want, content(file))
		}
	}
}

// After root has changed the settings of a user, this user can still change them.
func TestEditAsRoot(t *testing.T) {
	file := write(t, "# why\n"+minimal)
	dir := filepath.Dir(file)
	_ = os.Chown(dir, 1234, 1234) // only root can
	if err := Edit(file, func(*Settings) {}); err != nil {
		t.Fatal(err)
	}
	want, _ := durable.OtherOwner(dir)
	for _, name := range []string{file, filepath.Join(dir, ".coffer.lock")} {
		if got, _ := durable.OtherOwner(name); got != want {
			t.Errorf("%s belongs to user %d", name, got)
		}
	}
}

// The S3 gateway keeps its target if the user changes the order of the targets.
func TestSetS3Listen(t *testing.T) {
	file := write(t, minimal+"[[s3.key]]\naccess_key = 'one'\nsecret_file = '/s'\n")
	if err := SetS3Listen(file, DefaultS3Listen); err != nil || !strings.Contains(content(file), "target = 'disk'") {
		t.Errorf("%v\n%s", err, content(file))
	}

	more := &Settings{Targets: []Target{{Name: "b", Path: "/b"}}, Folders: []Folder{{Bucket: "photos"}}}
	err := errors.Join(Add(file, more), SetS3Listen(file, ""))
	got := content(file)
	if err != nil || !strings.HasSuffix(got, "[s3]\ntarget = 'disk'\n") || strings.Contains(got, "photos") {
		t.Errorf("after the S3 gateway was turned off: %v\n%s", err, got)
	}
	if err := Remove(file, "target", "disk"); err != nil || strings.Contains(content(file), "[s3]") {
		t.Errorf("after its target was removed: %v\n%s", err, content(file))
	}
}

// Concurrent changes are all kept. The file keeps its permissions, and a symlink stays a symlink.
func TestEditConcurrently(t *testing.T) {
	file, link := write(t, minimal), filepath.Join(t.TempDir(), "coffer.toml")
	if err := errors.Join(os.Chmod(file, 0o640), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			if err := Add(link, &Settings{Folders: []Folder{{Path: fmt.Sprint("/s", i)}}}); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o640 || len(load(t, file).Folders) != 12 {
		t.Errorf("%v, %v\n%s", info, err, content(file))
	}
}
