package web

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"coffer/test/testaxe"
)

// views are all views that a user can open, with a name for the picture.
var views = map[string]string{
	"restore": "/files", "restore-folder": "/files?path=~/Recipes", "restore-found": "/files?find=cake", "restore-nothing": "/files?find=zzz",
	"restore-file": "/files/file?path=~/Recipes/cake.md", "restore-image": "/files/file?path=~/Photos/2.jpg", "restore-photos": "/files?path=~/Photos", "settings": "/settings", "activity": "/activity", "changes": "/activity/changes?path=~&at=" + time.Now().UTC().AddDate(0, 0, -5).Format(time.RFC3339),
	"folders": "/folders/add", "exclude": "/folders/exclude?folder=~",
	"help":     "/help",
	"advanced": "/settings/more", "place": "/settings/place?name=Backup", "phone": "/settings/phone", "off": "/settings/off",
	"keep": "/settings/keep?name=keep&value=month", "saved": "/settings?saved=mobile&was=no",
	"restore-past": "/files?path=~/Recipes&at=" + time.Now().AddDate(0, 0, -10).Format(time.DateOnly), "restore-deleted": "/files?path=~/Recipes/old",
}

func (tb *tab) signIn(s *site) {
	tb.t.Helper()
	tb.do(chromedp.Navigate(s.NewLoginURL()))
	tb.wait(fmt.Sprintf(`location.pathname === %q && document.readyState === "complete"`, s.access.root+"/"))
}

func (tb *tab) size(width, height int64) {
	tb.t.Helper()
	if _, err := chromedp.Call(tb.ctx, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: height, DeviceScaleFactor: 1}); err != nil {
		tb.t.Fatal(err)
	}
}

// open shows a view.
func (tb *tab) open(path string) {
	tb.t.Helper()
	tb.do(chromedp.Navigate(eval[string](tb, "location.origin + document.body.dataset.root") + path))
	tb.wait(`document.readyState === "complete" && document.querySelector("#main h1, #main h2")`)
}

// viewport is the width of the window, and the color scheme of the system: light or dark.
type viewport struct {
	scheme string
	width  int64
}

// checkFits checks that the view fits the window, also with open menus.
func (tb *tab) checkFits(l viewport, name string) {
	tb.t.Helper()
	tb.scheme(l.scheme)
	tb.size(l.width, 800)
	tb.wait(fmt.Sprint("innerWidth === ", l.width))
	name = fmt.Sprintf("%s-%s-%d", name, l.scheme, l.width)
	if wide := eval[string](tb, `{
		const menus = [...document.querySelectorAll(".menu")];
		menus.forEach((m) => { m.open = true });
		const outside = (e) => { const at = e.getBoundingClientRect(); return at.right > innerWidth + 1 || at.left < -1 };
		const wide = [...document.querySelectorAll("body *")].filter((e) => outside(e) && !e.closest("pre, .versions, .skip, .ring, .sr, .out"));
		menus.forEach((m) => { m.open = false });
		wide.map((e) => e.tagName + "." + e.className).slice(0, 3).join(" ");
	}`); wide != "" {
		tb.t.Errorf("%s: wider than the window: %s", name, wide)
	}
	if unnamed := eval[int](tb, `[...document.querySelectorAll("a, button, input:not([type=hidden]), select, textarea")].filter((e) => !(e.textContent.trim() || e.querySelector("img")?.alt || e.ariaLabel || e.labels && e.labels.length)).length`); unnamed > 0 {
		tb.t.Errorf("%s: %d controls have no name", name, unnamed)
	}
	tb.screenshot(name)
}

// TestBrowser opens every view and every state of the headline, in a wide and in a narrow window. It fails if the
// browser reports an error or a violation of the policy, or if axe-core finds a barrier. COFFER_SCREENSHOTS=DIR also
// saves pictures, in more sizes, light and dark.
func TestBrowser(t *testing.T) {
	// Both sites must outlive the browser, which would report that they do not answer.
	empty := emptySite(t)
	s := newSite(t)
	b := newTab(t)
	b.signIn(s)
	looks := []viewport{{"light", 1280}, {"dark", 360}}
	if os.Getenv("COFFER_SCREENSHOTS") != "" {
		looks = append(looks, viewport{"dark", 1280}, viewport{"light", 768}, viewport{"dark", 768}, viewport{"light", 360})
	}
	show := func(path, name string) {
		t.Helper()
		b.open(path)
		for _, l := range looks {
			b.checkFits(l, name)
			testaxe.Check(t, name, b.value)
		}
	}
	for _, state := range []string{"busy", "waiting", "unplugged", "paused", "access", "full", "missing", "empty", "ok"} {
		s.fakeService.set(state)
		show("/", "overview-"+state)
	}
	for view, path := range views {
		show(path, view)
	}
	s.fakeService.set("unplugged")
	if err := os.Rename(s.disk(), s.disk()+".unplugged"); err != nil {
		t.Fatal(err)
	}
	show("/files/file?path=~/Recipes/cake.md", "away-file")
	show("/files?path=~/Photos", "away-folder")
	b.signIn(empty)
	show("/files", "first-backup")
}

