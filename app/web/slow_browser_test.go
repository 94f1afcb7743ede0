package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"coffer/machine/catalog"
	"coffer/test/need"
	"coffer/test/testaxe"
	"coffer/test/testfiles"
	"coffer/test/testminio"
	"coffer/test/testuser"
)

// line is the network between a machine and its storage.
type line struct {
	url     string
	latency atomic.Int64           // of each request
	cut     atomic.Pointer[string] // requests whose path contains this lose their connection
}

func newLine(t *testing.T, endpoint string) *line {
	to, err := url.Parse(endpoint)
	testfiles.Must(t, err)
	forward := httputil.NewSingleHostReverseProxy(to)
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }

	l := new(line)
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if cut := l.cut.Load(); cut != nil && strings.Contains(r.URL.Path, *cut) {
			panic(http.ErrAbortHandler)
		}
		select {
		case <-time.After(time.Duration(l.latency.Load())):
			forward.ServeHTTP(rw, r)
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(server.Close)
	l.url = server.URL
	return l
}

// review checks that the page is accessible and fits, and saves its picture on request. It is too slow for CI.
func (tb *tab) review(name string) {
	tb.t.Helper()
	if need.InCI() && os.Getenv("COFFER_SCREENSHOTS") == "" {
		return
	}
	tb.checkFits(viewport{"dark", 360}, name)
	tb.checkFits(viewport{"light", 1280}, name)
	testaxe.Check(tb.t, name, tb.value)
}

// checkText checks that the page shows each text, and none of those that begin with "!".
func (tb *tab) checkText(texts ...string) {
	tb.t.Helper()
	page := eval[string](tb, "document.body.innerText")
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(page, text) == absent {
			tb.t.Errorf("%q: want present = %v in\n%s", text, !absent, page)
		}
	}
}

// The storage of a real service is slow, fails during a restore, goes away and comes back.
func TestSlowStorageInChromium(t *testing.T) {
	b := newTab(t)
	b.expectErrors() // the browser complains when the service ends
	server := testminio.Start(t)
	network := newLine(t, server.Endpoint)
	target := strings.Replace(server.Bucket(t, "cloud"), server.Endpoint, network.url, 1)
	c := newTestMachine(t)
	c.Env = append(c.Env, server.Env()...)
	c.Sh(`mkdir docs; echo "Dear Anna" >docs/letter; head -c 6000000 /dev/urandom >docs/video; echo stays >docs/other
		coffer setup --yes --folder docs --target ` + target + ` --paper-key ~/key`)
	link, _ := c.open()
	b.do(chromedp.Navigate(link))
	b.waitForText("Everything is backed up")
	c.Sh("rm docs/letter docs/video; coffer backup")

	// The folder appears at once, and gets its buttons when the storage has answered.
	network.latency.Store(int64(time.Second))
	b.open("/files")
	b.click(`[id="/letter"] .put`)
	b.waitForText("letter is back")
	if got := c.Read("docs/letter"); got != "Dear Anna\n" {
		t.Errorf("the letter contains %q", got)
	}

	network.latency.Store(0)
	b.open("/files")
	network.cut.Store(new("/packs/"))
	b.click(`[id="/video"] .put`)
	b.waitForText("coffer keeps trying")
	b.review("restore-waits")
	b.pressTwice(`[action$="/cancel"] button`)
	b.waitForText("You have stopped this.")
	b.review("restore-stopped")
	b.open("/activity")
	b.wait(`[...document.querySelectorAll(".log li")].some((e) => e.querySelector(".bad") && e.innerText.includes("did not finish"))`)

	// The overview knows what Files has found out.
	network.cut.Store(nil)
	c.Must("coffer", "backup")
	network.cut.Store(new("/"))
	testuser.Eventually(t, "an outage", func() bool { // a recent answer is reused
		b.open("/files")
		return b.value(`document.getElementById("away")?.innerText ?? ""`) != ""
	})
	b.waitForText("It is offline")
	b.review("files-offline")
	b.open("/")
	b.waitForText(`"cloud" is offline`)
	b.review("overview-offline")

	c.Sh("echo new >docs/new; coffer backup || true")
	b.waitForText("Your latest changes are not backed up")
	b.checkText("The last backup failed: the connection to", "!coffer.json", "!up to date", "!about to start")
	b.review("overview-failing")
	network.cut.Store(nil)
	b.waitForText("Everything is backed up")

	c.Sh("coffer pause; echo newer >docs/new")
	b.wait(`(refresh(), document.body.innerText.includes("Your latest changes are not backed up"))`)
	b.checkText("Paused", "!up to date")
	b.review("overview-paused-changes")

	// An address that never answers does not hold up other tasks.
	silent := newLine(t, server.Endpoint)
	silent.latency.Store(int64(time.Hour))
	b.open("/settings")
	b.press(`[value="target add"]`)
	b.click(".fold summary")
	b.click(`[value="bucket"]`)
	b.click(`[value="other"]`)
	b.wait(`document.readyState === "complete" && document.querySelector("#field-2")`)
	b.keys(silent.url + "/silent\raccess\rsecret\r")
	b.waitForText("Testing the access key")
	b.click(`[name="stop"]`)
	b.waitForText("Stopped")
}

// silentService is a service whose storage never answers.
type silentService struct {
	*fakeService
	abandoned atomic.Bool // a caller has stopped waiting
}

func (s *silentService) Catalog(ctx context.Context, _ string) (*catalog.Catalog, error) {
	<-ctx.Done()
	s.abandoned.Store(true)
	return nil, ctx.Err()
}

func TestCancelSlowViewInChromium(t *testing.T) {
	s := emptySite(t)
	silent := &silentService{fakeService: s.fakeService}
	s.config.API = silent
	b := newTab(t)
	b.signIn(s)
	b.open("/activity")
	b.wait("proven")

	// Chromium runs no commands of a test while it waits for the next page.
	eval[bool](b, `{
		const cancel = document.querySelector("#slow button");
		setInterval(() => {
			if (!cancel.checkVisibility()) return;
			cancel.click();
			window.cancelled = true;
		}, 50);
		setTimeout(() => document.querySelector('nav [href$="/files"]').click());
		true;
	}`)
	b.wait(`window.cancelled && document.getElementById("slow").hidden`)
	testuser.Eventually(t, "the end of the request", silent.abandoned.Load)

	b.clickOn("Settings")
	b.waitForText("Keep old versions")
}
