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

// mouse is a person who uses the page with a mouse, and types only what is on her papers.
type mouse struct {
	t   *testing.T
	ctx context.Context

	clicked int // since the last count
	typed   int // fields
}

// eval returns the text that an expression or its promise has, or "" while the page changes.
func (m *mouse) eval(expression string) string {
	await := func(p *runtime.EvaluateParams) { p.AwaitPromise = new(true) }
	text, _ := chromedp.Run(m.ctx, chromedp.Evaluate[string](expression, await))
	must(m.t, m.ctx.Err()) // retrying is pointless once the browser has ended
	return text
}

func (m *mouse) opens(link string) {
	// The script of the page may interrupt the navigation.
	_ = chromedp.Do(m.ctx, chromedp.Navigate(link))
}

// sees waits until the page shows one of the texts, after the last click, and returns that text.
func (m *mouse) sees(texts ...string) (found string) {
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

// clicks clicks the link or button whose text begins with name, and so leaves the screen.
func (m *mouse) clicks(name string) {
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

// types fills the fields of a screen, and goes from one to the next with Tab.
func (m *mouse) types(texts ...string) {
	m.t.Helper()
	m.eval(`document.querySelector("#field-0").focus(); ""`)
	must(m.t, chromedp.Do(m.ctx, chromedp.KeyEvent(strings.Join(texts, "\t"))))
	m.typed += len(texts)
}

// prints returns the text of the first paper on the screen. It counts as one click.
func (m *mouse) prints() string {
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

// count reports the clicks and the typed fields of a task, which must not be more than the limits.
func (m *mouse) count(task string, clicks, fields int) {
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

// setsUp goes from the welcome screen to the first backup on the disk "Backup". It returns the lines of the key.
func (m *mouse) setsUp() []string {
	m.t.Helper()
	m.clicks("Back up this computer")
	m.clicks("All my files")
	m.clicks("Backup")
	m.clicks("Print it")

	m.sees("The number at the bottom")
	sheet := m.prints()
	lines := printedLine.FindAllString(sheet, -1)
	number := printedNumber.FindStringSubmatch(sheet)
	if len(lines) != 4 || number == nil {
		m.t.Fatalf("the sheet says\n%s", sheet)
	}
	m.types(lines[2], number[1])
	m.clicks("Check my sheet")

	// The setup stops before the overview only if it has a warning, which depends on the disk of the test machine.
	const overview = "Everything is backed up"
	if m.sees(overview, "coffer now runs automatically") != overview {
		m.clicks("Show my backups")
		m.sees(overview)
	}
	m.count("the setup", 7, 2)
	return lines
}

// recovers goes from the welcome screen to the page of the recovered computer.
func (m *mouse) recovers(lines []string) {
	m.t.Helper()
	m.clicks("Get my files back")
	m.entersKey(lines)
	m.clicks("Put my files back")

	m.sees("Your files are back")
	m.clicks("Show my backups")
	m.sees("Where the copies are")
	m.count("the recovery", 6, 4)
}

// entersKey opens the backups with the recovery sheet.
func (m *mouse) entersKey(lines []string) {
	m.t.Helper()
	m.clicks("My recovery sheet")
	m.sees("Line 4")
	m.types(lines...)
	m.clicks("Open my backups")
	m.sees("Was the old computer stolen?")
	m.clicks("No, it was not stolen")
}
