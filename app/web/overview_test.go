package web

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/internal/udisks"
	"coffer/machine/catalog"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

func TestFailedBackupCanBeRetried(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	s.fakeService.set("waiting")
	for _, connected := range []bool{false, true} {
		s.fakeService.mu.Lock()
		s.fakeService.status.Targets[0].Online = connected
		s.fakeService.status.Targets[0].Backups[0].Failures = 1
		s.fakeService.mu.Unlock()

		if _, body := s.get(t, c, "/"); strings.Contains(body, "Back up now") != connected {
			t.Errorf("with connected = %v, the overview is:\n%s", connected, body)
		}
	}
}

func TestEjectReportsCause(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	for want, err := range map[string]error{
		"The disk is still in use.":      udisks.ErrBusy,
		"The reason was: not authorized": errors.New("not authorized"),
	} {
		s.fakeService.mu.Lock()
		s.ejectErr = err
		s.fakeService.mu.Unlock()

		if _, body := s.post(t, c, "/eject", url.Values{"target": {"Backup"}}); !strings.Contains(body, want) {
			t.Errorf("want %q in:\n%s", want, body)
		}
	}
}

// listedPhotos loads the overview until it shows photos, and returns their addresses by name.
func listedPhotos(u *user, w *Web) map[string]string {
	u.get("/")
	w.inventory.wait()
	u.get("/")

	all := make(map[string]string)
	for _, m := range regexp.MustCompile(`src="/\w+(/photo/\w+)" alt="([^"]+)"`).FindAllStringSubmatch(u.page, -1) {
		all[m[2]] = m[1]
	}
	return all
}

// The overview and its photos come from this machine alone, also in a process that has just started.
func TestOverviewLeavesTargetAlone(t *testing.T) {
	s := newSite(t)
	soon := time.Now().Add(time.Minute) // the site's files may all have the same time
	testfiles.Must(t, os.Chtimes(s.home("Recipes/bread.md"), soon, soon))
	s.backUp(time.Now())

	var requests atomic.Int32
	bucket := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer bucket.Close()
	s.write(".secret", "secret")
	testfiles.Must(t, config.Edit(s.Machine().File, func(u *config.Settings) {
		key := s.home(".secret")
		u.Targets = append(u.Targets, config.Target{Name: "b", URL: bucket.URL + "/anna", AccessKeyFile: key, SecretKeyFile: key})
	}))
	if now := s.ReloadSettings(); now.Error != "" {
		t.Fatal(now.Error)
	}
	testfiles.Must(t, os.Rename(s.disk(), s.disk()+".unplugged"))

	w, u := s.serveFlows(t, ordinaryUser)
	photos := listedPhotos(u, w)
	u.checkText("<b>bread.md</b>", "<b>Photos</b>", "Your oldest backup", "!gone.jpg", "!.bashrc", "!editor")
	if len(photos) != 3 {
		t.Errorf("the photos are %v", photos)
	}
	for name, address := range photos {
		want, err := os.ReadFile(s.home("Photos/" + name))
		testfiles.Must(t, err)
		if got := u.send("GET", w.access.root+address, nil); got.Body.String() != string(want) {
			t.Errorf("%s: status %d, %d bytes", name, got.Code, got.Body.Len())
		}
	}
	if n := requests.Load(); n > 0 {
		t.Errorf("the bucket has got %d requests", n)
	}
}

func TestOverviewServesOnlyListedPhotos(t *testing.T) {
	s := newSite(t)
	w, u := s.serveFlows(t, ordinaryUser)
	photos := listedPhotos(u, w)
	refused := func(what, address string) {
		t.Helper()
		if got := u.send("GET", w.access.root+address, nil); got.Code != http.StatusNoContent || got.Body.Len() > 0 {
			t.Errorf("%s: status %d, %d bytes", what, got.Code, got.Body.Len())
		}
	}

	s.write("Photos/new.jpg", string(photo(8, 8, 1, nil)))
	info, err := os.Stat(s.home("Photos/new.jpg"))
	testfiles.Must(t, err)
	refused("a photo that is not listed",
		photoLink(catalog.SavedFile{Path: s.home("Photos/new.jpg"), Size: info.Size(), ModTime: info.ModTime()}))

	testuser.Shell(t, s.home("Photos"), "mv 1.jpg ../moved; ln -s ../moved 1.jpg; rm 2.jpg; mkfifo 2.jpg")
	refused("a symlink", photos["1.jpg"])
	refused("a FIFO", photos["2.jpg"])
	testuser.Shell(t, s.home(""), "mv Photos ../outside; ln -s ../outside Photos")
	refused("a folder that leads out of the home", photos["3.jpg"])
	testuser.Shell(t, s.home(""), "rm Photos; mv ../outside Photos")

	w, u = s.serveFlows(t, 0)
	if shown := listedPhotos(u, w); len(shown) > 0 {
		t.Errorf("root shows %v", shown)
	}
	refused("root", photos["3.jpg"])

	w, u = s.serveFlows(t, ordinaryUser)
	listedPhotos(u, w)
	testuser.Shell(t, s.home("Photos"), "touch -d yesterday 3.jpg")
	refused("a changed photo", photos["3.jpg"])
}

