package e2e

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"coffer/test/testuser"
)

// browserUser is a person who uses the web UI with a mouse, and types only what is on their printed sheets.
type browserUser struct {
	t   *testing.T
	ctx context.Context

	clicked int // since the last count
	typed   int // fields
}

// eval returns the text that an expression or its promise has, or "" while the page changes.
func (u *browserUser) eval(expression string) string {
	await := func(p *runtime.EvaluateParams) { p.AwaitPromise = new(true) }
	text, _ := chromedp.Run(u.ctx, chromedp.Evaluate[string](expression, await))
	must(u.t, u.ctx.Err()) // retrying is pointless once the browser has ended
	return text
}

func (u *browserUser) open(link string) {
	// The script of the page may interrupt the navigation.
	_ = chromedp.Do(u.ctx, chromedp.Navigate(link))
}

// waitFor waits until the page shows one of the texts, after the last click, and returns that text.
func (u *browserUser) waitFor(texts ...string) (found string) {
	u.t.Helper()
	testuser.Retry(u.t, strings.Join(texts, " or "), func() error {
		shown := u.eval(`document.readyState === "complete" && !window.clicked ? document.body.innerText : ""`)
		for _, found = range texts {
			if strings.Contains(shown, found) {
				return nil
			}
		}
		return fmt.Errorf("the page says\n%s", u.eval("document.body.innerText"))
	})
	return found
}

// click clicks the link or button whose text starts with name, and so leaves the screen.
func (u *browserUser) click(name string) {
	u.t.Helper()
	var x, y float64
	testuser.Retry(u.t, "the button "+name, func() error {
		place := u.eval(fmt.Sprintf(`(() => {
			const fits = (e) => e.checkVisibility() && e.innerText.trim().startsWith(%q);
			const button = [...document.querySelectorAll("a, button")].find(fits);
			if (!button || window.clicked || document.readyState !== "complete") return "";
			button.scrollIntoView({ block: "center", behavior: "instant" });
			const box = button.getBoundingClientRect();
			return (box.x + box.width / 2) + " " + (box.y + box.height / 2);
		})()`, name))
		if _, err := fmt.Sscan(place, &x, &y); err != nil {
			return fmt.Errorf("the page says\n%s", u.eval("document.body.innerText"))
		}
		return nil
	})

	u.eval(`window.clicked = true; ""`)
	must(u.t, chromedp.Do(u.ctx, chromedp.MouseClickXY(x, y)))
	u.clicked++
}

// fill fills the fields of a screen, and goes from one to the next with Tab.
func (u *browserUser) fill(texts ...string) {
	u.t.Helper()
	u.eval(`document.querySelector("#field-0").focus(); ""`)
	must(u.t, chromedp.Do(u.ctx, chromedp.KeyEvent(strings.Join(texts, "\t"))))
	u.typed += len(texts)
}

// printPaper returns the text of the first paper on the screen. It counts as one click.
func (u *browserUser) printPaper() string {
	u.t.Helper()
	encoded := u.eval(`fetch(document.querySelector(".paper").href).then((reply) => reply.arrayBuffer()).then(
		(file) => btoa(Array.from(new Uint8Array(file), (b) => String.fromCharCode(b)).join("")))`)
	u.clicked++

	text, problems, status := testuser.New(u.t).Pipe(encoded, "sh", "-c", "base64 -d | pdftotext -layout - -")
	if status != 0 {
		u.t.Fatalf("printing: %s", problems)
	}
	return text
}

// checkEffort reports the clicks and the typed fields of a task, which must not be more than the limits.
func (u *browserUser) checkEffort(task string, clicks, fields int) {
	u.t.Helper()
	u.t.Logf("%s: %d clicks, %d typed fields", task, u.clicked, u.typed)
	if u.clicked > clicks || u.typed > fields {
		u.t.Errorf("%s may need %d clicks and %d fields", task, clicks, fields)
	}
	u.clicked = 0
	u.typed = 0
}

var (
	printedLine   = regexp.MustCompile(`\b\w{4}-\w{4}-\w{4}-\w{4}\b`)
	printedNumber = regexp.MustCompile(`\b(\d{3} ?\d{3})\s*$`)
)

// setUp goes from the welcome screen to the first backup on the disk "Backup". It returns the lines of the key.
func (u *browserUser) setUp() []string {
	u.t.Helper()
	u.click("Back up this computer")
	u.click("All my files")
	u.click("Backup")
	u.click("Print it")

	u.waitFor("The number at the bottom")
	sheet := u.printPaper()
	lines := printedLine.FindAllString(sheet, -1)
	number := printedNumber.FindStringSubmatch(sheet)
	if len(lines) != 4 || number == nil {
		u.t.Fatalf("the sheet says\n%s", sheet)
	}
	u.fill(lines[2], number[1])
	u.click("Check my sheet")

	// The setup stops before the overview only if it has a warning, which depends on the disk of the test machine.
	const overview = "Everything is backed up"
	if u.waitFor(overview, "coffer now runs automatically") != overview {
		u.click("Show my backups")
		u.waitFor(overview)
	}
	u.checkEffort("the setup", 7, 2)
	return lines
}

// recoverMachine goes from the welcome screen to the web UI of the recovered machine. answers are the buttons for the
// questions that follow the restore.
func (u *browserUser) recoverMachine(lines []string, answers ...string) {
	u.t.Helper()
	u.click("Get my files back")
	u.enterKey(lines)
	u.click("Put my files back")
	for _, answer := range answers {
		u.click(answer)
	}

	u.waitFor("Your files are back")
	u.click("Show my backups")
	u.waitFor("Where the copies are")
	u.checkEffort("the recovery", 6+len(answers), 4)
}

// enterKey opens the backups with the recovery sheet.
func (u *browserUser) enterKey(lines []string) {
	u.t.Helper()
	u.click("My recovery sheet")
	u.waitFor("Line 4")
	u.fill(lines...)
	u.click("Open my backups")
	u.waitFor("Was the old computer stolen?")
	u.click("No, it was not stolen")
}
