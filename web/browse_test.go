package web

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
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
	const notice = `The folder “old” was deleted`
	then := time.Now().AddDate(0, 0, -10).Format(time.DateOnly)
	for _, view := range []string{"/files?path=~/Recipes/old", "/files?path=~/Recipes/old&at=" + then} {
		_, body := s.get(t, c, view)
		if !strings.Contains(body, notice) || !strings.Contains(body, "missing since yesterday") {
			t.Errorf("%s:\n%s", view, body)
		}
	}
	if _, body := s.get(t, c, "/files?path=~/Recipes/old"); strings.Contains(body, "Later backup") {
		t.Error("an arrow leads to a backup without the folder")
	}
	if _, body := s.get(t, c, "/files?path=~/Recipes&at="+then); strings.Contains(body, "The folder") {
		t.Errorf("an older version of a folder is called deleted:\n%s", body)
	}

	s.restore(t, c, "/files", url.Values{"path": {"~/Recipes/old"}})
	if _, body := s.get(t, c, "/files?path=~/Recipes/old"); strings.Contains(body, notice) {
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
	if _, body := s.get(t, c, "/files?path=~/Photos"); strings.Contains(body, notice) {
		t.Errorf("the older backup only lacks the folder, but:\n%s", body)
	}

	for _, pack := range olderPacks {
		testfiles.Must(t, os.Remove(pack))
	}
	testfiles.Must(t, os.RemoveAll(filepath.Join(s.dir, "cache")))
	s.ReloadSettings()
	_, body := s.get(t, c, "/files?path=~/Letters")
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

	_, rest := s.get(t, s.client(t), "/files?path=~")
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

	body := s.restore(t, s.client(t), "/files", url.Values{"path": {"~/Letters"}, "to": {card}})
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
		u.get("/files?find=cut")
	}

	press("exclude")
	u.sees("Videos/r/cut", "!uncut")
	press("include")
	u.sees("Videos/r/cut", "uncut")
}

// picks returns the form that the page's "Put back all" would send.
func (u *rewindUser) picks() (form url.Values) {
	form = make(url.Values)
	for _, found := range regexp.MustCompile(`type="hidden" name="pick" value="([^"]+)"`).FindAllStringSubmatch(u.page, -1) {
		form.Add("pick", found[1])
	}
	return form
}

// Deleted files keep their places, whichever backup has them, and whether or not a backup has noticed the deletion.
func TestPutBackAll(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	for _, name := range []string{"a.txt", "b.txt", "c.txt", "d.txt", "e/1.txt", "f.txt"} {
		s.write("Letters/"+name, name)
	}
	all := u.contents()
	s.backUp(time.Now().Add(-3 * time.Hour))
	for i, name := range []string{"b.txt", "e", "f.txt"} {
		testfiles.Must(t, os.RemoveAll(s.home("Letters/"+name)))
		s.backUp(time.Now().Add(time.Duration(i-3) * time.Minute))
	}
	testfiles.Must(t, os.Remove(s.home("Letters/d.txt")))
	s.write("Letters/f.txt", "written anew")

	// From the overview, this takes three clicks.
	u.opens("/files")
	u.follows(`<span class="glyph warn">.*<b>1 file from Letters`)
	u.sees("3 items were deleted", `id="/a.txt">`, `id="/b.txt" class="ghost"`, `id="/d.txt" class="ghost"`, `id="/f.txt">`)
	u.suggests("Put back all 3")
	u.restores("/files", u.picks())
	u.sees("3 items are back", `data-state="ok"`)
	all["Letters/f.txt"] = "written anew"
	testfiles.Same(t, u.contents(), all)

	undo := u.undoForm()
	u.opens("/files?path=~/Letters")
	u.sees("!ghost", "!primary")
	u.opens("/files")
	u.sees("!Recently deleted")
	u.posts("/files/undo", undo, http.StatusSeeOther)
	u.opens("/files?path=~/Letters")
	u.sees("3 items were deleted")
	u.opens("/files")
	u.sees("Recently deleted")
	if log := s.state(); !strings.Contains(log, "3 items are back") || !strings.Contains(log, "Undone") {
		t.Errorf("the activity has %s", log)
	}
}

