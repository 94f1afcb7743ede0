package web

import (
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chromedp/chromedp"

	"coffer/app/space"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/internal/statefile"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// The wizard's forms have the ID of their screen instead, and a login link works only once.
func TestEveryFormActsOnce(t *testing.T) {
	names, err := fs.Glob(files, "templates/*.html")
	testfiles.Must(t, err)
	form := regexp.MustCompile(`<form [^>]*method="post"[^>]*>(\{\{once\}\})?`)
	for _, name := range names {
		text, err := files.ReadFile(name)
		testfiles.Must(t, err)
		for _, found := range form.FindAllStringSubmatch(string(text), -1) {
			if found[1] == "" && name != "templates/wizard.html" && name != "templates/login.html" {
				t.Errorf("%s: {{once}} must follow %s", name, found[0])
			}
		}
	}
}

func TestSubmissions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var acted, status atomic.Int64
		status.Store(http.StatusSeeOther)
		all := &submissions{ctx: t.Context(), running: make(map[formID]*submission)}
		handler := parseForm(all.actOnce(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Second)
			if r.Context().Err() == nil {
				acted.Add(1)
			}
			rw.WriteHeader(int(status.Load()))
		})), nil)
		send := func(ctx context.Context, form string) int {
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/pause", strings.NewReader(form))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			answer := httptest.NewRecorder()
			handler.ServeHTTP(answer, r)
			return answer.Code
		}
		want := func(what, form string, times int64) {
			t.Helper()
			if got := send(t.Context(), form); got != int(status.Load()) || acted.Load() != times {
				t.Fatalf("%s: status %d after %d actions", what, got, acted.Load())
			}
		}

		abandoned, cancel := context.WithCancel(t.Context())
		go send(abandoned, "once=0")
		synctest.Wait()
		cancel()
		want("during the first", "once=0", 1)
		want("after the first", "once=0", 1)
		want("from the next page", "once=1", 2)
		time.Sleep(replayWindow)
		want("from an old tab", "once=1", 3)
		status.Store(http.StatusBadGateway)
		want("a failure", "once=3", 4)
		want("its repetition", "once=3", 5)
	})
}

// pressTwice submits the form of a button twice. The browser shows the second answer.
func (tb *tab) pressTwice(selector string) {
	tb.t.Helper()
	button := fmt.Sprintf("document.querySelector(%q)", selector)
	tb.wait(`document.readyState === "complete" && proven && ` + button)
	eval[bool](tb, `{
		const button = `+button+`;
		const first = new XMLHttpRequest();
		first.open("POST", button.getAttribute("formaction") ?? button.form.getAttribute("action"), false);
		first.send(new URLSearchParams(new FormData(button.form, button)));
		document.querySelector("h1").dataset.old = "";
		button.form.requestSubmit(button);
		true;
	}`)
	tb.wait(`document.readyState === "complete" && !document.querySelector("h1[data-old]")`)
}

// twiceIn returns a function that opens a view unless that is "", runs the script prepare and presses a button twice. The next
// page must show the text want, and the service must not be asked for anything twice.
func (s *site) twiceIn(b *tab) func(view, prepare, selector, want string) {
	return func(view, prepare, selector, want string) {
		s.t.Helper()
		if view != "" {
			b.open(view)
		}
		s.fakeService.mu.Lock()
		s.calls = nil
		s.fakeService.mu.Unlock()

		eval[bool](b, prepare+"; true")
		b.pressTwice(selector)
		b.waitForText(want)

		s.fakeService.mu.Lock()
		defer s.fakeService.mu.Unlock()
		if len(slices.Compact(slices.Sorted(slices.Values(s.calls)))) < len(s.calls) {
			s.t.Errorf("%s: the service was asked for %q", selector, s.calls)
		}
	}
}

// tickSure is a script that ticks the box of a risky form.
const tickSure = `document.querySelector("[name=sure]").checked = true`

