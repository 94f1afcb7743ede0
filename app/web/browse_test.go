package web

import (
	"fmt"
	"html"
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
func TestRestoreReportsNewOwner(t *testing.T) {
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
		u.get("/folders/exclude?folder=~&path=~/Videos")
		pattern := u.find(`name="` + button + `" value="([^"]*raw[^"]*)"`)
		u.post("/folders/choose", "folder", "~", button, pattern)
		s.backUp(time.Now())
		u.get("/files?find=cut")
	}

	press("exclude")
	u.checkText("Videos/r/cut", "!uncut")
	press("include")
	u.checkText("Videos/r/cut", "uncut")
}

// putBackAllForm returns the form that the page's "Put back all" would send.
func (u *rewindUser) putBackAllForm() (form url.Values) {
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
	u.open("/files")
	u.followLink(`<span class="glyph warn">.*<b>1 file from Letters`)
	u.checkText("3 items were deleted", `id="/a.txt">`, `id="/b.txt" class="ghost"`, `id="/d.txt" class="ghost"`, `id="/f.txt">`)
	u.checkSuggestion("Put back all 3")
	u.submitRestore("/files", u.putBackAllForm())
	u.checkText("3 items are back", `data-state="ok"`)
	all["Letters/f.txt"] = "written anew"
	testfiles.WantEqual(t, u.contents(), all)

	undo := u.undoForm()
	u.open("/files?path=~/Letters")
	u.checkText("!ghost", "!primary")
	u.open("/files")
	u.checkText("!Recently deleted")
	u.submit("/files/undo", undo, http.StatusSeeOther)
	u.open("/files?path=~/Letters")
	u.checkText("3 items were deleted")
	u.open("/files")
	u.checkText("Recently deleted")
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
		u.open(view)
		action, fields := strings.Replace(view, "/files/file", "/files", 1), form()
		stale = append(stale, func() {
			u.submitRestore(action, fields)
			u.checkText(summary, "!Replaced")
		})
	}
	button := func() url.Values { return url.Values{"deleted": {u.find(`name="deleted" value="(1)"`)}} }
	remember("/files/file?path=~/Letters/a.txt", "No file was put back", button)
	remember("/files?find=a.txt", "No file was put back", func() url.Values {
		return url.Values{"pick": {u.find(`name="pick" value="([^"]+)"`)}}
	})
	remember("/files?path=~/Letters/c", "The deleted files are back in c", button)
	remember("/files?path=~/Letters", "2 existing files had changed", u.putBackAllForm)

	for _, name := range []string{"Letters/a.txt", "Letters/c/1.txt"} {
		s.write(name, "new work")
		want[name] = "new work"
	}
	for _, click := range stale {
		click()
	}
	testfiles.WantEqual(t, u.contents(), want)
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
		u.open("/")
		u.open(u.find(`href="/\w+(/files)"`))
		u.open(u.find(`id="/Letters"><a href="/\w+([^"]+)"`))
	}
	for _, name := range []string{"deleted.txt", "old"} {
		openFolder()
		u.submitRestore("/files", url.Values{"pick": {u.find(`form="one" name="pick" value="([^"]+` + name + `)"`)}})
		u.checkText(name+" is back", `data-state="ok"`, `name="run"`)
	}
	openFolder()
	u.open(u.find(`id="/edited.txt"><a href="/\w+([^"]+)"`))
	u.checkSuggestion("Put back this version")
	u.submitRestore(u.find(`action="/\w+([^"]+)"><input[^>]*><button class="button primary"`), nil)
	testfiles.Must(t, os.RemoveAll(s.home("Replaced")))
	testfiles.WantEqual(t, u.contents(), want)
}

// The result identifies a version by the same time as the file's page does.
func TestResultShowsVersionTime(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	modified := time.Date(2020, time.May, 15, 12, 0, 0, 0, time.Local)
	s.write("letter.txt", "Dear Anna")
	testfiles.Must(t, os.Chtimes(s.home("letter.txt"), modified, modified))
	s.backUp(time.Now().Add(-time.Hour))
	s.write("letter.txt", "spoiled")

	u.open("/files/file?path=~/letter.txt")
	when := u.find(`<h2>Modified ([^<]*2020[^<]*)`)
	u.submitRestore(u.find(`action="/\w+([^"]+)"><input[^>]*><button class="button primary"`), nil)
	u.checkText("letter.txt is back, as of " + when)
}

