package web

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"coffer/internal/config"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// otherUser is the ID of another user of the machine. Tests that act as that user must run as root.
const otherUser = 12345

// Another user has the cookie and the root, but cannot use them.
func TestStolenCookie(t *testing.T) {
	need.Root(t)
	s := emptySite(t)
	thief := *s.client(t)
	for user, want := range map[int]int{os.Geteuid(): http.StatusOK, otherUser: http.StatusUnauthorized} {
		thief.Transport = testuser.TransportOf(user)
		if resp, _ := s.get(t, &thief, "/"); resp.StatusCode != want {
			t.Errorf("user %d: %s", user, resp.Status)
		}
	}
}

// Another user has seen the link in the arguments of the browser. They can neither sign in nor use up the link.
func TestStolenLink(t *testing.T) {
	need.Root(t)
	s := emptySite(t)
	_, token, _ := strings.Cut(s.NewLoginURLFor(os.Geteuid()), "#")
	signIn := func(user int) *http.Response {
		c := &http.Client{Transport: testuser.TransportOf(user), CheckRedirect: noRedirect}
		resp, err := c.PostForm(s.origin+"/login", url.Values{"token": {token}})
		testfiles.Must(t, err)
		readBody(t, resp)
		return resp
	}

	if resp := signIn(otherUser); resp.StatusCode != http.StatusForbidden || len(resp.Cookies()) > 0 {
		t.Errorf("the other user gets %s, %v", resp.Status, resp.Header)
	}
	if resp := signIn(os.Geteuid()); resp.StatusCode != http.StatusSeeOther {
		t.Errorf("the owner gets %s", resp.Status)
	}

	// Through a tunnel, or after sudo, the browser belongs to another user.
	_, token, _ = strings.Cut(s.NewLoginURL(), "#")
	if resp := signIn(otherUser); resp.StatusCode != http.StatusSeeOther {
		t.Errorf("the link of the terminal gets %s", resp.Status)
	}
}

// Browsers send cookies to every port of a host, so only the secret path keeps this one from other programs.
func TestCookieStaysPrivate(t *testing.T) {
	a, answer := testAccess(), httptest.NewRecorder()
	a.setCookie(answer, "value")
	c, err := http.ParseSetCookie(answer.Header().Get("Set-Cookie"))
	if err != nil || c.Path != a.root+"/" || !c.HttpOnly || c.SameSite != http.SameSiteStrictMode {
		t.Errorf("got %v, %v", c, err)
	}
}

// A page from a backup must not run as part of the web UI, and no other site may frame the UI or learn its address.
func TestBackedUpPageCannotRun(t *testing.T) {
	s := emptySite(t)
	s.write("page.html", "<script></script>")
	s.backUp(time.Now())
	c := s.client(t)
	for path, wanted := range map[string]map[string]string{
		"/files/download?path=~/page.html": {
			"Content-Security-Policy": "sandbox;", "Content-Disposition": "attachment",
			"X-Content-Type-Options": "nosniff", "Cache-Control": "no-store",
		},
		"/help": {"Content-Security-Policy": "script-src 'self';", "X-Frame-Options": "DENY", "Referrer-Policy": "no-referrer"},
	} {
		resp, _ := s.get(t, c, path)
		for name, want := range wanted {
			if got := resp.Header.Get(name); !strings.Contains(got, want) {
				t.Errorf("%s: %s is %q", path, name, got)
			}
		}
	}
}

func TestEarlierSession(t *testing.T) {
	s := emptySite(t)
	earlier, later := s.client(t), s.client(t)
	for c, want := range map[*http.Client]int{earlier: http.StatusUnauthorized, later: http.StatusOK} {
		if resp, _ := s.get(t, c, "/settings"); resp.StatusCode != want {
			t.Errorf("got %s, want %d", resp.Status, want)
		}
	}

	s.post(t, earlier, "/logout", nil)
	if resp, _ := s.get(t, later, "/"); resp.StatusCode != http.StatusOK {
		t.Errorf("the earlier session has ended the later one: %s", resp.Status)
	}
	s.post(t, later, "/logout", nil)
	if resp, _ := s.get(t, later, "/"); resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("after signing out: %s", resp.Status)
	}
}

func TestWrongHost(t *testing.T) {
	s := emptySite(t)
	port := ":" + s.access.port
	for host, want := range map[string]int{
		s.access.host + port:                  http.StatusOK,
		strings.ToUpper(s.access.host) + port: http.StatusOK,
		"coffer.localhost" + port:             http.StatusOK,
		"[::1]" + port:                        http.StatusOK,
		s.access.host + ":1":                  http.StatusMisdirectedRequest,
		s.access.host + ".example.org" + port: http.StatusMisdirectedRequest,
		"rebound.example.org" + port:          http.StatusMisdirectedRequest,
		newHost("linux") + port:               http.StatusMisdirectedRequest,
	} {
		answer := httptest.NewRecorder()
		s.ServeHTTP(answer, httptest.NewRequest("GET", "http://"+host+"/login", nil))
		if answer.Code != want {
			t.Errorf("%s: got %d, want %d", host, answer.Code, want)
		}
	}
}

