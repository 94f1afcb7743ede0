package web

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"coffer/test/testaxe"
	"coffer/test/testfiles"
)

// clickOn clicks with the mouse on the link, button or menu whose text begins with a label.
func (tb *tab) clickOn(label string) {
	tb.t.Helper()
	tb.wait(fmt.Sprintf(`document.readyState === "complete" && proven && (() => {
		const controls = [...document.querySelectorAll("a, button, summary")];
		controls.forEach((e) => delete e.dataset.next);
		const found = controls.find((e) => e.checkVisibility() && e.innerText.trim().startsWith(%q));
		return found && (found.dataset.next = "yes");
	})()`, label))
	tb.click("[data-next]")
}

// waitForText waits until the page shows a text.
func (tb *tab) waitForText(text string) {
	tb.t.Helper()
	tb.wait(fmt.Sprintf(`document.readyState === "complete" && document.body.innerText.includes(%q)`, text))
}

// A user who has only a mouse notices an attack, chooses the time, rewinds, and undoes that. The service is real.
func TestRewindWithMouse(t *testing.T) {
	b := newTab(t)
	c := newTestMachine(t)
	b.expectErrors() // the browser complains when the service ends

	docs := c.Path("docs")
	writeMany(t, docs, "Letters/%d.txt", 30, "Dear Anna")
	writeMany(t, docs, ".mail/%d", 5, "From: Ben")
	writeMany(t, docs, "project/.git/objects/%d", 5, "blob")
	giveToUser := func() {
		testfiles.Must(t, exec.CommandContext(t.Context(), "chown", "-R", nobody+":"+nobody, docs).Run())
	}
	giveToUser()
	c.Sh(`mkdir first; coffer setup --yes --folder docs --target ~/first --paper-key ~/key`)
	good := testfiles.Describe(t, docs)

	link, _ := c.open()
	b.do(chromedp.Navigate(link))
	b.waitForText("Everything is backed up")

	// The open overview changes by itself. The pause keeps a backup from seeing a file halfway through its change.
	c.Must("coffer", "pause")
	encryptAll(t, docs, ".mail/*", "project/.git/objects/*", "Letters/*")
	giveToUser()
	attacked := testfiles.Describe(t, docs)
	c.Must("coffer", "pause", "off")
	c.Must("coffer", "backup")
	b.waitForText("look scrambled")
	b.open("/") // no update is pending that could replace the link during the click

	// The user looks at the time of the attack, and then takes the suggestion.
	b.clickOn("Files")
	b.waitForText("40 encrypted")
	b.click(".more summary")
	b.clickOn("Take back to this time")
	b.waitForText("Choose an earlier time")
	b.press(".dialog .primary")
	b.waitForText("40 files come back")
	testfiles.WantEqual(t, testfiles.Describe(t, docs), attacked)

	b.clickOn("Take folder back")
	b.waitForText("docs is back as it was")
	testfiles.WantEqual(t, testfiles.Describe(t, docs, "/Replaced", "/Later work*"), good) // the ransom note does not look encrypted
	c.Must("coffer", "backup")
	b.clickOn("Done")
	b.waitForText("Everything is backed up")

	b.clickOn("Files")
	b.clickOn("Review or undo")
	b.clickOn("Undo")
	b.waitForText("Undone")
	testfiles.WantEqual(t, testfiles.Describe(t, docs), attacked)
}

// eventfulSite returns a site with a month of ordinary work, a mass deletion five days ago, and an attack just now.
func eventfulSite(t *testing.T) *site {
	s := emptySite(t)
	home := s.home("")
	writeMany(t, home, "Documents/letter %d.txt", 640, "Dear Anna")
	writeMany(t, home, "Photos/Rome/%d.jpg", 212, "photo")
	writeMany(t, home, "Music/%d.mp3", 300, "song")

	now := time.Now()
	random := rand.New(rand.NewPCG(1, 2))
	work := func(at time.Time) {
		writeMany(t, home, fmt.Sprint("Work/", at.Unix(), "/%d.txt"), random.IntN(14), "notes")
		writeMany(t, home, "Documents/letter %d.txt", 1+random.IntN(22), at.String())
		for range random.IntN(4) {
			testfiles.Must(t, os.RemoveAll(s.home(fmt.Sprintf("Music/%d.mp3", random.IntN(300)))))
		}
		s.backUp(at)
	}
	for age := 31; age > 0; age-- {
		if age == 5 {
			testfiles.Must(t, os.RemoveAll(s.home("Photos/Rome")))
			s.backUp(now.AddDate(0, 0, -age).Add(-2 * time.Hour))
		}
		if age%7 != 3 {
			work(now.AddDate(0, 0, -age))
		}
	}
	for _, minutes := range []time.Duration{200, 130, 45} {
		work(now.Add(-minutes * time.Minute))
	}

	encryptAll(t, home, "Documents/*", "Music/*")
	s.backUp(now.Add(-8 * time.Minute))
	return s
}

// TestRewindViews checks the layout and accessibility of each view of a rewind. COFFER_SCREENSHOTS=DIR saves pictures.
func TestRewindViews(t *testing.T) {
	b := newTab(t)
	s := eventfulSite(t)
	b.expectErrors() // the site ends before the browser
	b.signIn(s)
	looks := []viewport{{"dark", 375}, {"light", 1280}}
	if os.Getenv("COFFER_SCREENSHOTS") != "" {
		looks = append([]viewport{{"light", 720}, {"dark", 1280}}, looks...)
	}
	check := func(name string) {
		t.Helper()
		for _, l := range looks {
			b.checkFits(l, name)
			testaxe.Check(t, name, b.value)
		}
	}

	// The slider loads the time at which it comes to rest, and keeps the focus.
	b.open("/files")
	check("files-alert")
	for steps, key := range []string{kb.Home, kb.ArrowRight} {
		b.do(chromedp.SendKeys(chromedp.CSS("#time"), key))
		b.wait(fmt.Sprintf(`document.readyState === "complete" && document.activeElement.id === "time" &&
			Number(time.defaultValue) === Number(time.min) + %d * Number(time.step)`, steps))
	}
	b.waitForText("as it was")
	b.click(".times summary")
	check("files-times")

	b.click(".times summary") // the check has closed it
	b.clickOn("Before 212 files were deleted")
	b.waitForText("Rome as it was")
	b.clickOn("Take folder back")
	b.clickOn("Only put back the deleted files")
	b.waitForText("Put back what was deleted")
	b.click(".effects summary")
	check("rewind-deletion")

	attack := rewindLink("~", s.Machine().Alerts()[0].Before.ID)
	release := holdOpen(t, s.home("HOW TO DECRYPT.txt"))
	b.open(attack)
	check("rewind-in-use")
	release()
	b.press(".dialog .primary")
	b.waitForText("the first sign of the attack")
	check("rewind-attack")
	b.clickOn("Take everything back")
	b.waitForText("are back as they were")
	check("rewind-done")

	s.restorer.update(func(run *restoreRun) { run.Running = true })
	b.open("/files/result")
	check("rewind-running")
	b.open(rewindLink("~", "0123456789"))
	check("rewind-expired")
}
