package coverage_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"coffer/internal/config"
	"coffer/internal/ignore"
	"coffer/machine"
	"coffer/machine/coverage"
	"coffer/machine/setup"
	"coffer/test/testfiles"
	"coffer/test/testsystem"
	"coffer/test/testuser"
)

func TestWholeMachineAsksAboutHiddenDisks(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	testsystem.Enter(t)
	testsystem.MountDisk(t, "/mnt/data", "photos/one")
	testsystem.MountDisk(t, "/mnt/blank", "lost+found/1")
	testsystem.MountDisk(t, "/mnt/backup")
	testsystem.MountDisk(t, "/media/films", "one")
	testsystem.MountDisk(t, "/run/media/anna/Windows", "boot.ini")
	testfiles.Write(t, "/mnt", "plain/file", "data")
	testsystem.PlugIn(t, "/media/anna/Stick", "slides")
	testsystem.PlugIn(t, "/mnt/stick", "slides")
	testsystem.PlugIn(t, "/mnt/usb", "archive")
	testfiles.Write(t, "/etc", "fstab", "LABEL=usb /mnt/usb ext4 nofail 0 2\nLABEL=stick /mnt/stick vfat noauto\n")

	whole, err := setup.NewFolder("/")
	testfiles.Must(t, err)
	added, _ := setup.WithApps(t.Context(), &config.Settings{StateDir: "/tmp/state", CacheDir: "/tmp/cache"}, whole)
	var paths []string
	for _, f := range added {
		paths = append(paths, f.Path)
	}
	if want := []string{"/", "/media/films", "/mnt/data", "/mnt/plain", "/mnt/usb"}; !slices.Equal(paths, want) {
		t.Errorf("adding / adds %q, want %q", paths, want)
	}

	h := newFixture(t, "/tmp", "/mnt/backup/coffer", whole)
	h.want(coverage.CheckExclusions(t.Context(), h.Machine), "info /media/anna/Stick", "error /media/films", "error /mnt/data",
		"error /mnt/plain", "warning /mnt/stick", "error /mnt/usb", "warning /run/media/anna/Windows")

	testfiles.Must(t, os.Symlink("/mnt/data/photos", "/photos"))
	h.add(config.Folder{Path: "/photos"})
	h.add(config.Folder{Path: "/mnt/usb"})
	h.exclude("/mnt/plain")
	h.accept("/media")
	h.accept("/")
	h.want(coverage.CheckExclusions(t.Context(), h.Machine))

	// No answer so far covers these files.
	testfiles.Write(t, "/mnt", "data/videos/one", "data")
	testfiles.Write(t, "/mnt", "backup/thesis", "data")
	h.want(coverage.CheckExclusions(t.Context(), h.Machine), "error /mnt/backup", "error /mnt/data")
}

func TestOnlyTheDesktopsTrashIsLeftOut(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	testsystem.Enter(t)
	for _, name := range []string{"srv/film/Trash/script", "home/anna/.local/share/Trash/files/old", "srv/node_modules/icons/Trash/x"} {
		testfiles.Write(t, "/", name, "data")
	}
	testfiles.Must(t, os.MkdirAll("/srv/empty/Trash", 0o700))

	whole, err := setup.NewFolder("/")
	testfiles.Must(t, err)
	rules := ignore.New(whole.Exclude)
	if rules.Excludes("srv/film/Trash/script", false) || !rules.Excludes("home/anna/.local/share/Trash/files/old", false) {
		t.Errorf("a new setup excludes %q", whole.Exclude)
	}

	h := newFixture(t, "/tmp", "/tmp/target", config.Folder{Path: "/", Exclude: []string{"/proc/", "/tmp/", "/mnt/", machine.AnyTrash}})
	h.backUp()
	h.want(coverage.CheckExclusions(t.Context(), h.Machine), "error /srv/film/Trash")
	h.add(config.Folder{Path: "/srv/film/Trash"})
	h.want(coverage.CheckExclusions(t.Context(), h.Machine))
}

func TestShareNeedsAnAnswer(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	h, dir := newHome(t)
	at := func(name string) string { return filepath.Join(dir, "home", name) }
	for _, name := range []string{"a", "b", "c", "d", "safe"} {
		testfiles.Must(t, os.Mkdir(at(name), 0o700))
		if name != "safe" {
			testuser.HungShare(t, at(name))
		}
	}
	testuser.HungMount(t, at("safe"), "fuse.gocryptfs", "/encrypted")

	found := coverage.CheckShares(h.Machine)
	h.want(found, "warning "+at("a"), "warning "+at("b"), "warning "+at("c"), "warning "+at("d"))
	if !strings.Contains(found[0].Hint.String(), "coffer add "+at("a")) {
		t.Errorf("the advice is %q", found[0].Hint)
	}

	h.add(config.Folder{Path: at("a/photos")})
	h.exclude("/b")
	h.accept(at("c"))
	h.Settings.Targets = append(h.Settings.Targets, config.Target{Name: "nas", Path: at("d/coffer")})
	h.want(coverage.CheckShares(h.Machine), "info "+at("d"))
}

