package web

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"image/png"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"codeberg.org/go-pdf/fpdf"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"go.uber.org/zap"

	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/keyring"
	"coffer/seal"
	"coffer/test/testaxe"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// fullBrowser is a [browser] with a keyboard.
type fullBrowser interface {
	browser
	keys(text string) // "\t" and "\r" are Tab and Enter
	shiftTab()
	value(expression string) string

	// inspect checks the layout of the screen, and calls check for each viewport. It may save pictures with a name.
	inspect(name string, check func())

	// waitForPDF waits until the viewer for PDF files shows the document that the tab has loaded.
	waitForPDF()
}

func (tb *tab) keys(text string)               { tb.do(chromedp.KeyEvent(text)) }
func (tb *tab) shiftTab()                      { tb.do(chromedp.KeyEvent("\t", chromedp.KeyModifiers(kb.ModifierShift))) }
func (tb *tab) value(expression string) string { return eval[string](tb, expression) }

func (tb *tab) inspect(name string, check func()) {
	tb.t.Helper()
	looks := []viewport{{"dark", 375}, {"light", 1280}}
	if os.Getenv("COFFER_SCREENSHOTS") != "" {
		looks = append([]viewport{{"light", 375}, {"dark", 1280}}, looks...)
	}
	for _, l := range looks {
		tb.checkFits(l, name)
		check()
	}
}

// The viewer is an extension of Chromium, so only a picture shows its content: white paper on a dark ground.
func (tb *tab) waitForPDF() {
	tb.t.Helper()
	tb.wait(`document.contentType === "application/pdf"`)
	testuser.Retry(tb.t, "the viewer", func() error {
		// A picture of the whole page would resize the viewer, which then begins again.
		shot, err := chromedp.Run(tb.ctx, chromedp.CaptureScreenshot())
		if err != nil {
			return err
		}
		picture, err := png.Decode(bytes.NewReader(shot))
		if err != nil {
			return err
		}

		var paper int
		size := picture.Bounds().Size()
		for x := range size.X {
			if red, _, _, _ := picture.At(x, size.Y*3/4).RGBA(); red == 0xffff {
				paper++
			}
		}
		if paper < size.X/4 || paper == size.X {
			return fmt.Errorf("%d of %d pixels are white", paper, size.X)
		}
		return nil
	})
}

// keyboardUser uses the wizard with the keyboard alone.
type keyboardUser struct {
	fullBrowser
	t      *testing.T
	prefix string // of the pictures
	clicks int    // that a mouse would have needed
}

func newKeyboardUser(t *testing.T, b fullBrowser, prefix string) *keyboardUser {
	return &keyboardUser{fullBrowser: b, t: t, prefix: prefix}
}

// waitForScreen waits for a screen that contains a text. Unless name is "", axe-core must find nothing there.
// Running work may contain the text of the next screen, and may end at any time. So it counts only if name is "work".
func (u *keyboardUser) waitForScreen(name, text string) {
	u.t.Helper()
	u.wait(fmt.Sprintf(`document.readyState === "complete" && !window.before && document.body.innerText.includes(%q) &&
		document.activeElement.matches("main *") && !!document.getElementById("work") === %t`, text, name == "work"))
	if name == "" {
		return
	}

	u.inspect(u.prefix+"-"+name, func() { testaxe.Check(u.t, name, u.value) })
}

// goTo presses Tab, or Shift and Tab, until the focus is on the control whose name begins with a text.
func (u *keyboardUser) goTo(name string) {
	u.t.Helper()
	where := fmt.Sprintf(`{
		const named = (e) => (e.ariaLabel ?? (e.labels?.[0] ?? e).innerText).trim().startsWith(%q);
		const control = [...document.querySelectorAll("a, button:not([hidden]), input, summary")].find(named);
		const isAbove = control && document.activeElement.compareDocumentPosition(control) & Node.DOCUMENT_POSITION_PRECEDING;
		control === document.activeElement ? "here" : isAbove ? "above" : "below";
	}`, name)
	for range 40 {
		switch u.value(where) {
		case "here":
			return
		case "above":
			u.shiftTab()
		default:
			u.keys("\t")
		}
	}
	u.t.Fatalf("the Tab key does not reach %q in\n%s", name, u.value("document.body.innerText"))
}