// Each form is sent twice. It must act once, and show the result of that.
func TestDoubleSubmissionInChromium(t *testing.T) {
	s := emptySite(t)
	var messages atomic.Int32
	ntfy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { messages.Add(1) }))
	defer ntfy.Close()
	s.write("letter", "Dear Anna")
	s.write("Photos/cat", "cat")
	s.write("../music/song", "la")
	writeMany(t, s.home(""), "Notes/%d.txt", 150, "note")
	s.backUp(time.Now())

	b := newTab(t)
	b.signIn(s)
	twice := s.twiceIn(b)

	// A real double click.
	s.write("letter", "spoiled")
	b.open("/files/file?path=~/letter")
	b.wait("proven")
	at := eval[[2]float64](b, `{ const at = document.querySelector(".do button").getBoundingClientRect(); [at.x + 9, at.y + 9] }`)
	b.do(chromedp.MouseClickXY(at[0], at[1]), chromedp.MouseClickXY(at[0], at[1], chromedp.ClickCount(2)))
	b.waitForText("letter is back")
	twice("", "", `[action$="/undo"] button`, "Undone")
	twice("/files/file?path=~/letter", "", ".do button", "letter is back")
	b.checkText("Undo")
	twice("/files/file?path=~/letter", "", ".elsewhere button", "letter is in Desktop")

	// A folder's page has several forms that put files back.
	s.write("Photos/dog", "dog")
	s.backUp(time.Now())
	testfiles.Must(t, os.Remove(s.home("Photos/dog")))
	s.backUp(time.Now())
	for selector, prepare := range map[string]string{
		`[id="/dog"] .put`:   "",
		"form.notice button": "",
		".chosen .put":       `document.querySelector('[id="/dog"] .tick').click()`,
	} {
		twice("/files?path=~/Photos", prepare, selector, "dog is back")
		b.checkText("Undo")
		testfiles.Must(t, os.Remove(s.home("Photos/dog")))
	}
	testfiles.Must(t, os.RemoveAll(s.home("Photos")))
	s.backUp(time.Now())
	twice("/files?path=~/Photos", "", `[form="whole"]`, "Undo")

	twice("/", "", `[name=for]`, "Everything is backed up")
	twice("/", "", `[action$="/eject"] button`, "You can unplug the disk.")
	s.fakeService.set("paused")
	twice("/", "", `[formaction$="/resume"]`, "Paused")
	s.fakeService.set("ok")
	s.fakeService.mu.Lock()
	s.status.Targets[0].Backups[0].Changed = time.Now()
	s.fakeService.mu.Unlock()
	twice("/", "", `[formaction$="/backup"]`, "Everything is backed up")

	twice("/settings", "", "#mobile", "Undo")
	twice("", "", "#undo", "Use mobile data")
	twice("/settings", "", "#when-daily", "Planned for 12:30")
	twice("", `document.getElementById("time").value = "03:15"`, "#set-time", "Planned for 03:15")
	twice("/settings/keep?name=keep&value=month", tickSure, ".danger", "Saved")
	twice("/settings", "", "#keep-default", "Saved")
	twice("/settings", "", `[formaction$="/notify"]`, "A test message was sent.")
	twice("/settings/phone", fmt.Sprintf(`document.querySelector("[name=address]").value = %q`, ntfy.URL+"/topic"), "main form button.primary", "to your phone")
	if n := messages.Load(); n != 1 {
		t.Errorf("the phone has got %d messages", n)
	}
	twice("/settings", "", `[formaction$="/mute"]`, "Your settings are saved.")

	music := s.dir + "/music"
	twice("/folders/add", fmt.Sprintf(`document.getElementById("path").value = %q`, music), "#path + button", "will be backed up")
	twice(link("/folders/exclude", "folder", music), `document.getElementById("patterns").value = "song"`, "#patterns ~ button", "saved")
	twice(link("/folders/exclude", "folder", music), "", `[action$="/remove"] button`, "no longer backed up")
	twice(link("/folders/add", "path", s.dir), `document.querySelector('[value$="/music"]').checked = true`, ".stack .primary", "will be backed up")
	twice("/folders/exclude?folder=~", "", `[aria-label="Exclude Photos"]`, "Excluded")
	twice("", "", `[aria-label="Include Photos"]`, "Your settings are saved.")

	twice("/settings", "", `[value="key try"]`, "Is it there?")
	twice("", "", `[name="stop"]`, "Stopped")
	twice("", "", `[formaction$="/again"]`, "Is it there?")
	twice("", "", `[value="yes"]`, `Got ["yes"]`)
	twice("", "", "#leave", "Everything is backed up")

	// The alerts can be dismissed where their files have come back.
	testfiles.Must(t, os.RemoveAll(s.home("Notes")))
	s.backUp(time.Now())
	b.open("/")
	b.review("overview-deletion")
	b.clickOn("Review")
	twice("", "", `[value="missing"]`, "150 deleted files are back")
	b.review("result-deletion")
	twice("", "", `[formaction$="/deleted"]`, "The alert was dismissed.")
	if m := s.Machine(); len(m.Deletions())+len(m.Pins()) > 0 {
		t.Errorf("the deletion is still listed, or holds a backup: %v", m.Pins())
	}

	s.backUp(time.Now())
	encryptAll(t, s.home("Notes"), "*")
	s.backUp(time.Now())
	twice("/", "", `[action$="/cleaned"] button`, "Take all your files back")
	twice(previewLink("~/Notes", s.Machine().Alerts()[0].Before.ID, modeExact), "", `[value="exact"]`, "Notes is back")
	b.review("result-alert")
	twice("", "", `[name="source"]`, "The alert was dismissed.")
	if alerts := s.Machine().Alerts(); len(alerts) > 0 {
		t.Errorf("still open: %v", alerts)
	}

	// A rewind of the whole folder turns the alert into a reminder.
	s.backUp(time.Now())
	encryptAll(t, s.home("Notes"), "*")
	s.backUp(time.Now())
	twice(previewLink("~", s.Machine().Alerts()[0].Before.ID, modeExact), "", `[value="exact"]`, "Your files are back")
	twice("/", "", `[formaction$="/dismiss/rewind"]`, "Everything is backed up")
	b.checkText("!Finish up after the attack")
}

