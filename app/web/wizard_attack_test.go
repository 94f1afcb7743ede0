package web

import (
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"strings"
	"testing"

	"go.uber.org/zap"

	"coffer/internal/ask"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// startSetup gives the port to a process that runs a flow. The flow has asked its first question.
func (e *attackEnv) startSetup(flow ask.Flow) {
	e.setup = NewStandalone(e.t.Context(), StandaloneConfig{Port: e.port.number(), Log: zap.NewNop(), Flow: flow})
	e.setup.wizard.current().waitForScreen(e.t.Context())
	e.port.giveTo(e.setup.ServeHTTP)
}

// TestAttacksOnWizard tries to read the key from an open question, and to answer it.
func TestAttacksOnWizard(t *testing.T) {
	need.Root(t)
	c := &attackEnv{t: t, port: newPort(t)}
	c.startSetup(askingFlow(showKey))
	question, _ := c.setup.wizard.current().current()
	paper := screenView{screen: question}.PaperLink(0)

	signIn := func(link string, uid int) *http.Client {
		jar, _ := cookiejar.New(nil)
		client := &http.Client{Jar: jar, Transport: testuser.TransportOf(uid)}
		_, token, _ := strings.Cut(link, "#")
		resp, err := client.PostForm(c.port.URL+"/login", url.Values{"token": {token}})
		testfiles.Must(t, err)
		readBody(t, resp)
		return client
	}
	readsKey := func(client *http.Client, change func(*http.Request)) bool {
		var all string
		for _, view := range []string{"/flow", paper} {
			r, err := http.NewRequest("GET", c.port.URL+c.setup.root+view, nil)
			testfiles.Must(t, err)
			change(r)
			resp, err := client.Do(r)
			testfiles.Must(t, err)
			all += readBody(t, resp)
		}
		return strings.Contains(all, secretLine) || strings.Contains(all, secretPDF)
	}
	unchanged := func(*http.Request) {}
	me := os.Geteuid()

	if readsKey(new(http.Client), unchanged) {
		t.Error("an attacker reads the key")
	}
	if readsKey(signIn(c.setup.NewLoginURLFor(me), otherUser), unchanged) {
		t.Error("another user reads the key with the link")
	}

	earlier := signIn(c.setup.NewLoginURL(), me)
	owner := signIn(c.setup.NewLoginURLFor(me), me)
	if readsKey(earlier, unchanged) {
		t.Error("an earlier session reads the key")
	}
	if readsKey(&http.Client{Jar: owner.Jar, Transport: testuser.TransportOf(otherUser)}, unchanged) {
		t.Error("another user reads the key with the cookie")
	}

	// The jar would send no cookie for another name.
	root, _ := url.Parse(c.port.URL + c.setup.root + "/")
	rebound := func(r *http.Request) {
		r.Host = "rebound.example.org:" + c.setup.port
		r.AddCookie(owner.Jar.Cookies(root)[0])
	}
	if readsKey(new(http.Client), rebound) {
		t.Error("a site with the address 127.0.0.1 reads the key")
	}
	if readsKey(owner, func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "same-site") }) {
		t.Error("a page on another port embeds the key")
	}
	if !readsKey(owner, unchanged) {
		t.Error("the owner cannot read the key")
	}
}

// signInAtSetup opens the wizard, and waits until the script has got its first event.
func (e *attackEnv) signInAtSetup() {
	e.navigate("about:blank")
	e.navigate(e.setup.NewLoginURL())
	e.waitForScript()
}

// waitForScript waits until the script of the wizard has got its first event. The text of a screen appears earlier.
func (e *attackEnv) waitForScript() {
	e.wait(`document.title === "stolen" ||
		performance.getEntriesByType("resource").some((e) => e.name.endsWith("/flow/live"))`)
}

func otherPortGetsNoCookieOfSetup(c *attackEnv) {
	c.startSetup(askingFlow(showKey))
	c.signInAtSetup()
	other := newPort(c.t)
	other.giveTo(serveHTML("lured"))
	c.navigate(other.at(c.setup.host) + "/flow")
	c.waitForText("lured")
	if other.received(hasCookie) {
		c.t.Error("the other port has got the cookie")
	}
}

// The page on another port even knows the root, and the ID of the screen.
func foreignPostAnswersNothing(c *attackEnv) {
	c.startSetup(askingFlow(yesOrNo("Go on?")))
	c.signInAtSetup()
	before, _ := c.setup.wizard.current().current()

	const form = `<form method="post" action="%s/flow"><input name="id" value="%s"><button name="value" value="yes">Win</button>`
	other := newPort(c.t)
	other.giveTo(serveHTML(fmt.Sprintf(form, c.port.at(c.setup.host)+c.setup.root, before.ID)))
	c.navigate(other.at(c.setup.host) + "/")
	c.click("button")
	c.wait(fmt.Sprintf(`location.port === "%d" && document.readyState === "complete"`, c.port.number()))
	if after, _ := c.setup.wizard.current().current(); after.ID != before.ID {
		c.t.Error("the question is answered")
	}
}

func oldWorkerReadsNoKey(c *attackEnv) {
	c.startSetup(askingFlow(showKey))
	c.plantWorker(c.setup.host)
	c.startSetup(askingFlow(showKey))
	c.signInAtSetup()
	if !c.port.received(isStream) {
		c.t.Fatal("the worker has got the link")
	}
}

func earlierSessionLosesKey(c *attackEnv) {
	c.startSetup(askingFlow(showKey))
	c.signInAtSetup()
	c.waitForText(secretLine)
	_, token, _ := strings.Cut(c.setup.NewLoginURL(), "#")
	resp, err := http.PostForm(c.port.URL+"/login", url.Values{"token": {token}})
	testfiles.Must(c.t, err)
	readBody(c.t, resp)

	c.waitForText(closedText)
	c.wait(fmt.Sprintf(`!document.body.innerHTML.includes(%q)`, secretLine))
}

// The user has typed the key, and presses Continue after an attacker has taken the port.
func typedKeyStaysSecret(c *attackEnv) {
	c.startSetup(askingFlow(ask.Question{Title: "Your key", Fields: []ask.Field{{Label: "Line 1", Kind: ask.Code}}}))
	c.signInAtSetup()
	c.wait(fmt.Sprintf(`document.getElementById("field-0").value = %q`, secretLine))
	c.clickWhileHanging("#continue", impersonate)
	c.checkNotFollowed(c.setup.access)
}

// An attacker shows another screen, so that the script would load it.
func wizardIgnoresAttacker(c *attackEnv) {
	c.startSetup(askingFlow(yesOrNo("Go on?")))
	c.signInAtSetup()
	c.port.giveTo(impersonate)
	c.checkNotFollowed(c.setup.access)
}

// The question is answered in another tab, or the process has ended.
func oldTabHidesKey(c *attackEnv) {
	hidden := fmt.Sprintf(`!document.body.innerText.includes(%q)`, secretLine)
	c.startSetup(askingFlow(showKey, yesOrNo("Go on?")))
	c.signInAtSetup()
	question, _ := c.setup.wizard.current().current()
	c.setup.wizard.current().reply(question.ID, reply{answer: ask.Answer{}}, draft{})
	c.waitForText("Go on?")

	c.click(".back")
	c.waitForText(secretLine)
	c.waitForScript()
	c.port.giveTo(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	c.wait(hidden)
}