// TestBrowserWork follows a user through a restore with the keyboard, and watches an open
// view change by itself.
func TestBrowserWork(t *testing.T) {
	s := newSite(t)
	b := newTab(t)
	b.signIn(s)
	s.fakeService.set("waiting")
	b.wait(`document.querySelector("h1").innerText.includes("14 files are waiting")`)
	b.wait(`document.querySelector("[aria-live]").textContent.startsWith("14 files are waiting")`)
	s.fakeService.set("access")
	b.wait(`document.querySelector(document.querySelector("a.attention").hash).innerText.includes("access key was rejected")`)
	b.open("/files")
	b.do(chromedp.SendKeys(chromedp.CSS("input[name=find]"), "cake\r"))
	b.wait(`document.querySelector(".found") && document.body.innerText.includes("Deleted")`)
	b.press(`a[href*="cake.md"]`)
	b.wait(`document.querySelector(".versions li:nth-child(2) [aria-current]")`) // the newest one is on this machine
	b.enter("Put back this version")
	b.wait(`document.querySelector("h1").innerText.startsWith("cake.md is back, as of")`)
	b.enter("Undo")
	b.waitForText("Undone")
	if got, err := os.ReadFile(s.home("Recipes/cake.md")); string(got) != recipeText {
		t.Errorf("after the undo, the file contains %q, %v", got, err)
	}
	b.open("/files/file?path=~/%3Cscript%3Ealert(1)%3C/script%3E%E2%80%AEgpj.exe")
	if got := eval[string](b, `document.querySelector("h1").innerText`); got != "script>\uFFFDgpj.exe" && !strings.Contains(got, "gpj.exe") {
		t.Errorf("a hostile name is shown as %q", got)
	}
}

// TestBrowserPhotos looks through photos with the keyboard, and restores a spoiled one together with a deleted one.
func TestBrowserPhotos(t *testing.T) {
	s := newSite(t)
	b := newTab(t)
	b.signIn(s)
	s.write("Photos/2.jpg", "spoiled")
	b.open("/files?path=~/Photos")

	// The thumbnail and the sharp picture are upright.
	b.wait(`document.getElementById("/3.jpg").querySelector("img").naturalHeight === 16`)
	b.wait(`document.getElementById("/3.jpg").querySelector("canvas").height === 320`)
	b.wait(`document.getElementById("/4.jpg").querySelector("img").hidden`)
	b.wait(`document.getElementById("/4.jpg").querySelector(".why")`)

	b.press(`[id="/1.jpg"] a`)
	b.do(chromedp.KeyEvent(kb.ArrowRight))
	b.wait(`document.readyState === "complete" && document.body.innerText.includes("2 of 6")`)
	b.do(chromedp.KeyEvent(kb.Escape))
	b.wait(`document.activeElement.parentNode.id === "/2.jpg"`)
	b.do(chromedp.KeyEvent(" " + kb.End + " ")) // choose it, and the deleted photo
	b.wait(`document.querySelector("output").value === "2 chosen"`)
	b.enter("Put back")
	b.wait(`document.querySelector("h1").innerText.startsWith("2 photos are back")`)
	b.enter("Undo")
	b.waitForText("Undone")
	if got, _ := os.ReadFile(s.home("Photos/2.jpg")); string(got) != "spoiled" {
		t.Error("the undo has missed the first photo")
	}
}

// waitForFocus waits until the element with the keyboard's focus begins with a text.
func (tb *tab) waitForFocus(text string) {
	tb.t.Helper()
	tb.wait(fmt.Sprintf(`document.readyState === "complete" && document.activeElement.matches("main *") &&
		document.activeElement.innerText.trim().startsWith(%q)`, text))
}

// TestBrowserFocus puts a deleted folder back with the keyboard. After each action, the focus is on its result.
func TestBrowserFocus(t *testing.T) {
	s := newSite(t)
	b := newTab(t)
	b.signIn(s)
	b.open("/files?path=~/Recipes/old")
	b.enter("Put back")
	b.waitForFocus("old is back")
	b.enter("Back to Recipes")
	b.waitForFocus("old")
	b.do(chromedp.KeyEvent(" "))
	b.click(".chosen [type=reset]")
	b.waitForFocus("old")

	b.open("/")
	b.press(`[action$="/eject"] button`)
	b.waitForFocus("You can unplug the disk.")
	s.fakeService.set("paused")
	b.wait(`document.querySelector("h1").innerText.startsWith("Paused")`)
	b.press(`[formaction$="/resume"]`)
	b.waitForFocus("Paused")

	// The view changes by itself, and the button with the focus disappears.
	b.do(chromedp.KeyEvent("\t"))
	b.waitForFocus("Resume now")
	s.fakeService.set("ok")
	b.waitForFocus("Everything is backed up")
}