// send types a text that ends with Enter, and so leaves the screen.
func (u *keyboardUser) send(text string) {
	u.value(`window.before = true; ""`)
	u.keys(text + "\r")
	u.clicks++
}

// takeSuggestion checks that the screen has one suggestion, which begins with name, and chooses it.
func (u *keyboardUser) takeSuggestion(name string) {
	u.t.Helper()
	got := u.value(`[...document.querySelectorAll("main .primary")].map((e) => e.innerText.trim()).join("|")`)
	if !strings.HasPrefix(got, name) || strings.Contains(got, "|") {
		u.t.Fatalf("the suggestion is %q, want %q", got, name)
	}
	u.choose(name)
}

// checkClicks checks the number of clicks since the last call.
func (u *keyboardUser) checkClicks(task string, limit int) {
	u.t.Helper()
	if u.clicks > limit {
		u.t.Errorf("%s needs %d clicks, want at most %d", task, u.clicks, limit)
	}
	u.clicks = 0
}

func (u *keyboardUser) choose(name string) {
	u.t.Helper()
	u.goTo(name)
	u.send("")
}

// paste pastes a text into the field with the focus.
func (u *keyboardUser) paste(text string) {
	u.value(fmt.Sprintf(`{
		const paste = new Event("paste", { bubbles: true, cancelable: true });
		paste.clipboardData = { getData: () => %q };
		document.activeElement.dispatchEvent(paste);
		"";
	}`, text))
}

// download returns the file behind a link.
func (u *keyboardUser) download(selector string) string {
	u.t.Helper()
	u.value(fmt.Sprintf(`fetch(document.querySelector(%q).href).then((reply) => reply.arrayBuffer()).then((file) => {
		window.loaded = btoa(Array.from(new Uint8Array(file), (b) => String.fromCharCode(b)).join(""));
	}); ""`, selector))
	u.wait(`window.loaded`)
	u.clicks++
	file, err := base64.StdEncoding.DecodeString(u.value("loaded"))
	testfiles.Must(u.t, err)
	return string(file)
}

// tour is a flow with each kind of screen.
type tour struct {
	key     seal.Key
	plugged atomic.Bool
	copied  chan struct{}
	folders ask.Answer
	target  ask.Answer
}

func (tr *tour) targetChoices() []ask.Choice {
	all := []ask.Choice{{Name: "Plug in a USB disk", Detail: "It will appear here.", Icon: "disk"}}
	if tr.plugged.Load() {
		all = []ask.Choice{
			{Value: "a", Name: "Elements", Icon: "disk", Used: 60e9, Need: 212e9, Size: 1e12, Suggested: true},
			{Value: "b", Name: "STICK", Detail: "5.5 GB free", Warning: "too small", Icon: "disk", Used: 10, Size: 16},
		}
	}
	return append(all,
		ask.Choice{Value: "bucket", Name: "Online storage (S3 bucket)", Icon: "cloud", Folded: true},
		ask.Choice{Value: "folder", Name: "A folder", Icon: "folder", Folded: true})
}

