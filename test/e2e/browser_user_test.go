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
func (m *browserUser) eval(expression string) string {
	await := func(p *runtime.EvaluateParams) { p.AwaitPromise = new(true) }
	text, _ := chromedp.Run(m.ctx, chromedp.Evaluate[string](expression, await))
	must(m.t, m.ctx.Err()) // retrying is pointless once the browser has ended
	return text
}

func (m *browserUser) open(link string) {
	// The script of the page may interrupt the navigation.
	_ = chromedp.Do(m.ctx, chromedp.Navigate(link))
}

// waitFor waits until the page shows one of the texts, after the last click, and returns that text.
func (m *browserUser) waitFor(texts ...string) (found string) {
	m.t.Helper()
	testuser.Retry(m.t, strings.Join(texts, " or "), func() error {
		shown := m.eval(`document.readyState === "complete" && !window.clicked ? document.body.innerText : ""`)
		for _, found = range texts {
			if strings.Contains(shown, found) {
				return nil
			}
		}
		return fmt.Errorf("the page says\n%s", m.eval("document.body.innerText"))
	})
	return found
}

// click clicks the link or button whose text starts with name, and so leaves the screen.
func (m *browserUser) click(name string) {
	m.t.Helper()
	var x, y float64
	testuser.Retry(m.t, "the button "+name, func() error {
		place := m.eval(fmt.Sprintf(`(() => {
			const fits = (e) => e.checkVisibility() && e.innerText.trim().startsWith(%q);
			const button = [...document.querySelectorAll("a, button")].find(fits);
			if (!button || window.clicked || document.readyState !== "complete") return "";
			button.scrollIntoView({ block: "center", behavior: "instant" });
			const box = button.getBoundingClientRect();
			return (box.x + box.width / 2) + " " + (box.y + box.height / 2);
		})()`, name))
		if _, err := fmt.Sscan(place, &x, &y); err != nil {
			return fmt.Errorf("the page says\n%s", m.eval("document.body.innerText"))
		}
		return nil
	})

	m.eval(`window.clicked = true; ""`)
	must(m.t, chromedp.Do(m.ctx, chromedp.MouseClickXY(x, y)))
	m.clicked++
}

// fill fills the fields of a screen, and goes from one to the next with Tab.
func (m *browserUser) fill(texts ...string) {
	m.t.Helper()
	m.eval(`document.querySelector("#field-0").focus(); ""`)
	must(m.t, chromedp.Do(m.ctx, chromedp.KeyEvent(strings.Join(texts, "\t"))))
	m.typed += len(texts)
}

// printPaper returns the text of the first paper on the screen. It counts as one click.
func (m *browserUser) printPaper() string {
	m.t.Helper()
	encoded := m.eval(`fetch(document.querySelector(".paper").href).then((reply) => reply.arrayBuffer()).then(
		(file) => btoa(Array.from(new Uint8Array(file), (b) => String.fromCharCode(b)).join("")))`)
	m.clicked++

	text, problems, status := testuser.New(m.t).Pipe(encoded, "sh", "-c", "base64 -d | pdftotext -layout - -")
	if status != 0 {
		m.t.Fatalf("printing: %s", problems)
	}
	return text
}

// checkEffort reports the clicks and the typed fields of a task, which must not be more than the limits.
func (m *browserUser) checkEffort(task string, clicks, fields int) {
	m.t.Helper()
	m.t.Logf("%s: %d clicks, %d typed fields", task, m.clicked, m.typed)
	if m.clicked > clicks || m.typed > fields {
		m.t.Errorf("%s may need %d clicks and %d fields", task, clicks, fields)
	}
	m.clicked = 0
	m.typed = 0
}

var (
	printedLine   = regexp.MustCompile(`\b\w{4}-\w{4}-\w{4}-\w{4}\b`)
	printedNumber = regexp.MustCompile(`\b(\d{3} ?\d{3})\s*$`)
)

// setUp goes from the welcome screen to the first backup on the disk "Backup". It returns the lines of the key.
func (m *browserUser) setUp() []string {
	m.t.Helper()
	m.click("Back up this computer")
	m.click("All my files")
	m.click("Backup")
	m.click("Print it")

	m.waitFor("The number at the bottom")
	sheet := m.printPaper()
	lines := printedLine.FindAllString(sheet, -1)
	number := printedNumber.FindStringSubmatch(sheet)
	if len(lines) != 4 || number == nil {
		m.t.Fatalf("the sheet says\n%s", sheet)
	}
	m.fill(lines[2], number[1])
	m.click("Check my sheet")

	// The setup stops before the overview only if it has a warning, which depends on the disk of the test machine.
	const overview = "Everything is backed up"
	if m.waitFor(overview, "coffer now runs automatically") != overview {
		m.click("Show my backups")
		m.waitFor(overview)
	}
	m.checkEffort("the setup", 7, 2)
	return lines
}

// recoverMachine goes from the welcome screen to the web UI of the recovered machine.
func (m *browserUser) recoverMachine(lines []string) {
	m.t.Helper()
	m.click("Get my files back")
	m.enterKey(lines)
	m.click("Put my files back")

	m.waitFor("Your files are back")
	m.click("Show my backups")
	m.waitFor("Where the copies are")
	m.checkEffort("the recovery", 6, 4)
}

// enterKey opens the backups with the recovery sheet.
func (m *browserUser) enterKey(lines []string) {
	m.t.Helper()
	m.click("My recovery sheet")
	m.waitFor("Line 4")
	m.fill(lines...)
	m.click("Open my backups")
	m.waitFor("Was the old computer stolen?")
	m.click("No, it was not stolen")
}
