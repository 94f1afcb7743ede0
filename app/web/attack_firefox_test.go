package web

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"coffer/test/testfiles"
	"coffer/test/testfirefox"
	"coffer/test/testuser"
)

func TestAttacksInFirefox(t *testing.T) {
	tab := testfirefox.Start(t)
	testfiles.Must(t, tab.Resize(1280, 900))
	testAttacks(t, func(t *testing.T) browser { return firefox{t, tab} })
}

func TestWizardInFirefox(t *testing.T) { testWizard(t, newFirefox(t)) }

func TestSetupAndRecoveryInFirefox(t *testing.T) {
	testSetupAndRecovery(t, newFirefox(t))
}

func newFirefox(t *testing.T) firefox {
	tab := testfirefox.Start(t)
	testfiles.Must(t, tab.Resize(960, 800))
	return firefox{t, tab}
}

// firefox is a [fullBrowser].
type firefox struct {
	t   *testing.T
	tab *testfirefox.Tab
}

func (f firefox) navigate(address string) { _ = f.tab.Navigate(address) }

func (f firefox) wait(expression string) {
	f.t.Helper()
	testuser.Retry(f.t, expression, func() error {
		got, err := f.tab.Evaluate("String(!!(" + expression + "))")
		if got == "true" {
			return nil
		}
		text, _ := f.tab.Evaluate("document.body.innerText")
		return fmt.Errorf("%v; the page says:\n%s", err, text)
	})
}

func (f firefox) click(selector string) {
	f.t.Helper()
	element := fmt.Sprintf("document.querySelector(%q)", selector)
	f.wait(element)

	// The element moves when a style sheet arrives.
	f.wait(`[...document.querySelectorAll("link[rel=stylesheet]")].every(link => link.sheet)`)
	middle, err := f.tab.Evaluate(`{
		const at = ` + element + `.getBoundingClientRect();
		[at.x + at.width / 2, at.y + at.height / 2].map(Math.round).join(" ");
	}`)
	testfiles.Must(f.t, err)

	var x, y int
	_, err = fmt.Sscan(middle, &x, &y)
	testfiles.Must(f.t, err)
	testfiles.Must(f.t, f.tab.Click(x, y))
}

func (f firefox) keys(text string) {
	f.t.Helper()
	testfiles.Must(f.t, f.tab.Type(text))
}

func (f firefox) shiftTab() {
	f.t.Helper()
	testfiles.Must(f.t, f.tab.ShiftTab())
}

func (f firefox) value(expression string) string {
	f.t.Helper()
	got, err := f.tab.Evaluate(expression)
	testfiles.Must(f.t, err)
	return got
}

func (f firefox) inspect(name string, check func()) {
	f.t.Helper()
	check()
	if dir := os.Getenv("COFFER_SCREENSHOTS"); dir != "" {
		png, err := f.tab.Screenshot()
		testfiles.Must(f.t, err)
		testfiles.Must(f.t, os.WriteFile(filepath.Join(dir, name+"-firefox.png"), png, 0o600))
	}
}

func (f firefox) waitForPDF() {
	f.t.Helper()
	f.wait(`document.querySelector(".textLayer").innerText.includes("coffer")`)
	f.inspect("wizard-pdf", func() {})
}
