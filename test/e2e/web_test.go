package e2e

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"coffer/test/need"
)

// webClient returns a function that sends requests to the web UI at a link from "coffer web", and the form for /login.
func webClient(t *testing.T, link string) (ask func(string, url.Values) (int, string), login url.Values) {
	t.Helper()
	u, err := url.Parse(strings.TrimSpace(link))
	must(t, err)
	jar, err := cookiejar.New(nil)
	must(t, err)
	c := &http.Client{Jar: jar, Timeout: time.Minute, Transport: &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) { // some resolvers do not know the host
			return new(net.Dialer).DialContext(ctx, network, "127.0.0.1:"+u.Port())
		},
	}}
	t.Cleanup(c.CloseIdleConnections)
	base := "http://" + u.Host
	ask = func(path string, form url.Values) (status int, page string) {
		t.Helper()
		method, body := http.MethodGet, io.Reader(nil)
		if form != nil {
			method, body = http.MethodPost, strings.NewReader(form.Encode())
		}
		r, err := http.NewRequestWithContext(t.Context(), method, base+path, body)
		must(t, err)
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		resp, err := c.Do(r)
		must(t, err)
		defer resp.Body.Close()
		if path == "/login" {
			base = strings.TrimSuffix(resp.Request.URL.String(), "/")
		}
		text, err := io.ReadAll(resp.Body)
		must(t, err)
		return resp.StatusCode, string(text)
	}
	return ask, url.Values{"token": {u.Fragment}}
}

// openWebViews opens the views of the web UI with a link from "coffer web".
func openWebViews(t *testing.T, link, name string) {
	t.Helper()
	request, login := webClient(t, link)
	ask := func(path string, form url.Values, words ...string) {
		t.Helper()
		status, page := request(path, form)
		if status >= 400 {
			t.Errorf("%s: status %d\n%s", path, status, page)
		}
		for _, w := range words {
			if !strings.Contains(page, w) {
				t.Errorf("%s: %q is not there:\n%s", path, w, page)
			}
		}
	}
	ask("/login", login, "Everything is backed up")
	ask("/settings", nil, "Recovery sheet", "Password")
	ask("/files?find="+name, nil, name+".txt")
}

// startChromium starts a Chromium.
func startChromium(t *testing.T, more ...chromedp.ExecAllocatorOption) context.Context {
	t.Helper()
	need.Programs(t, "chromium")
	opts := []chromedp.ExecAllocatorOption{chromedp.Headless, chromedp.NoSandbox, chromedp.DisableGPU, chromedp.NoFirstRun, chromedp.NoDefaultBrowserCheck}
	for _, name := range []string{
		"disable-quic", "disable-background-networking", "disable-component-update", "disable-sync", "disable-dev-shm-usage",
		"allow-pre-commit-input",
	} {
		opts = append(opts, chromedp.Flag(name, true))
	}

	// The limit only ends a browser that hangs. It spans the whole test, which is long under Wine on a busy machine.
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, append(opts, more...)...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	must(t, chromedp.Do(ctx, chromedp.Navigate("about:blank")))
	return ctx
}
