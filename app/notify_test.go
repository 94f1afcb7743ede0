package app_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/app/cli"
	"coffer/internal/config"
	"coffer/test/clitest"
	"coffer/test/need"
	"coffer/test/testuser"
)

// An address is saved only after a good test, reaches the running service, and is never shown.
func TestNotifyCommand(t *testing.T) {
	need.Slow(t)
	var titles sync.Map // by path
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		titles.Store(r.URL.Path, r.Header.Get("Title"))
		if r.URL.Path == "/wrong" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer server.Close()
	address := func(path string) string { return server.URL + path + "?token=canary" }
	p := clitest.NewSetUpUser(t)
	p.StartService()

	s := p.Terminal("notify", "ntfy")
	s.Converse("(hidden):", address("/topic"))
	s.Expect("✓ The server accepted a test message.")
	s.ExpectExit(cli.ExitOK)
	if got, _ := titles.Load("/topic"); got != "coffer: a test message" {
		t.Errorf("the title is %q", got)
	}

	p.Write("url", address("/wrong"))
	shown := s.Text() + p.Coffer(cli.ExitFailed, "notify", "ntfy", "--url-file", p.Path("url"))
	shown += p.Coffer(cli.ExitUsage, "notify", "ntfy", address("/topic"))
	shown += p.Coffer(cli.ExitUsage, "notify", "ntfy", "--url-file", address("/topic"))
	p.WantOutput("A test notification was sent to: ntfy", cli.ExitOK, "config", "test")

	p.Write("url", address("/ping"))
	shown += p.Coffer(cli.ExitOK, "notify", "ping", "--url-file", p.Path("url"))
	if _, pinged := titles.Load("/ping"); !pinged {
		t.Error("there was no test ping")
	}
	saved, err := os.ReadFile(p.Settings().Notify.PingFile)
	if err != nil || strings.TrimSpace(string(saved)) != address("/ping") {
		t.Errorf("saved %q, %v", saved, err)
	}

	if shown += p.Read(".config/coffer/coffer.toml"); strings.Contains(shown, "canary") {
		t.Error(shown)
	}
}

// A folder can get a monitor, even if another folder of the settings is inside it.
func TestPingOfOuterFolder(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	p := clitest.NewSetUpUser(t)
	p.Write("Photos/url", server.URL)
	p.Check(config.Edit(p.Path(".config/coffer/coffer.toml"), func(u *config.Settings) {
		u.Folders = append(u.Folders, config.Folder{Path: "~/Photos"})
	}))

	ping := []string{"notify", "ping", "--url-file", p.Path("Photos/url")}
	p.WantOutput("when everything is backed up", cli.ExitOK, ping...)
	p.WantOutput("when ~ is backed up", cli.ExitOK, append(ping, p.Home)...)
	if folders := p.Settings().Folders; folders[0].PingFile == "" || folders[1].PingFile != "" {
		t.Errorf("the folders are %+v", folders)
	}
}

// The monitor of the machine hears of success, and of a failure in any folder.
func TestPingOfMachine(t *testing.T) {
	need.Slow(t)
	var last atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { last.Store(r.URL.Path) }))
	defer server.Close()
	p := clitest.WithFilesFolder(t)
	p.Write("url", server.URL+"/check")
	p.Write("dump", "rows")
	p.Coffer(cli.ExitOK, "add", "--as", p.Path("dump.sql"), "--", "cat", p.Path("dump"))
	p.Coffer(cli.ExitOK, "notify", "ping", "--url-file", p.Path("url"))

	last.Store("")
	service := testuser.StartProcess(t, p.Cmd("service"))
	service.WaitUntil("it reports success", func() bool { return last.Load() == "/check" })

	p.Check(os.Remove(p.Path("dump")))
	p.Coffer(cli.ExitFailed, "backup")
	service.WaitUntil("it reports the failure", func() bool { return last.Load() == "/check/fail" })
}

// The test goes to a webhook that was added a moment ago, with and without the service.
func TestConfigTest(t *testing.T) {
	need.Slow(t)
	for _, runs := range []bool{false, true} {
		var calls atomic.Int32
		hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
		defer hook.Close()
		p := clitest.NewSetUpUser(t)
		if runs {
			p.StartService()
		}
		p.Check(os.WriteFile(p.Path("url"), []byte(hook.URL), 0o600))
		p.Append(".config/coffer/coffer.toml", fmt.Sprintf("\n[notify.webhook]\nurl_file = %q\n", p.Path("url")))

		p.WantOutput("A test notification was sent to: webhook", cli.ExitOK, "config", "test")
		if calls.Load() != 1 {
			t.Errorf("%d calls of the webhook", calls.Load())
		}

		hook.Close()
		p.WantIncomplete("! The test notification did not reach webhook", "config", "test")
	}
}
