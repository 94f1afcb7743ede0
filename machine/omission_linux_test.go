package machine

import (
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"coffer/internal/config"
	"coffer/test/testfiles"
)

func machineWithFolder(t *testing.T, f config.Folder) *Machine {
	return &Machine{Settings: &config.Settings{StateDir: t.TempDir(), Folders: []config.Folder{f}}, Log: zap.NewNop()}
}

func TestWhichLinksAreOmissions(t *testing.T) {
	home, other := t.TempDir(), t.TempDir()
	testfiles.Write(t, other, ".cache/bazel/file", "")
	testfiles.Write(t, other, "passwords.kdbx", "")
	testfiles.Write(t, other, "python/bin/python3", "")
	testfiles.Write(t, home, "Videos/file", "")
	f := config.Folder{Path: home, Exclude: []string{"/Videos/", "/scratch/"}}
	m := machineWithFolder(t, f)

	for _, c := range []struct {
		link, target string
		want         int
	}{
		{"Pictures", other, 1},
		{"Documents/work/archive", other, 1},
		{".thunderbird", other, 1},
		{".local/share/photos", other, 1},
		{".mozilla/firefox/profile", other, 1},
		{".local/share/fonts", "/usr/share", 0},
		{".config/program/runtime", "/run", 0},
		{".config/program/installed", "/opt", 0},
		{".local/share/virtualenvs/project/lib", other, 0},
		{".local/share/containers/storage/overlay/1/diff/data", other, 0},
		{"scratch", other, 0},
		{"Desktop/Videos", "../Videos", 0},
		{"Desktop/Computer", "/", 0},
		{"file", other + "/.cache/bazel/file", 0},
		{"Documents/passwords.kdbx", other + "/passwords.kdbx", 1},
		{".config/program/passwords.kdbx", other + "/passwords.kdbx", 1},
		{"Desktop/video", "../Videos/file", 0},
		{"code/env/bin/python", other + "/python/bin/python3", 0},
		{".history", "/dev/null", 0},
		{"dangling", other + "/nothing", 0},
		{"code/env/include/python", "/usr/lib", 0},
		{"code/.venv", other, 0},
		{"code/node_modules/library", other, 0},
		{"code/bazel-out", other + "/.cache/bazel", 0},
		{".wine/dosdevices/d:", other, 0},
		{"Games/prefix/dosdevices/d:", other, 0},
		{".local/share/Steam", other, 0},
		{"Games/steamapps/common", other, 0},
	} {
		link := filepath.Join(home, c.link)
		testfiles.Must(t, os.MkdirAll(filepath.Dir(link), 0o700))
		testfiles.Must(t, os.Symlink(c.target, link))
		search := m.searchOmissions(f)
		search.recordSymlink(link, c.target)
		if got := search.result(nil, 0); len(got) != c.want {
			t.Errorf("%s -> %s: got %v, want %d omissions", c.link, c.target, got, c.want)
		}
	}

	for path, want := range map[string]bool{
		"/nix/store/x": true, "/etc/ssl/certs": true, "/var/lib/docker/image": true,
		"/run/media/anna/disk": false, "/var/lib/docker/volumes/photos/_data": false,
	} {
		if got := m.searchOmissions(f).isSoftware(path); got != want {
			t.Errorf("isSoftware(%s) is %t", path, got)
		}
	}
}

// The whole machine excludes other disks by default, so a link to one needs a decision. The question outlasts partial
// scans and an unplugged disk, but not the link.
func TestLinkStaysAnOmission(t *testing.T) {
	link, other := filepath.Join(t.TempDir(), "Pictures"), t.TempDir()
	testfiles.Must(t, os.Symlink(other, link))
	f := config.Folder{Path: "/", Exclude: []string{other}}
	m := machineWithFolder(t, f)
	search := m.searchOmissions(f)
	search.recordSymlink(link, other)
	search.record(0)

	for _, removed := range []string{other, link} {
		testfiles.Must(t, os.Remove(removed))
		m.searchOmissions(f).record(0)
		if got := m.Omissions(f); (len(got) == 0) != (removed == link) {
			t.Errorf("without %s: got %v", removed, got)
		}
	}
}

func TestFileLinksOfWholeMachine(t *testing.T) {
	f := config.Folder{Path: "/"}
	search := machineWithFolder(t, f).searchOmissions(f)
	for file, want := range map[string]bool{
		"/home/anna/.git/annex/objects/passwords": true, "/mnt/disk/passwords": false, "/homes/passwords": false,
	} {
		if got := search.isOrdinaryFileLink("/home/anna/passwords", file); got != want {
			t.Errorf("a link to %s: got %t", file, got)
		}
	}
}

// A backup has only the link, so the advice must lead to the content.
func TestLinkedFileNeedsDecision(t *testing.T) {
	home, other := t.TempDir(), t.TempDir()
	testfiles.Write(t, other, "passwords.kdbx", "secret")
	link, file := filepath.Join(home, "passwords.kdbx"), filepath.Join(other, "passwords.kdbx")
	testfiles.Must(t, os.Symlink(file, link))
	f := config.Folder{Path: home}
	m := machineWithFolder(t, f)

	search := m.searchOmissions(f)
	search.recordSymlink(link, file)
	search.record(0)
	if got := m.Omissions(f); len(got) != 1 || got[0].FolderToAdd != file {
		t.Fatalf("got %v, want the advice to add %s", got, file)
	}

	m.Settings.Folders = append(m.Settings.Folders, config.Folder{Path: file})
	if got := m.Omissions(f); len(got) > 0 {
		t.Errorf("after the file was added: got %v", got)
	}
}

func TestCloudOnlyFilesNeedDecision(t *testing.T) {
	dir := t.TempDir()
	testfiles.Write(t, dir, "coffer.toml", "[[folder]]\npath = '/docs'\n[[target]]\nname = 'disk'\npath = '/disk'\n")
	f := config.Folder{Name: "/docs", Path: "/docs"}
	m := machineWithFolder(t, f)
	m.File = filepath.Join(dir, "coffer.toml")
	m.searchOmissions(f).record(3)
	if got := m.Omissions(f); len(got) != 1 || got[0].Files != 3 {
		t.Fatalf("got %v", got)
	}

	_, err := m.AcceptOmissions(f.Path, true)
	testfiles.Must(t, err)
	saved, err := config.Load(m.File)
	testfiles.Must(t, err)
	if got := m.Omissions(saved.Folders[0]); len(got) > 0 {
		t.Errorf("after the decision: got %v", got)
	}
}
