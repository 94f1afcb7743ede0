package cli_test

import (
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"coffer/app/cli"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// On Linux, the browser gets a link as its argument. All users can see that link, so it works only for its own user.
func TestBrowserGetsOwnLink(t *testing.T) {
	need.Root(t)
	old, p := clitest.NewSetUpUser(t), clitest.NewUser(t)
	old.SaveLetter("dear")
	p.Write("programs/xdg-open", "#!/bin/sh\necho \"$1\" > ~/link.new && mv ~/link.new ~/link\n")
	testfiles.Must(t, os.Chmod(p.Path("programs/xdg-open"), 0o700))
	p.ExtraEnv = []string{"DISPLAY=:0", "XDG_RUNTIME_DIR=" + t.TempDir(), "PATH=" + p.Path("programs") + ":" + os.Getenv("PATH")}

	s := p.Terminal("web", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	s.Converse(clitest.TitleWasStolen, "n")
	printed := s.ExpectMatch(`/login#(\w+)\r\n`)[1]
	testuser.Eventually(t, "the browser", func() bool {
		_, err := os.Stat(p.Path("link"))
		return err == nil
	})
	link, err := url.Parse(strings.TrimSpace(p.Read("link")))
	testfiles.Must(t, err)
	if link.Scheme != "http" || link.Fragment == printed {
		t.Fatalf("the browser gets %s", link)
	}

	signIn := func(user int) int {
		c := &http.Client{Transport: testuser.TransportOf(user)}
		c.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		answer, err := c.PostForm("http://127.0.0.1:"+link.Port()+"/login", url.Values{"token": {link.Fragment}})
		testfiles.Must(t, err)
		testfiles.Must(t, answer.Body.Close())
		return answer.StatusCode
	}
	if got := signIn(12345); got != http.StatusForbidden {
		t.Errorf("another user gets the status %d", got)
	}
	if got := signIn(os.Geteuid()); got != http.StatusSeeOther {
		t.Errorf("the user gets the status %d", got)
	}
	s.Interrupt()
	s.ExpectExit(cli.ExitOK)
}
