package web

import (
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

func TestDeletedFolderSaysSo(t *testing.T) {
	need.Slow(t)
	s := newSite(t)
	c := s.client(t)
	const notice = `The folder "old" was deleted`
	then := time.Now().AddDate(0, 0, -10).Format(time.DateOnly)
	for _, view := range []string{"/restore?path=~/Recipes/old", "/restore?path=~/Recipes/old&at=" + then} {
		_, body := s.get(t, c, view)
		if !strings.Contains(body, notice) || !strings.Contains(body, "missing since yesterday") {
			t.Errorf("%s:\n%s", view, body)
		}
	}
	if _, body := s.get(t, c, "/restore?path=~/Recipes/old"); strings.Contains(body, "Later backup") {
		t.Error("an arrow leads to a backup without the folder")
	}
	if _, body := s.get(t, c, "/restore?path=~/Recipes&at="+then); strings.Contains(body, "was deleted") {
		t.Errorf("an older version of a folder is called deleted:\n%s", body)
	}

	s.post(t, c, "/restore", url.Values{"path": {"~/Recipes/old"}})
	if _, body := s.get(t, c, "/restore?path=~/Recipes/old"); strings.Contains(body, notice) {
		t.Errorf("the folder is back, but:\n%s", body)
	}
}

func TestUnreadableOlderBackup(t *testing.T) {
	s := emptySite(t)
	s.write("Letters/to Ben", "Dear Ben")
	s.backUp(yesterday())
	olderPacks, err := filepath.Glob(filepath.Join(s.disk(), "repo/*/packs/*/*"))
	testfiles.Must(t, err)

	testfiles.Must(t, os.Remove(s.home("Letters/to Ben")))
	s.write("Letters/to Carla", "Dear Carla")
	s.write("Photos/new", "")
	s.backUp(time.Now())

	const notice = "Deleted files may be missing"
	c := s.client(t)
	if _, body := s.get(t, c, "/restore?path=~/Photos"); strings.Contains(body, notice) {
		t.Errorf("the older backup only lacks the folder, but:\n%s", body)
	}

	for _, pack := range olderPacks {
		testfiles.Must(t, os.Remove(pack))
	}
	testfiles.Must(t, os.RemoveAll(filepath.Join(s.dir, "cache")))
	s.ReloadSettings()
	_, body := s.get(t, c, "/restore?path=~/Letters")
	if !strings.Contains(body, notice) || !strings.Contains(body, "to Carla") {
		t.Error(body)
	}
}

func TestHiddenItemsComeLast(t *testing.T) {
	s := emptySite(t)
	for _, name := range []string{".cache/a", ".profile", "AppData/a", "Letters/a", "tax.pdf", "zoo.jpg"} {
		s.write(name, "")
	}
	s.backUp(time.Now())

	_, rest := s.get(t, s.client(t), "/restore?path=~")
	for _, name := range []string{"Letters", "tax.pdf", "zoo.jpg", ".cache", "AppData", ".profile"} {
		var found bool
		_, rest, found = strings.Cut(rest, `id="/`+name+`"`)
		if !found {
			t.Fatalf("%s is missing, or comes too early", name)
		}
	}
}

// The files belong to an account that this machine does not have. The test must run as root.
func TestRestoreNamesNewOwner(t *testing.T) {
	need.Mounts(t)
	need.FUSE(t)
	need.Programs(t, "bindfs")
	s := emptySite(t)
	s.write("Letters/to Ben", "Dear Ben")
	testfiles.Must(t, os.Chown(s.home("Letters/to Ben"), otherUser, otherUser))
	s.backUp(time.Now())

	// A disk such as a memory card refuses all owners.
	card := t.TempDir()
	testuser.Shell(t, card, "bindfs --chown-deny --chgrp-deny "+t.TempDir()+" "+card)
	t.Cleanup(func() { testuser.Shell(t, "/", "umount --lazy "+card) })

	_, body := s.post(t, s.client(t), "/restore", url.Values{"path": {"~/Letters"}, "to": {card}})
	const want = "The restored files of the user 12345 now belong to you (root)."
	if !strings.Contains(body, `data-state="ok"`) || strings.Count(body, want) != 1 {
		t.Error(body)
	}
}

func TestExclusionChooser(t *testing.T) {
	s := emptySite(t)
	s.write("Videos/[raw]/uncut", "")
	s.write("Videos/r/cut", "")
	_, u := s.serveFlows(t, ordinaryUser)
	press := func(button string) {
		u.get("/folders/skip?folder=~&path=~/Videos")
		pattern := u.find(`name="` + button + `" value="([^"]*raw[^"]*)"`)
		u.post("/folders/choose", "folder", "~", button, pattern)
		s.backUp(time.Now())
		u.get("/restore?find=cut")
	}

	press("exclude")
	u.sees("Videos/r/cut", "!uncut")
	press("include")
	u.sees("Videos/r/cut", "uncut")
}