// The page may be older than a new file with the name of a deleted one.
func TestPutBackReplacesNothing(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	for _, name := range []string{"a.txt", "b.txt", "c/1.txt", "c/2.txt", "d.txt"} {
		s.write("Letters/"+name, name)
	}
	want := u.contents()
	s.backUp(yesterday())
	for _, name := range []string{"a.txt", "b.txt", "c"} {
		testfiles.Must(t, os.RemoveAll(s.home("Letters/"+name)))
	}
	s.backUp(time.Now())

	var stale []func()
	remember := func(view, summary string, form func() url.Values) {
		u.opens(view)
		action, fields := strings.Replace(view, "/files/file", "/files", 1), form()
		stale = append(stale, func() {
			u.restores(action, fields)
			u.sees(summary, "!Replaced")
		})
	}
	button := func() url.Values { return url.Values{"deleted": {u.find(`name="deleted" value="(1)"`)}} }
	remember("/files/file?path=~/Letters/a.txt", "No file was put back", button)
	remember("/files?find=a.txt", "No file was put back", func() url.Values {
		return url.Values{"pick": {u.find(`name="pick" value="([^"]+)"`)}}
	})
	remember("/files?path=~/Letters/c", "The deleted files are back in c", button)
	remember("/files?path=~/Letters", "2 existing files had changed", u.picks)

	for _, name := range []string{"Letters/a.txt", "Letters/c/1.txt"} {
		s.write(name, "new work")
		want[name] = "new work"
	}
	for _, click := range stale {
		click()
	}
	testfiles.Same(t, u.contents(), want)
}

// A file, an older version and a deleted folder each come back within five clicks from the overview.
func TestClickBudgets(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	for _, name := range []string{"deleted.txt", "edited.txt", "old/1.txt"} {
		s.write("Letters/"+name, name)
	}
	want := u.contents()
	s.backUp(yesterday())
	testfiles.Must(t, os.Remove(s.home("Letters/deleted.txt")))
	testfiles.Must(t, os.RemoveAll(s.home("Letters/old")))
	s.write("Letters/edited.txt", "spoiled")
	s.backUp(time.Now())

	// Two clicks lead to the folder, and at most two more follow.
	openFolder := func() {
		u.opens("/")
		u.opens(u.find(`href="/\w+(/files)"`))
		u.opens(u.find(`id="/Letters"><a href="/\w+([^"]+)"`))
	}
	for _, name := range []string{"deleted.txt", "old"} {
		openFolder()
		u.restores("/files", url.Values{"pick": {u.find(`form="one" name="pick" value="([^"]+` + name + `)"`)}})
		u.sees(name+" is back", `data-state="ok"`, `name="run"`)
	}
	openFolder()
	u.opens(u.find(`id="/edited.txt"><a href="/\w+([^"]+)"`))
	u.suggests("Put back this version")
	u.restores(u.find(`action="/\w+([^"]+)"><button class="button primary"`), nil)
	testfiles.Must(t, os.RemoveAll(s.home("Replaced")))
	testfiles.Same(t, u.contents(), want)
}

// The result names a version by the same time as the file's page does.
func TestResultNamesVersion(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	modified := time.Date(2020, time.May, 15, 12, 0, 0, 0, time.Local)
	s.write("letter.txt", "Dear Anna")
	testfiles.Must(t, os.Chtimes(s.home("letter.txt"), modified, modified))
	s.backUp(time.Now().Add(-time.Hour))
	s.write("letter.txt", "spoiled")

	u.opens("/files/file?path=~/letter.txt")
	when := u.find(`<h2>Modified ([^<]*2020[^<]*)`)
	u.restores(u.find(`action="/\w+([^"]+)"><button class="button primary"`), nil)
	u.sees("letter.txt is back, as of " + when)
}

