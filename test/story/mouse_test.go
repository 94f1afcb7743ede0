//go:build linux

package story

// With a mouse, the user of the stories about advice does the chores that a page asks for, and then clicks its primary
// button. They know no addresses, and their browser runs no scripts.

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/html"

	"coffer/app"
	"coffer/app/web"
	"coffer/daemon/service"
)

// newStoryPage is like [web.ForService], but offers the flows even if the test runs as root.
func newStoryPage(ctx context.Context, api service.API, port int) service.WebUI {
	m := api.Machine()
	return web.New(web.Config{API: api, Port: port, Stop: ctx.Done(), Log: m.Log, Flows: app.Offers(m.File), User: 1000})
}

const maxClicks = 12 // in a row, without seeing the overview

// storyTab is a browser tab with the web UI.
type storyTab struct {
	w      *world
	client *http.Client
	at     *url.URL
	doc    *html.Node
	main   *html.Node
	copied []string // the lines of a recovery sheet that the user has written down
}

// openTab signs in, which leads to the overview.
func (w *world) openTab() *storyTab {
	var link struct{ URL string }
	w.decode(w.mustRun("web", "--json"), &link)
	login, err := url.Parse(link.URL)
	w.must(err)
	jar, err := cookiejar.New(nil)
	w.must(err)

	address := cmp.Or(w.settings().Web.Listen, "127.0.0.1:0")
	transport := &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return w.sim.Dial(ctx, address) },
		DisableKeepAlives: true,
	}
	tab := &storyTab{w: w, client: &http.Client{Transport: transport, Jar: jar}, at: login}
	tab.load(tab.client.PostForm(tab.resolve("/login"), url.Values{"token": {login.Fragment}}))
	return tab
}

func (t *storyTab) resolve(link string) string {
	to, err := t.at.Parse(link)
	t.w.must(err)
	return to.String()
}

// load shows a response.
func (t *storyTab) load(response *http.Response, err error) {
	t.w.must(err)
	defer response.Body.Close()
	t.at = response.Request.URL
	t.doc, err = html.Parse(response.Body)
	t.w.must(err)
	t.main = firstElement(t.doc, func(n *html.Node) bool { return n.Data == "main" })
	if t.main == nil {
		t.w.failf("a click leads to no page", "%s: %s %s", t.at, response.Status, textOf(t.doc))
	}

	if secret := firstElement(t.main, func(n *html.Node) bool { return hasClass(n, "secret") }); secret != nil {
		t.copied = nil
		for n := range secret.Descendants() {
			if n.Type == html.ElementNode && n.Data == "code" {
				t.copied = append(t.copied, textOf(n))
			}
		}
	}
}

func (t *storyTab) reload() { t.load(t.client.Get(t.at.String())) }

// click follows a link, or submits the form of a button with its defaults. It waits for the work that this starts.
func (t *storyTab) click(n *html.Node) {
	fmt.Fprintf(t.w.transcript, "(clicks %q)\n", strings.TrimSpace(textOf(n)))
	if n.Data == "a" {
		t.load(t.client.Get(t.resolve(attribute(n, "href"))))
		return
	}

	form := t.formOf(n)
	if form == nil {
		t.w.failf("the primary element is neither a link nor a button", "%s", textOf(t.main))
	}
	values := make(url.Values)
	for field := range t.doc.Descendants() {
		unchecked := slices.Contains([]string{"checkbox", "radio"}, attribute(field, "type")) && !hasAttribute(field, "checked")
		isInput := field.Data == "input" && !unchecked && t.formOf(field) == form
		value := attribute(field, "value")
		if isInput && value == "" && len(t.copied) > 0 {
			value, t.copied = t.copied[0], t.copied[1:]
		}
		if (field == n || isInput) && hasAttribute(field, "name") {
			values.Add(attribute(field, "name"), value)
		}
	}

	to := t.resolve(cmp.Or(attribute(n, "formaction"), attribute(form, "action")))
	if attribute(form, "method") != "post" {
		t.load(t.client.Get(to + "?" + values.Encode()))
		return
	}
	t.load(t.client.PostForm(to, values))

	// A page that answers the POST itself cannot be reloaded, but is final.
	if t.at.String() != to || strings.HasSuffix(to, "/flow") {
		t.w.sleep(3 * time.Second)
		t.reload()
	}
}

