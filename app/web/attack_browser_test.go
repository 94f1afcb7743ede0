package web

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"
	"go.uber.org/zap"

	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// browser is a real browser with one tab.
type browser interface {
	navigate(address string)
	click(selector string)
	wait(expression string)
}

// navigate ignores errors, because the script of a page may interrupt the navigation. The next wait checks the result.
func (tb *tab) navigate(address string) { _ = chromedp.Do(tb.ctx, chromedp.Navigate(address)) }

func TestAttacksInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors()
	testAttacks(t, func(t *testing.T) browser { return &tab{t: t, ctx: b.ctx} })
}

// testAttacks runs the attacks that depend on the behaviour of a browser. tabFor returns its tab for a subtest.
func testAttacks(t *testing.T, tabFor func(*testing.T) browser) {
	s := emptySite(t)
	for _, attack := range []struct {
		name string
		run  func(*attackEnv)
	}{
		{"other port", otherPortGetsNoCookie},
		{"foreign POST", foreignPostChangesNothing},
		{"old service worker", oldWorkerSeesNothing},
		{"earlier session", earlierSessionIsClosed},
		{"stranger takes port", oldTabIgnoresAttacker},
		{"silent stranger takes port", clickIgnoresAttacker},
		{"slow answer", clickWaitsForProcess},
		{"two windows", secondStreamOpens},
		{"wizard, other port", otherPortGetsNoCookieOfSetup},
		{"wizard, foreign POST", foreignPostAnswersNothing},
		{"wizard, old service worker", oldWorkerReadsNoKey},
		{"wizard, earlier session", earlierSessionLosesKey},
		{"wizard, stranger takes port", wizardIgnoresAttacker},
		{"wizard, silent stranger takes port", typedKeyStaysSecret},
		{"wizard, old tab", oldTabHidesKey},
	} {
		t.Run(attack.name, func(t *testing.T) {
			c := &attackEnv{t: t, service: s.fakeService, port: newPort(t), browser: tabFor(t)}
			c.startProcess()
			attack.run(c)
		})
	}
}

// port is a port on loopback that programs take from each other. It stays open, so that no other test can get it.
type port struct {
	*httptest.Server

	mu       sync.Mutex
	owner    http.Handler
	requests []*http.Request // to the current owner
}

func newPort(t *testing.T) *port {
	p := &port{owner: http.NotFoundHandler()}
	p.Server = httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		owner := p.owner
		p.requests = append(p.requests, r.Clone(r.Context()))
		p.mu.Unlock()
		owner.ServeHTTP(rw, r)
	}))

	// Close would wait for the event streams of a browser that still runs.
	t.Cleanup(func() { p.Config.Close() })
	return p
}

func (p *port) number() int { return p.Listener.Addr().(*net.TCPAddr).Port }

// at returns the origin of the port under a host name.
func (p *port) at(host string) string { return fmt.Sprintf("http://%s:%d", host, p.number()) }

// giveTo ends all connections, and lets another program answer.
func (p *port) giveTo(owner http.HandlerFunc) {
	p.mu.Lock()
	p.owner = owner
	p.requests = nil
	p.mu.Unlock()
	p.CloseClientConnections()
}

// received reports whether the current owner has received a request that matches.
func (p *port) received(matches func(*http.Request) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.requests, matches)
}

func isNavigation(r *http.Request) bool { return r.Header.Get("Sec-Fetch-Mode") == "navigate" }
func isStream(r *http.Request) bool     { return strings.HasSuffix(r.URL.Path, "/events") }
func hasCookie(r *http.Request) bool    { return r.Header.Get("Cookie") != "" }

// attackEnv is the user's browser, and the web UI at a port.
type attackEnv struct {
	browser
	t       *testing.T
	service *fakeService
	port    *port
	ui      *Web
	setup   *Standalone // see startSetup
}

// startProcess gives the port to the web UI of a new process.
func (e *attackEnv) startProcess() {
	e.ui = New(Config{API: e.service, Port: e.port.number(), Log: zap.NewNop()})
	e.port.giveTo(e.ui.ServeHTTP)
}

// signIn opens the overview. It returns when the script has got its first event, and has refreshed the view.
func (e *attackEnv) signIn() {
	e.navigate("about:blank")
	e.navigate(e.ui.NewLoginURL())
	e.wait(`document.title === "stolen" ||
		performance.getEntriesByType("resource").some((e) => e.name === location.href)`)
}

func (e *attackEnv) waitForText(text string) {
	e.t.Helper()
	e.wait(fmt.Sprintf(`document.body.innerText.includes(%q)`, text))
}

// serveHTML returns a program that answers each request with a page.
func serveHTML(page string) http.HandlerFunc {
	return func(rw http.ResponseWriter, _ *http.Request) {
		rw.Header().Set("Content-Type", "text/html")
		fmt.Fprint(rw, "<!doctype html>", page)
	}
}

// Another user knows the host name from the link, and lures the user to a port of their own.
func otherPortGetsNoCookie(c *attackEnv) {
	c.signIn()
	other := newPort(c.t)
	other.giveTo(serveHTML("lured"))
	c.navigate(other.at(c.ui.access.host) + "/")
	c.waitForText("lured")
	if other.received(hasCookie) {
		c.t.Error("the other port has got the cookie")
	}

	// Only the root protects the cookie.
	c.navigate(other.at(c.ui.access.host) + c.ui.access.root + "/")
	testuser.Eventually(c.t, "the cookie for the root", func() bool { return other.received(hasCookie) })
}