// The forms that most users never see are sent twice too.
func TestDoubleSubmissionOfRareFormsInChromium(t *testing.T) {
	t.Setenv("COFFER_NO_SYSTEMD", "1")
	b := newTab(t)
	b.expectErrors() // the second request to sign out is refused
	s := emptySite(t)
	s.write("db/PG_VERSION", "17")
	s.write("../videos/film", "film")
	testfiles.Must(t, os.Symlink(s.dir+"/videos", s.home("Videos")))
	s.backUp(time.Now())
	b.signIn(s)
	twice := s.twiceIn(b)

	// Only Windows and macOS have files that are in the cloud.
	records, err := filepath.Glob(filepath.Join(s.Machine().Settings.StateDir, "left-out-*.json"))
	if len(records) != 1 {
		t.Fatalf("the omissions are in %q, %v", records, err)
	}
	omissions := s.Machine().Omissions(s.Machine().Settings.Folders[0])
	omissions = append(omissions, machine.Omission{Kind: machine.CloudOnly, Path: s.home(""), Files: 3})
	testfiles.Must(t, statefile.JSON[[]machine.Omission](records[0]).Write(omissions))

	database := problem.Problem{Text: "A database is running.", Hint: advice.Do("If you like", action.DismissLiveDatabase.For("~/db"))}
	s.fakeService.mu.Lock()
	s.status.Problems = append(checkup.Omissions(s.Machine(), s.Machine().Settings.Folders), database)
	s.fakeService.mu.Unlock()
	for _, kind := range []string{"folder", "cloud", "db"} {
		twice("/", "", `[formaction$="/dismiss/`+kind+`"]`, "Your settings are saved.")
	}
	f := s.settingsInFile().Folders[0]
	if !slices.Equal(f.AllowOmitted, []string{"Videos"}) || !f.AllowCloudOnly || !slices.Equal(f.AllowLiveDatabases, []string{"db"}) {
		t.Errorf("the folder's settings are %+v", f)
	}

	s.vault.Store(new(fakePassword(checkup.PasswordWorks, 3)))
	twice("/password", "", `[formaction$="/password/check"]`, "Checking…")

	twice("/settings/more", "", `[action$="/logout"] button`, "open coffer from your menu")
	b.signIn(s)
	twice("/settings/off", tickSure, ".danger", "coffer is off")
	if _, err := os.Stat(s.Machine().File + ".off"); err != nil {
		t.Error(err)
	}
}

