package web

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"coffer/test/need"
	"coffer/test/testuser"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// tab is a page in a real Chromium. Errors in its console and violations of the policy fail the test.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu       sync.Mutex
	problems []string
	expected bool // problems do not fail the test
}

// newTab starts a new browser. It needs the Debian package chromium.
func newTab(t *testing.T) *tab {
	t.Helper()
	need.Programs(t, "chromium")
	opts := []chromedp.ExecAllocatorOption{
		chromedp.Headless, chromedp.NoSandbox, chromedp.DisableGPU, chromedp.NoFirstRun, chromedp.NoDefaultBrowserCheck,
		chromedp.WindowSize(1280, 900),
	}
	for _, name := range []string{
		"disable-quic", "disable-background-networking", "disable-component-update", "disable-sync", "disable-dev-shm-usage",
		"hide-scrollbars", "allow-pre-commit-input",
	} {
		opts = append(opts, chromedp.Flag(name, true))
	}
	base, cancel := context.WithTimeout(context.Background(), 15*time.Minute) // a busy machine needs five
	t.Cleanup(cancel)
	alloc, cancel := chromedp.NewExecAllocator(base, opts...)
	t.Cleanup(cancel)
	ctx, cancel := chromedp.NewContext(alloc)
	t.Cleanup(cancel)
	b := &tab{t: t, ctx: ctx}
	b.do(chromedp.Navigate("about:blank"))
	messages := chromedp.Console(ctx)
	go func() {
		for m, err := range messages {
			// When the test has ended, its servers stop in the middle of their event streams.
			if err != nil || t.Context().Err() != nil {
				return
			}
			if m.Type == chromedp.ConsoleError || m.Type == chromedp.ConsoleException || m.Type == chromedp.ConsoleWarning || m.Source == "security" {
				b.mu.Lock()
				b.problems = append(b.problems, fmt.Sprintf("%s %s (%s)", m.Type, m.Text, m.URL))
				b.mu.Unlock()
			}
		}
	}()
	t.Cleanup(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.expected {
			return
		}
		for _, p := range b.problems {
			t.Errorf("the browser complains: %s", p)
		}
	})
	return b
}

// expectErrors is for tests in which requests fail.
func (tb *tab) expectErrors() {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	tb.expected = true
}

func (tb *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	tb.t.Helper()
	if err := chromedp.Do(tb.ctx, steps...); err != nil {
		tb.t.Fatal(err)
	}
}

// eval runs an expression in the page.
func eval[T any](b *tab, expression string) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		b.t.Fatalf("%s: %v", expression, err)
	}
	return v
}

// wait waits until an expression is true. During a navigation, the browser returns an error, so it
// asks again.
func (tb *tab) wait(expression string) {
	tb.t.Helper()
	testuser.Retry(tb.t, expression, func() error {
		ok, err := chromedp.Run(tb.ctx, chromedp.Evaluate[bool]("!!("+expression+")"))
		if ok {
			return nil
		}
		text, _ := chromedp.Run(tb.ctx, chromedp.Evaluate[string]("document.body.innerText"))
		return fmt.Errorf("%v; the page says:\n%s", err, text)
	})
}

// click clicks the middle of an element once it is visible. [chromedp.Click] fails if the page finishes loading
// meanwhile, because that invalidates the IDs of all nodes.
func (tb *tab) click(selector string) {
	tb.t.Helper()
	element := fmt.Sprintf("document.querySelector(%q)", selector)
	scriptsHaveRun := `performance.getEntriesByType("navigation")[0].domContentLoadedEventEnd`
	tb.wait(scriptsHaveRun + " && " + element + "?.checkVisibility()")
	middle := eval[[2]float64](tb, `{
		const element = `+element+`;
		element.scrollIntoViewIfNeeded();
		const at = element.getClientRects()[0];
		[at.x + at.width / 2, at.y + at.height / 2];
	}`)
	tb.do(chromedp.MouseClickXY(middle[0], middle[1]))
}

// press clicks a button of a form, and waits for the page that it leads to.
func (tb *tab) press(selector string) {
	tb.t.Helper()
	eval[bool](tb, "window.before = true")
	tb.click(selector)
	tb.wait(`!window.before && document.readyState === "complete" && innerWidth > 0`)
}

// enter moves to a control with the Tab key, and presses Enter.
func (tb *tab) enter(text string) {
	tb.t.Helper()
	tb.wait(`document.readyState === "complete"`)
	for range 50 {
		tb.do(chromedp.KeyEvent("\t"))
		if eval[string](tb, "document.activeElement.innerText || ''") == text {
			tb.do(chromedp.KeyEvent("\r"))
			return
		}
	}
	tb.t.Fatalf("the Tab key does not reach %q", text)
}

// scheme simulates a system that prefers "dark" or "light" colours.
func (tb *tab) scheme(name string) {
	tb.t.Helper()
	_, err := chromedp.Call(tb.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: name}, {Name: "prefers-reduced-motion", Value: "reduce"}}})
	if err != nil {
		tb.t.Fatal(err)
	}
}

// screenshot saves a picture of the page if COFFER_SCREENSHOTS names a folder.
func (tb *tab) screenshot(name string) {
	tb.t.Helper()
	dir := os.Getenv("COFFER_SCREENSHOTS")
	if dir == "" {
		return
	}
	png, err := chromedp.Run(tb.ctx, chromedp.FullScreenshot(100))
	if err != nil {
		tb.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, name+".png"), png, 0o600); err != nil {
		tb.t.Fatal(err)
	}
}
