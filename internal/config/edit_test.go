package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

const edited = `# my backups
[[target]]
name = 'disk' # a disk
path = 'store'

[gateway]
listen = '127.0.0.1:9421'
[[gateway.key]]
access_key = 'one'
secret_file = 'one.key'

[[folder]] # the letters
path = '/letters'
exclude = [
  'a',
]

# the photos
[[folder]]
path = '/photos'

[log]
level = 'debug'
`

// In a command over several lines, a line may look like the header of a table.
func TestRemoveCommandWithBrackets(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	first := "[[folder]]\npath = '/a'\nbefore = '''\n[ -d /x ]\n[[ -d /y ]]\n'''\n\n"
	rest := "[[folder]]\npath = '/b'\n\n[[target]]\nname = 'disk'\npath = 'store'\n"
	if err := os.WriteFile(file, []byte(first+rest), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Remove(file, "folder", "/a"); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != rest {
		t.Errorf("got %s, %v", got, err)
	}
}

// Adding and removing tables does not change other lines.
func TestEdit(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := os.WriteFile(file, []byte(edited), 0o640); err != nil {
		t.Fatal(err)
	}
	load := func() *User {
		t.Helper()
		u, err := LoadUser(file)
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	err := Add(file, &User{Folders: []Folder{{Path: "/m u\"s'ic"}}, Targets: []Target{{Name: "usb", Path: "/usb"}},
		Gateway: Gateway{Keys: []GatewayKey{{AccessKey: "two", SecretFile: "/two", Buckets: []string{"b*"}}}}})
	if err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(file)
	if err != nil || !strings.HasPrefix(string(raw), edited) {
		t.Fatalf("got %s, %v", raw, err)
	}
	u := load()
	if len(u.Folders) != 3 || u.Folders[2].Path != "/m u\"s'ic" || len(u.Targets) != 2 || len(u.Gateway.Keys) != 2 || u.Gateway.Keys[1].AccessKey != "two" || u.Gateway.Listen == "" {
		t.Errorf("got %+v", u)
	}
	for array, name := range map[string]string{"folder": "/m u\"s'ic", "target": "usb", "gateway.key": "two"} {
		if err := Remove(file, array, name); err != nil {
			t.Fatal(err)
		}
	}
	if raw, err = os.ReadFile(file); err != nil || strings.TrimSpace(string(raw)) != strings.TrimSpace(edited) {
		t.Errorf("got %s, %v", raw, err)
	}
	if err := Remove(file, "folder", "/letters"); err != nil {
		t.Fatal(err)
	}
	if u := load(); len(u.Folders) != 1 || u.Folders[0].Name != "/photos" || u.Log.Level != "debug" {
		t.Errorf("got %+v", u)
	}
	if raw, err = os.ReadFile(file); err != nil || !strings.Contains(string(raw), "\n\n# the photos\n[[folder]]\n") {
		t.Errorf("the comment about the next folder is lost: %s, %v", raw, err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
}

// Removing a target also removes the tables within it. Otherwise, they would belong to the target before it.
func TestRemoveInner(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	const first = "[[target]]\nname = 'a'\npath = '/a'\n"
	if err := os.WriteFile(file, []byte(first+"[[target]]\nname = 'b'\nurl = 'https://x/b'\n[target.lock]\nmode = 'governance'\ndays = 9\n[maintenance]\nprune = 'never'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Remove(file, "target", "b"); err != nil {
		t.Fatal(err)
	}
	if raw, err := os.ReadFile(file); err != nil || string(raw) != first+"[maintenance]\nprune = 'never'\n" {
		t.Errorf("got %s, %v", raw, err)
	}
}

// If the result would be invalid, the file does not change.
func TestEditRefuses(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "coffer.toml")
	if err := os.WriteFile(file, []byte(edited), 0o600); err != nil {
		t.Fatal(err)
	}
	var fault *Error
	if err := Add(file, &User{Folders: []Folder{{Path: "/photos"}}}); !errors.As(err, &fault) || fault.File != file || fault.Field != "folder[2].path" {
		t.Errorf("a second folder with this path: %v", err)
	}
	if err := Add(file, &User{Folders: []Folder{{Path: "/caf\xe9"}}}); err == nil {
		t.Error("a name that TOML cannot contain was added")
	}
	if err := Remove(file, "target", "disk"); err == nil {
		t.Error("the only target was removed")
	}
	if err := Remove(file, "folder", "none"); err == nil {
		t.Error("a folder was removed that the file does not contain")
	}
	if raw, err := os.ReadFile(file); err != nil || string(raw) != edited {
		t.Errorf("got %s, %v", raw, err)
	}
	if all, err := os.ReadDir(dir); err != nil || len(all) != 2 { // the file and its lock
		t.Errorf("files left over: %v, %v", all, err)
	}
	if err := Add(filepath.Join(dir, "none"), &User{}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

// New lines end like the other lines of the file.
func TestEditWindowsLines(t *testing.T) {
	file := write(t, strings.ReplaceAll(edited, "\n", "\r\n"))
	if err := errors.Join(Add(file, &User{Folders: []Folder{{Path: "/c"}}}), Remove(file, "folder", "/photos"), Set(file, "when", "11:11")); err != nil {
		t.Fatal(err)
	}
	if raw, err := os.ReadFile(file); err != nil || strings.Count(string(raw), "\n") != strings.Count(string(raw), "\r\n") || strings.Contains(string(raw), "\r\r") {
		t.Errorf("got %q, %v", raw, err)
	}
}

// A file with one line that has no end gets no Windows lines.
func TestEditOneLine(t *testing.T) {
	file := write(t, `target = [{name = "disk", path = "/backup"}]`)
	if err := Add(file, &User{Folders: []Folder{{Path: "/c"}}}); err != nil {
		t.Fatal(err)
	}
	if raw, err := os.ReadFile(file); err != nil || !strings.Contains(string(raw), "[[folder]]\n") {
		t.Errorf("got %q, %v", raw, err)
	}
}

// Some editors on Windows begin the file with a byte order mark, and do not show it.
func TestByteOrderMark(t *testing.T) {
	const text = "\ufeffhost = 'x'\n[[target]]\nname = 'd'\npath = '/b'\n"
	file := write(t, text)
	_, saved := ParseUser(text)
	_, err := Settings(file)
	if err := errors.Join(saved, err, Add(file, &User{Folders: []Folder{{Path: "/c"}}})); err != nil {
		t.Fatal(err)
	}
	if u, err := LoadUser(file); err != nil || u.Host != "x" || len(u.Folders) != 1 {
		t.Errorf("got %+v, %v", u, err)
	}
}

// Settings in braces do not change, and the error says what to do.
func TestEditBraces(t *testing.T) {
	const text = "folder = [{path = '/a'}]\nkeep = {daily = 3}\n[[target]]\nname = 'd'\npath = '/b'\n"
	file := write(t, text)
	for _, err := range []error{Add(file, &User{Folders: []Folder{{Path: "/c"}}}), Remove(file, "folder", "/a"), Set(file, "keep", "year")} {
		if !errors.Is(err, errBraces) {
			t.Errorf("got %v", err)
		}
	}
	if raw, err := os.ReadFile(file); err != nil || string(raw) != text {
		t.Errorf("got %s, %v", raw, err)
	}
}

// The S3 endpoint uses the first target by default. Without this target, its buckets would seem to be empty.
func TestKeepTargetOfGateway(t *testing.T) {
	file := write(t, "[[target]]\nname = 'a'\npath = '/a'\n[[target]]\nname = 'b'\npath = '/b'\n[gateway]\nlisten = '127.0.0.1:9421'\n")
	if err := Remove(file, "target", "a"); err == nil || !strings.Contains(err.Error(), "coffer s3 off") {
		t.Errorf("got %v", err)
	}
	err := SetGateway(file, DefaultGateway)
	if raw, _ := os.ReadFile(file); err != nil || !strings.Contains(string(raw), `target = "a"`) {
		t.Errorf("the target is not saved: %v\n%s", err, raw)
	}
	if err := errors.Join(Remove(file, "target", "b"), SetGateway(file, "")); err != nil {
		t.Error(err)
	}
}

// Settings returns the origin of each value.
func TestSettings(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	if err := os.WriteFile(file, []byte(edited), 0o600); err != nil {
		t.Fatal(err)
	}
	all, err := Settings(file)
	if err != nil {
		t.Fatal(err)
	}
	got := make(map[string]Setting)
	for _, s := range all {
		got[s.Field] = s
	}
	for field, origin := range map[string]string{
		"target[0].name": file + ":3", "target[0].path": file + ":4", "gateway.key[0].access_key": file + ":9", "folder[1].path": file + ":20",
		"folder[0].exclude": file + ":14", "folder[0].scan": "default", "log.level": file + ":23", "gateway.region": "default", "state_dir": "default",
	} {
		if got[field].Origin != origin {
			t.Errorf("%s: %+v, want from %s", field, got[field], origin)
		}
	}
	if got["folder[1].path"].Value != "/photos" {
		t.Errorf("got %+v", got["folder[1].path"])
	}
	if _, err := Settings(filepath.Join(t.TempDir(), "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

// Patterns can be replaced in every form of the array, and nothing else changes.
func TestChangeExclude(t *testing.T) {
	set := func(file, source string, patterns ...string) error {
		return ChangeExclude(file, source, func([]string) ([]string, error) { return patterns, nil })
	}
	const head = "[[target]]\nname = 'd'\npath = '/b'\n"
	for _, c := range []struct{ before, after, err string }{
		{"[[folder]]\npath = '/a'\n", "[[folder]]\npath = '/a'\nexclude = ['*.o', \"it's\"]\n", ""},
		{"[[folder]] # x\nexclude = [ # why\n  'a]', # one ]\n  \"b\\\"]\",\n] # end\npath = '/a'", "[[folder]] # x\nexclude = ['*.o', \"it's\"]\npath = '/a'", ""},
		{"[[folder]]\npath = '/a'\nexclude_larger = '1GB'\n'exclude'=['x']\n[log]\nlevel = 'info'\n", "[[folder]]\npath = '/a'\nexclude_larger = '1GB'\nexclude = ['*.o', \"it's\"]\n[log]\nlevel = 'info'\n", ""},
		{"[[folder]]\npath = '/a'\nbefore = '''\ntrue\n# x'''\n", "[[folder]]\npath = '/a'\nbefore = '''\ntrue\n# x'''\nexclude = ['*.o', \"it's\"]\n", ""},
		{"folder = [{path = '/a'}]\n", "", "in an editor"},
		{"[[folder]]\npath = '/a'\nexclude = [\"\"\"x\"]\ny\"\"\"]\n", "[[folder]]\npath = '/a'\nexclude = ['*.o', \"it's\"]\n", ""},
	} {
		file := filepath.Join(t.TempDir(), "coffer.toml")
		before := c.before + "\n" + head
		if strings.HasPrefix(c.before, "folder") {
			before = c.before + head
		}
		if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
			t.Fatal(err)
		}
		err := set(file, "/a", "*.o", "it's")
		got, _ := os.ReadFile(file)
		switch {
		case c.err != "":
			if err == nil || !strings.Contains(err.Error(), c.err) || string(got) != before {
				t.Errorf("%s\nwant an error with %q, got %v and\n%s", c.before, c.err, err, got)
			}
			continue
		case err != nil || strings.TrimRight(string(got), "\n") != strings.TrimRight(c.after+"\n"+head, "\n"):
			t.Errorf("%s\ngot %v and\n%s\nwant\n%s", c.before, err, got, c.after)
			continue
		}
		if err := set(file, "/a"); err != nil {
			t.Error(err)
		}
		if u, err := LoadUser(file); err != nil || len(u.Folders[0].Exclude) != 0 {
			t.Errorf("taken away: %v", err)
		}
	}
	file := write(t, head)
	for _, p := range [][]string{{""}, {"a\nb"}, {"a"}} {
		if err := set(file, "/a", p...); err == nil {
			t.Errorf("the pattern %q was accepted", p)
		}
	}
}

// Concurrent additions are all kept.
func TestChangeExcludeAtOnce(t *testing.T) {
	file := write(t, "[[folder]]\npath = '/a'\n[[target]]\nname = 'd'\npath = '/b'\n")
	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if err := ChangeExclude(file, "/a", func(p []string) ([]string, error) { return append(p, fmt.Sprint("*.", i)), nil }); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if u, err := LoadUser(file); err != nil || len(u.Folders[0].Exclude) != 8 {
		t.Errorf("got %q, %v", u.Folders[0].Exclude, err)
	}
}

// Headers may contain spaces. The named folder is removed, not its neighbour.
func TestRemoveSpaced(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	for _, header := range []string{"[[ folder ]]", `[["folder"]]`} {
		text := "[[target]]\nname = 'd'\npath = '/x'\n[[folder]]\npath = '/a'\n" + header + "\npath = '/b'\n[[folder]]\npath = '/c'\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		want := "/a /c"
		if err := Remove(file, "folder", "/b"); err != nil { // an unknown form is not changed
			want = "/a /b /c"
		}
		u, err := LoadUser(file)
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, s := range u.Folders {
			names = append(names, s.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: got %s, want %s", header, got, want)
		}
	}
}

// Concurrent changes are all kept. If the settings file is a symlink, it stays a symlink.
func TestEditTogether(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "real", "mine.toml"), filepath.Join(dir, "coffer.toml")
	if err := errors.Join(os.Mkdir(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(edited), 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			if err := Add(link, &User{Folders: []Folder{{Path: fmt.Sprint("/s", i)}}}); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if u, err := LoadUser(link); err != nil || len(u.Folders) != 2+12 {
		t.Errorf("%d folders, %v", len(u.Folders), err)
	}
	if to, err := os.Readlink(link); err != nil || to != file {
		t.Errorf("the link leads to %q, %v", to, err)
	}
}

// TestRemoveLastKey: the last access key can be removed, which turns the endpoint off.
func TestRemoveLastKey(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	text := "[[target]]\nname = \"disk\"\npath = \"/disk\"\n\n[[gateway.key]]\naccess_key = \"one\"\nsecret_file = \"/s\"\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Remove(file, "gateway.key", "one"); err != nil {
		t.Fatal(err)
	}
	if u, err := LoadUser(file); err != nil || len(u.Gateway.Keys) != 0 || u.Gateway.Listen != "" {
		t.Errorf("%+v, %v", u.Gateway, err)
	}
}

// A changed target keeps its place in the file, because the gateway uses the first target by default.
func TestSetTargetKeepsOrder(t *testing.T) {
	file := filepath.Join(t.TempDir(), "coffer.toml")
	text := "[[target]]\nname = \"a\"\npath = \"/a\"\n\n[[target]]\nname = \"b\"\npath = \"/b\"\n\n[notify]\nafter = \"1h\"\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := SetTarget(file, "a", Target{Name: "a", Path: "/c"}); err != nil {
		t.Fatal(err)
	}
	u, err := LoadUser(file)
	if err != nil || len(u.Targets) != 2 || u.Targets[0].Path != "/c" || u.Gateway.Target != "a" || u.Notify.After == 0 {
		t.Errorf("got %+v, %v", u, err)
	}
}