// One tab is left open while something else happens.
func TestOpenTasksAndFormsInChromium(t *testing.T) {
	s := emptySite(t)
	s.write("first", "1")
	s.write("second", "2")
	s.backUp(time.Now())
	file := s.Machine().File
	s.config.Flows = space.Offers(file)
	b := newTab(t)
	b.expectErrors() // the stale form is refused
	b.signIn(s)
	purge := func(name string) {
		b.open("/files/file?path=~/" + name)
		b.clickOn("More")
		b.press(`[value="purge"]`)
	}

	purge("first")
	b.wait(`document.querySelector("#answer")?.innerText.includes("first")`)
	purge("second")
	b.checkText("Another task is still open", "first")
	b.review("open-task")
	b.pressTwice(`[name="replace"]`)
	b.wait(`document.querySelector("#answer")?.innerText.includes("second")`)
	b.checkText("!first")
	b.press(`[name="stop"]`)

	b.open("/folders/exclude?folder=~")
	testfiles.Must(t, config.Edit(file, func(cfg *config.Settings) { cfg.Folders[0].Exclude = []string{"/second"} }))
	b.clickOn("Exclude by name")
	b.click("#patterns")
	b.keys("first")
	b.press("#patterns ~ button")
	b.checkText("Nothing was saved")
	b.review("stale-exclusions")
	if got := s.settingsInFile().Folders[0].Exclude; !slices.Equal(got, []string{"/second"}) {
		t.Fatalf("the stale form has left %q", got)
	}
	b.press("#patterns ~ button")
	if got := s.settingsInFile().Folders[0].Exclude; !slices.Equal(got, []string{"first", "/second"}) {
		t.Errorf("the second attempt has left %q", got)
	}
}

// A retention policy that was shortened in the settings file applies only after the button on the overview.
func TestConfirmKeepInChromium(t *testing.T) {
	s := emptySite(t)
	s.write("letter", "Dear Anna")
	s.backUp(time.Now().AddDate(0, -6, 0))
	s.write("letter", "Dear Ben")
	s.backUp(time.Now())
	m := s.Machine()
	testfiles.Must(t, m.ConfirmKeep(m.Settings.Keep))
	testfiles.Must(t, config.Edit(m.File, func(cfg *config.Settings) { setValue(cfg, "keep", "month") }))
	s.ReloadSettings()
	s.status.Problems = checkup.UnconfirmedKeep(s.Machine())
	s.config.Flows = space.Offers(m.File)

	b := newTab(t)
	b.signIn(s)
	answer := func(button, result string, confirmed bool) {
		t.Helper()
		b.open("/")
		b.clickOn("Keep fewer old versions")
		b.waitForText("From now on")
		b.clickOn(button)
		b.waitForText(result)
		if s.Machine().KeepNeedsConfirmation() == confirmed {
			t.Fatalf("after %q, coffer keeps %v", button, s.Machine().KeepInForce())
		}
	}
	answer("Keep my versions", "Your old versions are kept", false)
	answer("Delete older versions", "coffer now keeps", true)
}

func TestBackKeepsTickedFolders(t *testing.T) {
	s := emptySite(t)
	s.write("Photos/cat", "cat")
	folders := ask.Question{Title: "Which folders?", Fields: []ask.Field{{Kind: ask.Folders}}}
	_, u := s.serveFlows(t, ordinaryUser, ask.Offer{Actions: only(action.AddTarget), Flow: askingFlow(folders, yesOrNo("Go on?"))})
	waitFor := func(text string) {
		testuser.Eventually(t, text, func() bool { return strings.Contains(u.get("/flow").Body.String(), text) })
	}
	u.start("target add")
	waitFor("Which folders?")
	photos := url.QueryEscape(s.home("Photos"))
	u.post("/flow", "pick", photos)
	waitFor("Go on?")
	u.post("/flow", "back", "1")
	waitFor("Which folders?")
	u.checkText(`value="` + photos + `" checked`)
}