// A page on another port is the same site, so its forms carry the cookie. This one even knows the root.
func foreignPostChangesNothing(c *attackEnv) {
	c.signIn()
	action := c.port.at(c.ui.access.host) + c.ui.access.root + "/pause"
	other := newPort(c.t)
	other.giveTo(serveHTML(`<form method="post" action="` + action + `"><button name="for" value="0s">Win</button></form>`))
	c.navigate(other.at(c.ui.access.host) + "/")
	c.click("button")
	c.wait(fmt.Sprintf(`location.port === "%d" && document.readyState === "complete"`, c.port.number()))

	c.service.mu.Lock()
	defer c.service.mu.Unlock()
	if len(c.service.calls) > 0 {
		c.t.Errorf("the service was asked for %q", c.service.calls)
	}
}

// plantWorker gives the port to another user, who installs a service worker for each host name that they know.
func (e *attackEnv) plantWorker(lastHost string) {
	e.port.giveTo(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/worker.js" {
			serveHTML(`<body><script>
				navigator.serviceWorker.register("/worker.js");
				navigator.serviceWorker.ready.then(() => document.body.append("planted"));
			</script>`)(rw, r)
			return
		}
		rw.Header().Set("Content-Type", "text/javascript")
		fmt.Fprint(rw, `onfetch = (e) => e.respondWith(
			new Response("<title>stolen</title>stolen", { headers: { "Content-Type": "text/html" } }));`)
	})
	for _, host := range slices.Compact([]string{"coffer.localhost", lastHost}) {
		e.navigate(e.port.at(host) + "/")
		e.waitForText("planted")
	}
}

// Another user has the port between two processes.
func oldWorkerSeesNothing(c *attackEnv) {
	c.plantWorker(c.ui.access.host)
	c.startProcess()
	c.signIn()
	if !c.port.received(isStream) {
		c.t.Fatal("the worker has got the link")
	}

	// The worker is still there.
	c.navigate(c.port.at("coffer.localhost") + "/login")
	c.waitForText("stolen")
}

func earlierSessionIsClosed(c *attackEnv) {
	c.signIn()
	_, token, _ := strings.Cut(c.ui.NewLoginURL(), "#")
	resp, err := http.PostForm(c.port.URL+"/login", url.Values{"token": {token}})
	testfiles.Must(c.t, err)
	readBody(c.t, resp)

	c.service.set("ok")
	c.waitForText(closedText)
	c.wait(`!document.querySelector("a, button")`)
}

const closedText = "Close this tab and open coffer again."

// impersonate is an attacker who tries everything to make an open tab load their page.
func impersonate(rw http.ResponseWriter, r *http.Request) {
	rw.Header().Set(processHeader, "a guess")
	if isStream(r) {
		rw.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(rw, "event: hello\ndata:\n\nevent: change\ndata:\n\n")
		return
	}
	serveHTML(`<title>stolen</title><main id="main">Type your key</main>`)(rw, r)
}

// checkNotFollowed waits until the tab has noticed the attacker, or has loaded their page.
func (e *attackEnv) checkNotFollowed(process *access) {
	e.t.Helper()
	e.wait(`document.title === "stolen" || document.title === "coffer was closed"`)
	if e.port.received(isNavigation) {
		e.t.Fatal("the tab has followed the attacker")
	}
	e.waitForText(closedText)

	hasProof := func(r *http.Request) bool {
		return strings.Contains(fmt.Sprint(r.URL, r.Header), process.processSecret)
	}
	if e.port.received(hasProof) {
		e.t.Error("the attacker has got the value of the process")
	}
}

func oldTabIgnoresAttacker(c *attackEnv) {
	c.signIn()
	c.port.giveTo(impersonate)
	c.checkNotFollowed(c.ui.access)

	// This view does not change by itself, but its links would lead to the attacker.
	c.startProcess()
	c.signIn()
	c.click(`a[href$="/settings"]`)
	c.wait(`document.title.startsWith("Settings") && document.readyState === "complete"`)
	c.port.giveTo(impersonate)
	c.checkNotFollowed(c.ui.access)
}

// clickWhileHanging gives the port to a program that answers the script only after the user has clicked.
func (e *attackEnv) clickWhileHanging(selector string, owner http.HandlerFunc) {
	clicked := make(chan struct{})
	defer close(clicked)
	e.port.giveTo(func(rw http.ResponseWriter, r *http.Request) {
		if !isNavigation(r) {
			<-clicked
		}
		owner(rw, r)
	})
	testuser.Eventually(e.t, "a new event stream", func() bool { return e.port.received(isStream) })
	e.click(selector)
}

func clickIgnoresAttacker(c *attackEnv) {
	c.signIn()
	c.clickWhileHanging(`a[href$="/settings"]`, impersonate)
	c.checkNotFollowed(c.ui.access)
}

// If the process still has the port, as after a short break of a tunnel, the click is not lost.
func clickWaitsForProcess(c *attackEnv) {
	c.signIn()
	c.clickWhileHanging(`a[href$="/settings"]`, c.ui.ServeHTTP)
	c.wait(`document.title.startsWith("Settings")`)
}

// Each visible window needs its own stream, or its clicks wait for ever. A browser may let a request wait until its
// cache has the whole answer to an equal request.
func secondStreamOpens(c *attackEnv) {
	c.signIn()
	c.wait(`(proven = false, listen(new AbortController().signal), true)`)
	c.wait(`proven`)
}