func TestSlowSearchShowsNewestBackup(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	s.write("kept letter.txt", "kept")
	s.write("lost letter.txt", "lost")
	s.backUp(time.Now().Add(-2 * time.Hour))
	testfiles.Must(t, os.Remove(s.home("lost letter.txt")))
	s.backUp(time.Now().Add(-time.Hour))

	s.searchTimeout = 0
	u.opens("/files?find=letter")
	u.sees("Only your latest backup", "kept letter.txt", "!lost letter.txt", "!1 version")
	u.follows("Search all backups")
	u.sees("!Only your latest backup", "kept letter.txt", "lost letter.txt", "1 version")
}

func TestFolderInThePast(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	hoursAgo := func(n time.Duration) time.Time { return time.Now().Add(-n * time.Hour) }
	s.write("other", "")
	s.backUp(hoursAgo(9))
	for _, name := range []string{"edited", "deleted", "same"} {
		s.write("Letters/"+name, name)
	}
	s.backUp(hoursAgo(7))
	s.write("Letters/edited", "edited again")
	s.write("Letters/newer", "")
	testfiles.Must(t, os.Remove(s.home("Letters/deleted")))
	s.backUp(hoursAgo(5))
	s.write("other", "changed")
	s.backUp(hoursAgo(3))

	u.opens("/files?path=~/Letters/edited")
	u.sees("2 versions")

	// The arrow passes over the backup in which the folder is the same.
	u.opens("/files?path=~/Letters")
	u.sees("!as it was", "!Edited since", "1 deleted")
	slider := func(attribute string) string { return u.find(`type="range".* ` + attribute + `="(\d+)"`) }
	first, last := slider("min"), slider("max")
	u.opens(u.find(`aria-label="Earlier backup" href="/\w+([^"#]+)`))
	u.sees("as it was", "Edited since", `id="/deleted" class="ghost"`, `id="/same">`, `!id="/newer"`, "!Earlier backup", "Later backup")

	u.opens("/files?path=~/Letters&at=" + first)
	u.sees("did not exist at that time", `type="range"`, "!/files/back")
	u.opens("/files?path=~/Letters&at=" + last)
	u.sees("!as it was", `id="/newer"`)
}

// A large folder has pages, and its many deleted files come back as its missing files.
func TestLargeFolder(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	writeMany(t, s.home(""), "Scans/%04d.txt", 2*pageSize+10, "scan")
	all := u.contents()
	s.backUp(yesterday())
	for i := range maxPutBack + 1 {
		testfiles.Must(t, os.Remove(s.home(fmt.Sprintf("Scans/%04d.txt", 2*i))))
	}
	s.backUp(time.Now())

	u.opens("/files?path=~/Scans")
	u.sees("1–200 of 410", "201 files were deleted", `id="/0199.txt"`, `!id="/0200.txt"`)
	u.follows("Next")
	u.sees("201–400 of 410", `id="/0200.txt" class="ghost"`)
	u.opens("/files/file?path=~/Scans/0405.txt")
	u.opens(u.find(`data-key="Escape" href="/\w+([^"#]+)`))
	u.sees("401–410 of 410")

	// The search decodes only the differences between the versions of so large a folder.
	u.opens("/files?find=040")
	u.sees("11 results", "0040.txt", "0409.txt")
	if deleted := strings.Count(u.page, `class="ghost"`); deleted != 2 {
		t.Errorf("the search finds %d deleted files, want 0040 and 0400", deleted)
	}

	u.opens("/files?path=~/Scans")
	u.follows("<svg.*Put back…")
	u.suggests("Put back 201 files")
	u.rewinds(u.form("missing"))
	testfiles.Same(t, u.contents(), all)
}

func TestFolderDoesNotWaitForTimeline(t *testing.T) {
	s := newSite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	s.timelines.patience = 0
	release := make(chan struct{})
	defer close(release)
	s.timelines.running.DoChan("laptop\x00~", func() (any, error) {
		<-release
		return nil, nil
	})

	u.opens("/files?path=~/Recipes")
	u.sees("cake.md", "data-pending", "Earlier backup", `!type="range"`)
}