func (t *storyTab) formOf(field *html.Node) *html.Node {
	if id := attribute(field, "form"); id != "" {
		return firstElement(t.doc, func(n *html.Node) bool { return attribute(n, "id") == id })
	}
	for n := range field.Ancestors() {
		if n.Data == "form" {
			return n
		}
	}
	return nil
}

// suggestion returns the element to click, or nil. A question about disks has no answer that coffer could suggest, and
// the user has no printer.
func (t *storyTab) suggestion() *html.Node {
	choices := make(map[string]*html.Node)
	var values []string
	for n := range t.main.Descendants() {
		if value, err := url.QueryUnescape(attribute(n, "value")); err == nil && n.Data == "button" && attribute(n, "name") == "value" {
			choices[value] = n
			values = append(values, value)
		}
	}

	primary := firstElement(t.main, func(n *html.Node) bool { return hasClass(n, "primary") })
	if primary == nil && len(values) > 0 {
		primary = choices[t.w.choose(values)]
	}
	return cmp.Or(choices["write"], primary)
}

// followPages starts at the overview, and follows the suggestions until they lead back there. It reports whether there was
// one. Unless start is nil, the user begins with the element that it selects.
func (w *world) followPages(start func(*html.Node) bool) (acted bool) {
	t := w.openTab()
	overview := t.at.Path
	for clicks := 0; clicks < maxClicks && (clicks == 0 || t.at.Path != overview); clicks++ {
		if w.plugDiskIfAsked(textOf(t.main)) {
			t.reload()
		}
		for w.doManualSteps(textOf(t.main)) {
			if clicks == 0 {
				return true
			}
			w.sleep(10 * time.Second)
			t.reload()
		}
		fmt.Fprintf(w.transcript, "page %s\n%s\n", strings.TrimPrefix(t.at.RequestURI(), overview), textOf(t.main))

		// The simulation has no disks that the system could eject.
		if strings.Contains(textOf(t.main), "is still connected") {
			for _, d := range w.targets() {
				w.plug(d, false)
			}
			w.sleep(10 * time.Second)
			t.reload()
		}

		next := t.suggestion()
		if clicks == 0 && start != nil {
			next = firstElement(t.main, start)
		}
		if next == nil {
			break
		}
		w.userAction(func() { t.click(next) })
		acted = true
	}
	return acted
}

// doManualSteps does the first chore that the text of a page asks for, and reports whether there was one.
func (w *world) doManualSteps(text string) bool {
	var read string
	for line := range strings.Lines(text) {
		read += line
		if w.doManualStep(line, read) {
			return true
		}
	}
	return false
}

func firstElement(root *html.Node, is func(*html.Node) bool) *html.Node {
	for n := range root.Descendants() {
		if n.Type == html.ElementNode && is(n) {
			return n
		}
	}
	return nil
}

func hasAttribute(n *html.Node, key string) bool {
	return slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == key })
}

func attribute(n *html.Node, key string) string {
	for _, a := range n.Attr {
		if a.Key == key {
			return a.Val
		}
	}
	return ""
}

func hasClass(n *html.Node, class string) bool {
	return slices.Contains(strings.Fields(attribute(n, "class")), class)
}

// textOf returns the text of an element, with a line for each heading, paragraph or list item.
func textOf(root *html.Node) string {
	var text strings.Builder
	for n := range root.Descendants() {
		if n.Type == html.TextNode {
			text.WriteString(strings.ReplaceAll(n.Data, "\n", " "))
		} else if slices.Contains([]string{"h1", "h2", "h3", "p", "li", "div"}, n.Data) {
			text.WriteString("\n")
		}
	}

	var lines []string
	for line := range strings.Lines(text.String()) {
		if words := strings.Fields(line); len(words) > 0 {
			lines = append(lines, strings.Join(words, " "))
		}
	}
	return strings.Join(lines, "\n")
}
