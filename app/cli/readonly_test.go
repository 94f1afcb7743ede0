package cli_test

import (
	"bufio"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"coffer/app/cli"
	"coffer/keyring"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
)

// The user may close the terminal instead of pressing Ctrl-C.
func TestReadOnlyEndsWithTerminal(t *testing.T) {
	old, p := clitest.NewSetUpUser(t), clitest.NewReadOnlyUser(t)
	old.SaveLetter("dear")
	cmd := p.Cmd("web", "--print", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	out, err := cmd.StdoutPipe()
	testfiles.Must(t, err)

	// A child keeps an ignored signal ignored, for example under nohup. A handled signal gets its default back.
	handled := make(chan os.Signal, 1)
	signal.Notify(handled, syscall.SIGHUP)
	defer signal.Stop(handled)
	testfiles.Must(t, cmd.Start())
	_, err = bufio.NewReader(out).ReadString('\n')
	testfiles.Must(t, err)

	testfiles.Must(t, cmd.Process.Signal(syscall.SIGHUP))
	testfiles.Must(t, cmd.Wait())
	clitest.WantOnlyFiles(t, p.Home, "tmp")
}

func TestReadOnlyMount(t *testing.T) {
	need.FUSE(t)
	need.Programs(t, "fusermount3")
	old, p, dir := clitest.NewSetUpUser(t), clitest.NewReadOnlyUser(t), t.TempDir()
	old.SaveLetter("dear")
	s := p.Terminal("mount", dir, "--target", old.Path("target"), "--paper-key", old.Home+".key")
	s.Converse(clitest.TitleWasStolen, "n")
	s.ExpectMatch("Ctrl-C unmounts them")
	got, err := os.ReadFile(filepath.Join(dir, "latest/letter"))
	s.Interrupt()
	s.ExpectExit(cli.ExitOK)
	if err != nil || string(got) != "dear" {
		t.Errorf("got %q, %v", got, err)
	}
	clitest.WantOnlyFiles(t, p.Home, "tmp")
}

// A read-only session's web UI browses and restores. It has no other views, and the key is never in a file.
func TestReadOnlyWebUI(t *testing.T) {
	old, p := clitest.NewSetUpUser(t), clitest.NewReadOnlyUser(t)
	old.SaveLetter("dear")
	s := p.Terminal("web", "--print", "--target", old.Path("target"), "--paper-key", old.Home+".key")
	s.Converse(clitest.TitleWasStolen, "n")
	link := s.ExpectMatch(`http://coffer-\w+\.localhost:(\d+)/login#(\w+)\r\n`)

	jar, err := cookiejar.New(nil)
	testfiles.Must(t, err)
	browser := &http.Client{Jar: jar}
	base := "http://127.0.0.1:" + link[1]
	request := func(method, path string, status int) string {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, base+path, nil)
		testfiles.Must(t, err)
		answer, err := browser.Do(r)
		testfiles.Must(t, err)
		defer answer.Body.Close()
		body, err := io.ReadAll(answer.Body)
		if err != nil || answer.StatusCode != status {
			t.Fatalf("%s %s: status %d, %v\n%s", method, path, answer.StatusCode, err, body)
		}
		return string(body)
	}

	request("GET", "/files", http.StatusUnauthorized)
	answer, err := browser.PostForm(base+"/login", url.Values{"token": {link[2]}})
	testfiles.Must(t, err)
	testfiles.Must(t, answer.Body.Close())
	base = strings.TrimSuffix(answer.Request.URL.String(), "/files")
	if got := request("GET", "/", http.StatusOK); !strings.Contains(got, "Search by name") || strings.Contains(got, "/settings") {
		t.Errorf("the first view is %s", got)
	}
	request("POST", "/files?path=~/letter", http.StatusOK)
	testuser.Eventually(t, "the restore", func() bool {
		return strings.Contains(request("GET", "/files/result", http.StatusOK), "letter is back")
	})
	request("GET", "/files/back?path=~", http.StatusNotFound)
	if got := p.Read("letter"); got != "dear" {
		t.Errorf("the letter is %q", got)
	}
	request("GET", "/settings", http.StatusNotFound)
	request("POST", "/flow/start", http.StatusNotFound)
	request("POST", "/backup", http.StatusNotFound)
	line := keyring.Paper(old.Open().Ring.Key())[0]
	testuser.Shell(t, p.Home, "! grep -r "+line+" .")

	s.Interrupt()
	s.ExpectExit(cli.ExitOK)
	clitest.WantOnlyFiles(t, p.Home, "letter", "tmp")
}