func (tr *tour) run(ctx context.Context, f ask.Frontend) error {
	step := func(name string, answer *ask.Answer, questions ...ask.Question) ask.Step {
		return ask.Step{Name: name, Run: func(ctx context.Context) (err error) {
			for _, q := range questions {
				if *answer, err = ask.Ask(ctx, f, q); err != nil {
					return err
				}
			}
			return nil
		}}
	}

	pdf, err := samplePDF()
	if err != nil {
		return err
	}
	paper := ask.Question{Title: "Print the sheet", Papers: []ask.Paper{{Name: "Recovery sheet", PDF: pdf}}}
	paper.Fields = []ask.Field{{Label: "Password", Kind: ask.Hidden}}
	write := ask.Question{Title: "Write these four lines on paper", Text: "Do not take a photo.", Button: "I have written them"}
	again := ask.Question{Title: "Type the four lines"}
	for i, line := range keyring.Paper(tr.key) {
		label := fmt.Sprint("Line ", i+1)
		write.Secret = append(write.Secret, ask.Line{Label: label, Text: line})
		again.Fields = append(again.Fields, ask.Field{Label: label, Kind: ask.Code, Check: func(typed string) error {
			if typed != line {
				return errors.New("this line has a typo")
			}
			return nil
		}})
	}

	err = ask.Steps(ctx,
		step("Files", &tr.folders, ask.Question{Title: "Which folders?", Fields: []ask.Field{{Label: "Folder", Kind: ask.Folders}}}),
		step("Backup disk", &tr.target,
			ask.Question{Title: "Where should the backups go?", Text: "Your files need 212 GB.", Choices: tr.targetChoices, More: "Somewhere else"},
			ask.Question{Title: "A folder", Fields: []ask.Field{{Label: "Folder", Kind: ask.Folder}}}),
		step("Recovery sheet", new(ask.Answer), paper, write, again))
	if err != nil {
		return err
	}

	f.Tell(ask.Message{Tone: ask.Warning, Text: "\"STICK\" has 5.5 GB free, but your files take 90 GB, so they may not fit.", Hint: advice.Say("You can exclude some files, or add a larger disk.")})
	f.Progress(ask.Work{What: "Restoring", Detail: "1,200 of 5,000 files, 21 GB of 90 GB", Done: 21, All: 90})
	select {
	case <-tr.copied:
	case <-ctx.Done():
	}
	f.Tell(ask.Message{Tone: ask.Done, Text: "coffer now runs automatically, even after a restart.", Hint: advice.Say("The first backup starts now.")})
	return nil
}

func TestWizardInChromium(t *testing.T) {
	testWizard(t, newTab(t))
}

