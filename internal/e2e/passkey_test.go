package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/webauthn"
	"github.com/chromedp/chromedp"
)

// TestPasskey adds a passkey on the page. After a restart without a key on the disk, the
// passkey opens the backups, and they continue.
func TestPasskey(t *testing.T) {
	m := newMachine(t) // create it before the browser, which has a time limit: this may build the programs
	ctx := browse(t)
	do := func(steps ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(ctx, steps...); err != nil {
			t.Fatal(err)
		}
	}
	wait := func(expression string) {
		t.Helper()
		eventually(t, expression, 30*time.Second, func() bool {
			ok, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("!!("+expression+")"))
			return ok && err == nil
		})
	}
	page := func(path string) {
		t.Helper()
		link := strings.TrimSpace(m.must("coffer", "web", "--print"))
		do(chromedp.Navigate(link))
		wait(`location.pathname === "/" && document.querySelector("h1")`)
		base, _, _ := strings.Cut(link, "/login")
		do(chromedp.Navigate(base + path))
		wait(`document.querySelector("[data-passkey]")`)
	}
	m.write("src/letter.txt", "Dear Anna")
	m.setUp(m.path("up"), "")
	d := m.start("cofferd")
	answers(t, m)
	page("/settings")
	do(chromedp.SendKeys(chromedp.CSS("[data-passkey=add] input"), "blue key"), chromedp.Click(chromedp.CSS("[data-passkey=add] button")))
	wait(`document.querySelector("[data-credential]")`)
	if out := m.must("coffer", "key", "list"); !strings.Contains(out, "blue key") {
		t.Errorf("coffer key list does not show the passkey:\n%s", out)
	}
	d.stop()
	key := m.path(".local/state/coffer/backup.key")
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}

	m.start("cofferd")
	answers(t, m)
	if out, said, code := m.run("coffer", "backup"); code == 0 {
		t.Errorf("a backup without the key succeeds:\n%s%s", out, said)
	}
	page("/unlock")
	do(chromedp.Click(chromedp.CSS("[data-passkey=open] button")))
	wait(`location.pathname === "/"`)
	m.must("coffer", "backup")
	if _, err := os.Stat(key); err == nil {
		t.Error("the key is on the disk")
	}
}

// answers waits until the daemon of a machine answers.
func answers(t *testing.T, m *machine) {
	t.Helper()
	eventually(t, "the page of the daemon", 30*time.Second, func() bool {
		_, _, code := m.run("coffer", "web", "--print")
		return code == 0
	})
}

// browse starts a Chromium with a security key that has PRF.
func browse(t *testing.T) context.Context {
	t.Helper()
	opts := []chromedp.ExecAllocatorOption{chromedp.Headless, chromedp.NoSandbox, chromedp.DisableGPU, chromedp.NoFirstRun, chromedp.NoDefaultBrowserCheck,
		chromedp.UserDataDir(filepath.Join(t.TempDir(), "browser"))}
	for _, name := range []string{"disable-quic", "disable-background-networking", "disable-component-update", "disable-sync", "disable-dev-shm-usage"} {
		opts = append(opts, chromedp.Flag(name, true))
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, opts...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx, chromedp.Navigate("about:blank")); err != nil {
		t.Fatal(err)
	}
	_, err := chromedp.Call(ctx, webauthn.Enable, webauthn.EnableParams{})
	if err == nil {
		_, err = chromedp.Call(ctx, webauthn.AddVirtualAuthenticator, webauthn.AddVirtualAuthenticatorParams{Options: &webauthn.VirtualAuthenticatorOptions{
			Protocol: webauthn.AuthenticatorProtocolCtap2, Ctap2version: webauthn.Ctap2versionCtap21, Transport: webauthn.AuthenticatorTransportUsb,
			HasResidentKey: true, HasUserVerification: true, IsUserVerified: true, HasPrf: true, AutomaticPresenceSimulation: true,
		}})
	}
	if err != nil {
		t.Fatal(err)
	}
	return ctx
}