func TestNewVolumeNeedsAnAnswer(t *testing.T) {
	h, dir := newHome(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	var mounts []string
	for _, name := range []string{"uploads", "thumbnails", "db", "home/shop/data", "target", "empty", "."} {
		testfiles.Must(t, os.MkdirAll(at(name), 0o700))
		if name != "empty" {
			testfiles.Write(t, dir, name+"/file", "data")
		}
		mounts = append(mounts, at(name))
	}
	fakeDocker(t, dir, mounts...)
	h.want(coverage.CheckApps(t.Context(), h.Machine), "warning "+at("uploads"), "warning "+at("thumbnails"), "warning "+at("db"))

	h.add(config.Folder{Path: at("uploads")})
	h.add(config.Folder{Path: at("db.sql"), Command: []string{"dump"}})
	h.accept(at("thumbnails"))
	h.want(coverage.CheckApps(t.Context(), h.Machine))
}

// A blank disk takes the place of one in the folder, and then that of the folder's own.
func TestBlankDiskKeepsOldFiles(t *testing.T) {
	if !testuser.Isolate(t) {
		return
	}
	h, dir := newHome(t)
	home := filepath.Join(dir, "home")
	folder := h.Settings.Folders[0]
	wantMissing := func(when string, want ...string) {
		t.Helper()
		h.backUp()
		if got := h.MissingDisks(folder); !slices.Equal(got, want) || len(h.Pins()) != len(want) {
			t.Errorf("%s, the missing disks are %q and the pins %v; want %q", when, got, h.Pins(), want)
		}
	}
	unmount := func(dir string) { testfiles.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) }

	testsystem.MountDisk(t, home, "letter")
	defer unmount(home)
	card := filepath.Join(home, "card")
	testsystem.MountDisk(t, card, "photos/one", "photos/two")
	wantMissing("at first")

	testsystem.MountDisk(t, card)
	wantMissing("with a blank disk", card)
	for i := range 5 {
		testfiles.Write(t, card, fmt.Sprint("photos/new", i), "new")
	}
	wantMissing("after it has got other files", card)
	unmount(card)
	wantMissing("with the old disk")

	testfiles.Must(t, os.RemoveAll(card+"/photos"))
	wantMissing("after a deletion")

	testsystem.MountDisk(t, home)
	defer unmount(home)
	testfiles.Must(t, os.Mkdir(home+"/lost+found", 0o700))
	wantMissing("with a blank disk for the folder", home)
	testfiles.Must(t, h.GiveUpDisk(folder, home))
	wantMissing("after the user has given it up")
}

// Docker's named volumes are closed to all but root.
func TestUnreadableVolumeGetsAdviceThatWorks(t *testing.T) {
	if !testuser.Isolate(t, testuser.DropPrivileges...) {
		return
	}
	h, dir := newHome(t)
	volume := filepath.Join(dir, "volumes/uploads")
	testfiles.Write(t, volume, "file", "data")
	fakeDocker(t, dir, volume)
	testfiles.Must(t, os.Chmod(filepath.Dir(volume), 0))
	defer func() { testfiles.Must(t, os.Chmod(filepath.Dir(volume), 0o700)) }()

	found := coverage.CheckApps(t.Context(), h.Machine)
	h.want(found, "warning "+volume)
	for _, p := range found {
		if hint := p.Hint.String(); strings.Contains(hint, "coffer add") || !strings.Contains(hint, "as root") {
			t.Errorf("the advice is %q", hint)
		}
	}
	h.accept(volume)
	h.want(coverage.CheckApps(t.Context(), h.Machine))
}

// fakeDocker installs a docker whose only container belongs to a project in dir/home/shop, and mounts the volumes.
func fakeDocker(t *testing.T, dir string, volumes ...string) {
	var mounts []string
	for _, path := range volumes {
		mounts = append(mounts, fmt.Sprintf(`{"Source": %q, "RW": true}`, path))
	}
	const inspect = `[{"Mounts": [%s], "Config": {"Labels": {"com.docker.compose.project.working_dir": %q}}}]`
	testfiles.Write(t, dir, "bin/docker", "#!/bin/sh\necho '"+fmt.Sprintf(inspect, strings.Join(mounts, ","), dir+"/home/shop")+"'\n")
	testfiles.Must(t, os.Chmod(dir+"/bin/docker", 0o700))
}