func TestVersionsBeforeFlatBattery(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	now := time.Now()
	for i, at := range []time.Time{now.Add(-2 * time.Hour), now.Add(-time.Hour), time.Unix(86400, 0)} {
		s.write("letter.txt", "draft "+strings.Repeat("I", i+1)+".")
		s.backUp(at)
	}
	s.write("letter.txt", "spoiled")

	u.open("/files/file?path=~/letter.txt")
	u.checkText("draft III.")
	for _, want := range []string{"draft II.", "draft I."} {
		u.open(html.UnescapeString(u.find(`aria-label="Older version" href="/\w+([^"]+)"`)))
		u.checkText(want)
	}

	between := now.Add(-30 * time.Minute).UTC().Format(time.RFC3339)
	u.open("/files/file?path=~/letter.txt&at=" + between)
	u.checkText("draft II.")
	u.open("/activity/changes?path=~&at=" + time.Unix(86400, 0).UTC().Format(time.RFC3339))
	u.checkText("letter.txt", "Changed", "!Added")

	u.open("/files?path=~&at=" + between)
	if labels := u.find(`data-labels="([^"]+)"`); !strings.HasSuffix(labels, longTime(now.Add(-time.Hour))[1:]) {
		t.Errorf("the slider does not end with the latest date: %s", labels)
	}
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
	u.open("/files?find=letter")
	u.checkText("Only your latest backup", "kept letter.txt", "!lost letter.txt", "!1 version")
	u.followLink("Search all backups")
	u.checkText("!Only your latest backup", "kept letter.txt", "lost letter.txt", "1 version")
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

	u.open("/files?path=~/Letters/edited")
	u.checkText("2 versions")

	// The arrow passes over the backup in which the folder is the same.
	u.open("/files?path=~/Letters")
	u.checkText("!as it was", "!Edited since", "1 deleted")
	slider := func(attribute string) string { return u.find(`type="range".* ` + attribute + `="(\d+)"`) }
	first, last := slider("min"), slider("max")
	u.open(u.find(`aria-label="Earlier backup" href="/\w+([^"#]+)`))
	u.checkText("as it was", "Edited since", `id="/deleted" class="ghost"`, `id="/same">`, `!id="/newer"`, "!Earlier backup", "Later backup")

	u.open("/files?path=~/Letters&at=" + first)
	u.checkText("did not exist at that time", `type="range"`, "!/files/back")
	u.open("/files?path=~/Letters&at=" + last)
	u.checkText("!as it was", `id="/newer"`)
}

// A large folder has pages, and its many deleted files come back as its missing files.
func TestLargeFolder(t *testing.T) {
	s := emptySite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	writeMany(t, s.home(""), "Scans/%04d.txt", 2*pageSize+10, "scan")
	all := u.contents()
	s.backUp(yesterday())
	for i := range maxPicked + 1 {
		testfiles.Must(t, os.Remove(s.home(fmt.Sprintf("Scans/%04d.txt", 2*i))))
	}
	s.backUp(time.Now())

	u.open("/files?path=~/Scans")
	u.checkText("1–200 of 410", "201 files were deleted", `id="/0199.txt"`, `!id="/0200.txt"`)
	u.followLink("Next")
	u.checkText("201–400 of 410", `id="/0200.txt" class="ghost"`)
	u.open("/files/file?path=~/Scans/0405.txt")
	u.open(u.find(`data-key="Escape" href="/\w+([^"#]+)`))
	u.checkText("401–410 of 410")

	// The search decodes only the differences between the versions of so large a folder.
	u.open("/files?find=040")
	u.checkText("11 results", "0040.txt", "0409.txt")
	if deleted := strings.Count(u.page, `class="ghost"`); deleted != 2 {
		t.Errorf("the search finds %d deleted files, want 0040 and 0400", deleted)
	}

	u.open("/files?path=~/Scans")
	u.followLink("<svg.*Put back…")
	u.checkSuggestion("Put back 201 files")
	u.submitRewind(u.form("missing"))
	testfiles.WantEqual(t, u.contents(), all)
}

func TestFolderDoesNotWaitForTimeline(t *testing.T) {
	s := newSite(t)
	u := &rewindUser{site: s, client: s.client(t)}
	s.timelines.wait = 0
	release := make(chan struct{})
	defer close(release)
	s.timelines.running.DoChan("laptop\x00~", func() (any, error) {
		<-release
		return nil, nil
	})

	u.open("/files?path=~/Recipes")
	u.checkText("cake.md", "data-pending", "Earlier backup", `!type="range"`)
}