// A later inventory reuses what it knows of large folders, and must still notice their changes.
func TestInventoryFollowsBackups(t *testing.T) {
	s := emptySite(t)
	for i := range 60 {
		s.write(fmt.Sprintf("Letters/old/%d", i), "old")
	}
	var cache catalog.InventoryCache
	for i, name := range []string{"Notes/first", "Letters/second", "Letters/old/third"} {
		s.write(name, name)
		modified := time.Now().Add(time.Duration(i+1) * time.Minute)
		testfiles.Must(t, os.Chtimes(s.home(name), modified, modified))
		s.write("Replaced/"+name, "scrambled")
		testfiles.Must(t, os.Chtimes(s.home("Replaced/"+name), modified, modified.Add(time.Minute)))
		s.backUp(time.Now())

		inv, err := cache.Inventory(t.Context(), s.Machine())
		testfiles.Must(t, err)
		if len(inv.Others) != 9 || inv.Others[0].Path != s.home(name) || inv.Folders[0].Path != s.home("Letters") {
			t.Errorf("after %s: %+v", name, inv)
		}
	}
}

// suggestion returns the only primary element of the page.
func (u *user) suggestion() string {
	u.t.Helper()
	all := regexp.MustCompile(`<(?:a|button) class="button primary".*?</(?:a|button)>`).FindAllString(u.page, -1)
	if len(all) != 1 {
		u.t.Fatalf("the page suggests %q", all)
	}
	return all[0]
}

// From the alert, Eject and one more click lead to the preview. Nothing else asks for the disk in between.
func TestRansomwareSteps(t *testing.T) {
	s := emptySite(t)
	writeMany(t, s.home(""), "Documents/letter %d.txt", 60, "Dear Anna")
	s.backUp(yesterday())
	encryptAll(t, s.home(""), "Documents/*")
	s.backUp(time.Now())
	_, u := s.serveFlows(t, ordinaryUser, offers...)

	for _, c := range []struct{ state, suggested, step string }{
		{"ok", "Eject Backup", "Backup is still connected"},
		{"waiting", "The computer has been cleaned", "(done)"},
	} {
		s.fakeService.set(c.state)
		s.fakeService.status.Problems = problem.List{{Text: "The disk is away.", Hint: advice.Say("Plug it in.")}}
		u.get("/")
		u.checkText("Ransomware may be", c.step, "The disk is away.", "!Plug it in.", "!Get files back", "!Back up now")
		if got := u.suggestion(); !strings.Contains(got, c.suggested) {
			t.Errorf("%s: the page suggests %s", c.state, got)
		}
	}

	// The user plugs the disk in again to continue.
	u.post("/cleaned", "source", "~")
	u.checkText("Take all your files back")
	s.fakeService.set("ok")
	u.get("/")
	if got := u.suggestion(); !strings.Contains(got, "Show the preview") {
		t.Errorf("after the cleaning, the page suggests %s", got)
	}
}

func TestConditionalAdviceIsNotSuggested(t *testing.T) {
	s := emptySite(t)
	_, u := s.serveFlows(t, ordinaryUser)
	s.fakeService.set("missing")
	s.fakeService.status.Problems = problem.List{{
		Kind: problem.MissingDisk, Text: "A disk is missing.",
		Hint: advice.Say("Mount the disk.").Do("Should it be dead", action.Restore.For("~/card")),
	}}
	u.get("/")
	u.checkText("Mount the disk.", "Show the files", "!button primary")
}

func TestRestoreTestNeedsResult(t *testing.T) {
	now := time.Now()
	passed := daemon.TaskStatus{Name: "restore_test", LastRun: now, Result: "20 of 20 files verified"}
	partial := passed
	partial.Dumps.Warn(problem.Dump, nil, "the dump was not loaded")
	for want, tasks := range map[string][]daemon.TaskStatus{
		"without errors": {passed},
		"Not yet":        {{Name: "restore_test", LastRun: now}},
		"only in part":   {partial},
		"it failed":      {passed, {Name: "restore_test", LastRun: now.Add(-time.Hour), Error: "damaged"}},
	} {
		var o overviewView
		for _, task := range tasks {
			o.Targets = append(o.Targets, daemon.TargetStatus{Tasks: []daemon.TaskStatus{task}})
		}
		if got := o.RestoreTest(); !strings.HasSuffix(got.Text, want) || got.Passed != (want == "without errors") {
			t.Errorf("got %+v, want %q", got, want)
		}
	}

	if l := describeEvent(daemon.Event{Kind: daemon.TaskDone, Task: "restore_test"}, now); l.Tone == "ok" {
		t.Errorf("the activity reports a test of no files as %+v", l)
	}
}

func TestOverviewSuggestsOneThing(t *testing.T) {
	s := emptySite(t)
	move := ask.Offer{Actions: only(action.MoveTarget), Button: "Move to a new disk"}
	room := ask.Offer{Actions: only(action.MakeRoom), Button: "Make room"}
	_, u := s.serveFlows(t, ordinaryUser, append([]ask.Offer{room, move}, offers...)...)
	for state, want := range map[string]string{
		"ok": "Get files back", "paused": "Resume now", "empty": "Back up all my files",
		"access": `value="target edit"`, "full": `value="room"`, "missing": "Show the files",
	} {
		s.fakeService.set(state)
		u.get("/")
		if got := u.suggestion(); !strings.Contains(got, want) {
			t.Errorf("%s: the page suggests %s", state, got)
		}
		u.checkText("!<code>", "! ~")
	}
}
