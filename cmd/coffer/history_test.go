package main

import (
	"os"
	"strings"
	"testing"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testmount"
)

// The settings of each backup decide what it has excluded. Later settings do not change the past.
func TestHistoryOfExcludedFiles(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	large := strings.Repeat("x", 2000)
	for _, name := range []string{"gone", "grows", "raw/a", "cache/deep/b"} {
		p.write("d/"+name, "x")
	}
	p.write("d/large", large)
	p.run(exitOK, "backup")

	p.check(os.Remove(p.path("d/gone")))
	p.write("d/cache/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55")
	p.run(exitOK, "exclude", "raw/")
	p.run(exitOK, "backup")

	p.write("d/grows", large)
	p.check(config.Edit(p.open().File, func(u *config.Settings) {
		u.Folders[0].Exclude = []string{"gone"}
		u.Folders[0].ExcludeLarger = 1000
	}))
	p.run(exitOK, "backup")

	p.wantOutput("deleted d/gone, excluded d/cache/deep/b, d/raw/a\n", exitOK, "history")
	p.wantOutput("added raw/a, excluded grows, large\n", exitOK, "history", p.path("d"))
	p.wantOutput("d/large  excluded ", exitOK, "find", "large")
	p.wantOutput("d/gone  deleted ", exitOK, "find", "gone")
	p.wantOutput("deleted or excluded before", exitFailed, "restore", p.path("d/large"), "--at", "today")
}

func TestHistoryOfOtherFileSystem(t *testing.T) {
	need.Mounts(t)
	p := newSetUpUser(t)
	p.write("d/gone", "x")
	p.check(os.Mkdir(p.path("d/disk"), 0o700))
	p.check(testmount.Mount("tmpfs", p.path("d/disk"), "tmpfs", 0, ""))
	defer func() { p.check(testmount.Unmount(p.path("d/disk"), testmount.Detach)) }()
	p.write("d/disk/a", "x")
	p.run(exitOK, "backup")

	p.check(os.Remove(p.path("d/gone")))
	p.check(config.Edit(p.open().File, func(u *config.Settings) { u.Folders[0].OneFileSystem = true }))
	p.run(exitOK, "backup")
	p.wantOutput("deleted gone, excluded disk/a\n", exitOK, "history", p.path("d"))
}

func TestPreviousVersion(t *testing.T) {
	need.Slow(t)
	p := newSetUpUser(t)
	for _, text := range []string{"1", "22", "333"} {
		p.write("d/letter", text)
		p.run(exitOK, "backup")
	}
	id := strings.Fields(p.run(exitOK, "history", "d/letter"))[2]
	p.wantTranscript("333", "restore", "d/letter", "--at", id, "--to", "-")

	p.check(os.Remove(p.path("d/letter")))
	p.wantTranscript("333", "restore", "d/letter", "--previous", "--to", "-")

	// The backups in between must not make the restores alternate between two versions.
	p.write("d/letter", "not backed up")
	for _, want := range []string{"333", "22", "1"} {
		p.run(exitOK, "restore", "d/letter", "--previous")
		if got := p.Read("d/letter"); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		p.run(exitOK, "backup")
	}
	p.wantOutput("no earlier version", exitFailed, "restore", "d/letter", "--previous")
	p.wantOutput("not a regular file", exitFailed, "restore", "d", "--previous")
}