// Without the session, no answer contains the root or the value of the process, and none confirms a guess of the root.
func TestAttackerLearnsNoSecret(t *testing.T) {
	s := emptySite(t)
	s.client(t)
	ask := func(method, path string) string {
		answer := httptest.NewRecorder()
		s.ServeHTTP(answer, httptest.NewRequest(method, s.origin+path, nil))
		return fmt.Sprint(answer.Code, answer.Header(), answer.Body)
	}

	paths := []string{"/", "/login", "/login/", "/files", "/events", "/assets", "/assets/", "/assets/../x", "//"}
	assets, err := fs.Glob(files, "assets/*")
	testfiles.Must(t, err)
	for _, name := range assets {
		paths = append(paths, "/"+name)
	}

	secrets := regexp.MustCompile(s.access.root + "|" + s.access.processSecret)
	for _, method := range []string{"GET", "POST", "HEAD", "OPTIONS"} {
		for _, path := range paths {
			if got := ask(method, path); secrets.MatchString(got) {
				t.Errorf("%s %s: %s", method, path, got)
			}
		}
		for _, view := range []string{"", "/", "/events"} {
			if right, wrong := ask(method, s.access.root+view), ask(method, "/guess"+view); right != wrong {
				t.Errorf("%s %s: the right root gets\n%s\nand a wrong one\n%s", method, view, right, wrong)
			}
		}
	}
	if link := s.NewLoginURLFor(os.Geteuid()); secrets.MatchString(link) {
		t.Errorf("other users can see %s", link)
	}
}

// eachTemplate calls check with each match of a pattern in the templates.
func eachTemplate(t *testing.T, pattern string, check func(file, match string)) {
	t.Helper()
	names, err := fs.Glob(files, "templates/*.html")
	testfiles.Must(t, err)
	for _, name := range names {
		content, err := files.ReadFile(name)
		testfiles.Must(t, err)
		for _, match := range regexp.MustCompile(pattern).FindAllString(string(content), -1) {
			check(name, match)
		}
	}
}

// An address without the root would not get the cookie.
func TestAddressesHaveRoot(t *testing.T) {
	right := regexp.MustCompile(`="(\{\{root\}\}|#|/assets/|/login")`)
	eachTemplate(t, `(href|action|src)="[^>]*`, func(file, address string) {
		if at := right.FindStringIndex(address); at == nil || at[0] != strings.IndexByte(address, '=') {
			t.Errorf("%s: %s", file, address)
		}
	})
}

// Browsers store what the user types, or upload it for a spelling check. They also fill in saved passwords.
func TestFieldsStayPrivate(t *testing.T) {
	withoutText := regexp.MustCompile(`type="(hidden|radio|checkbox|date|time|range)"`)
	eachTemplate(t, `<(input|textarea)\b[^>]*>`, func(file, field string) {
		if withoutText.MatchString(field) {
			return
		}

		hidden := strings.Contains(field, `type="password"`)
		autocomplete := `autocomplete="off"`
		if hidden {
			autocomplete = `autocomplete="one-time-code"`
		}
		sentBack := hidden && strings.Contains(field, "value=")
		if sentBack || !strings.Contains(field, autocomplete) || !strings.Contains(field, `spellcheck="false"`) {
			t.Errorf("%s: %s", file, field)
		}
	})
}

// No text in a form makes the service start a program of the sender's choice. TestAddressesStartNoProgram tests
// the flows.
func TestFormsStartNoProgram(t *testing.T) {
	s := emptySite(t)
	c := s.client(t)
	program := filepath.Join(s.dir, "program")
	testfiles.Must(t, os.WriteFile(program, []byte("#!/bin/sh\ntouch \"$0.ran\"\n"), 0o700))
	check := func(what string) {
		t.Helper()
		if os.Remove(program+".ran") == nil {
			t.Fatalf("%s has started the program", what)
		}
	}

	// The settings file has hooks and commands. A form can neither name them nor break out of its own value.
	escape := "x']\n\"]\ncommand = ['" + program + "']\n#"
	odd := filepath.Join(s.dir, strings.ReplaceAll(escape, "/", ""))
	testfiles.Must(t, os.Mkdir(odd, 0o700))
	for path, form := range map[string]url.Values{
		"/folders/add":     {"path": {odd}, "command": {program}, "before": {program}, "user": {"root"}},
		"/folders/exclude": {"folder": {"~"}, "patterns": {escape}},
		"/settings":        {"name": {"when"}, "value": {escape}},
	} {
		s.post(t, c, path, form)
		check(path)
	}
	u, err := config.Load(s.Machine().File)
	testfiles.Must(t, err)
	for _, f := range u.Folders {
		f.Exclude = nil
		if strings.Contains(fmt.Sprint(f), program) {
			t.Errorf("the settings contain %+v", f)
		}
	}
}