// testWizard goes through each kind of screen with the keyboard, and then leaves for the web UI of another process.
func testWizard(t *testing.T, b fullBrowser) {
	s := emptySite(t)
	for _, name := range []string{"Documents/letter", "Music/song", "Pictures/2019/photo"} {
		s.write(name, "")
	}

	o := &tour{key: seal.NewKey(), copied: make(chan struct{})}
	results := make(chan error, 3)
	results <- errors.New("the disk does not answer")
	results <- ask.ErrIncomplete
	port := newPort(t)
	setup := NewStandalone(t.Context(), StandaloneConfig{
		Port:  port.number(),
		Log:   zap.NewNop(),
		Leave: func(context.Context) (string, error) { return s.NewLoginURL(), nil },
		Flow: func(ctx context.Context, f ask.Frontend) error {
			if len(results) == 0 {
				return o.run(ctx, f)
			}
			f.Tell(ask.Message{Tone: ask.Warning, Text: "3 files could not be restored."})
			return <-results
		},
	})
	port.giveTo(setup.ServeHTTP)

	p := newKeyboardUser(t, b, "wizard")
	p.navigate(setup.NewLoginURL())
	p.waitForScreen("failed", "The disk does not answer.")
	p.choose("Start again")
	p.waitForScreen("gaps", "Not finished")
	const secondClick = `String(leave.dispatchEvent(new MouseEvent("click", { detail: 2, bubbles: true, cancelable: true })))`
	if p.value(secondClick) != "false" {
		t.Fatal("a double click has pressed a button of the next screen")
	}
	p.choose("Start again")
	p.waitForScreen("", "Which folders?")
	p.choose("Cancel")
	p.waitForScreen("stopped", "Stopped")
	p.choose("Start again")

	p.waitForScreen("", "Which folders?")
	p.goTo("Documents")
	p.keys(" ")
	p.choose("Look inside Pictures")
	p.waitForScreen("", "2019")
	p.goTo("2019")
	p.keys(" ")
	p.waitForScreen("folders", "Also chosen")
	p.send("")

	// A disk appears, but the section stays open and keeps the focus.
	p.waitForScreen("no-disk", "Plug in a USB disk")
	p.goTo("Somewhere else")
	p.keys("\r")
	p.goTo("A folder")
	o.plugged.Store(true)
	p.waitForScreen("disks", "STICK")
	p.send("")
	p.waitForScreen("starts", "All other folders")
	p.choose("Home")
	p.waitForScreen("", "Make a new folder here")
	p.goTo("Make a new folder")
	p.keys("\r\tCopies")
	p.waitForScreen("folder", "Make it")
	p.send("")
	p.waitForScreen("", "no other folders")
	p.choose("Continue")

	p.waitForScreen("paper", "delete it after printing")
	p.goTo("Recovery sheet")
	screen := p.value("location.href")
	p.navigate(p.value("document.activeElement.href"))
	p.waitForPDF()
	p.navigate(screen)
	p.waitForScreen("", "Print the sheet")
	p.goTo("Show what I type")
	p.keys("\r")
	p.wait(`document.getElementById("field-0").type === "text"`)
	p.wait(`dispatchEvent(new KeyboardEvent("keydown", {modifierCapsLock: true})) && document.body.innerText.includes("Caps Lock is on")`)
	p.goTo("Password")
	p.send("secret")

	lines := keyring.Paper(o.key)
	p.waitForScreen("secret", lines[3])
	p.choose("I have written them")
	p.waitForScreen("", "Type the four lines")
	p.send(lines[0] + "\r" + lines[1] + "\rtypo\r" + lines[3])
	p.waitForScreen("mistake", "This line has a typo.")
	p.wait(`document.activeElement.value === "typo"`)
	p.goTo("Line 1")
	p.paste("COFFER:" + strings.Repeat("A", 48) + strings.Repeat("B", 16))
	p.wait(`document.getElementById("field-3").value === "B".repeat(16)`)
	p.goTo("Line 1")
	p.paste(strings.Join(lines[:], "\r\n") + "\n")
	p.send("")

	p.waitForScreen("work", "1,200 of 5,000")
	close(o.copied)
	p.waitForScreen("done", "The first backup starts now.")
	if got, want := fmt.Sprint(o.folders, o.target), fmt.Sprint(
		[]string{s.home("Pictures/2019"), s.home("Documents")}, []string{s.home("Copies")}); got != want {
		t.Errorf("the flow has got %s, want %s", got, want)
	}

	p.choose("Show my backups")
	p.waitForScreen("overview", "Everything is backed up")
	testfiles.Must(t, setup.Wait())

	// "Only look at my backups" needs no further click.
	visit := NewStandalone(t.Context(), StandaloneConfig{
		Port:  port.number(),
		Log:   zap.NewNop(),
		Leave: func(context.Context) (string, error) { return s.NewLoginURL(), nil },
		Flow:  func(context.Context, ask.Frontend) error { return ask.ErrRedirect },
	})
	port.giveTo(visit.ServeHTTP)
	p.navigate("about:blank")
	p.navigate(visit.NewLoginURL())
	p.waitForScreen("", "Everything is backed up")
}

func samplePDF() ([]byte, error) {
	pdf := fpdf.New("P", "mm", "A4", "")
	pdf.AddPage()
	pdf.SetFont("Helvetica", "B", 20)
	pdf.Text(20, 30, "coffer recovery sheet")

	var file bytes.Buffer
	err := pdf.Output(&file)
	return file.Bytes(), err
}
