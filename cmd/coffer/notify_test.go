package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"coffer/internal/config"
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
	p := newSetUpUser(t)
	p.startService()

	s := p.startTerminal("notify", "ntfy")
	s.Converse("(hidden):", address("/topic"))
	s.Expect("✓ The server accepted a test message.")
	s.ExpectExit(exitOK)
	if got, _ := titles.Load("/topic"); got != "coffer: a test message" {
		t.Errorf("the title is %q", got)
	}

	p.write("url", address("/wrong"))
	shown := s.Text() + p.run(exitFailed, "notify", "ntfy", "--url-file", p.path("url"))
	shown += p.run(exitUsage, "notify", "ntfy", address("/topic"))
	shown += p.run(exitUsage, "notify", "ntfy", "--url-file", address("/topic"))
	p.wantOutput("A test notification was sent to: ntfy", exitOK, "config", "test")

	p.write("url", address("/ping"))
	shown += p.run(exitOK, "notify", "ping", "--url-file", p.path("url"))
	if _, pinged := titles.Load("/ping"); !pinged {
		t.Error("there was no test ping")
	}
	saved, err := os.ReadFile(p.settings().Notify.PingFile)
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
	p := newSetUpUser(t)
	p.write("Photos/url", server.URL)
	p.check(config.Edit(p.path(".config/coffer/coffer.toml"), func(u *config.Settings) {
		u.Folders = append(u.Folders, config.Folder{Path: "~/Photos"})
	}))

	ping := []string{"notify", "ping", "--url-file", p.path("Photos/url")}
	p.wantOutput("when everything is backed up", exitOK, ping...)
	p.wantOutput("when ~ is backed up", exitOK, append(ping, p.home)...)
	if folders := p.settings().Folders; folders[0].PingFile == "" || folders[1].PingFile != "" {
		t.Errorf("the folders are %+v", folders)
	}
}

// The monitor of the machine hears of success, and of a failure in any folder.
func TestPingOfMachine(t *testing.T) {
	need.Slow(t)
	var last atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { last.Store(r.URL.Path) }))
	defer server.Close()
	p := withFilesFolder(t)
	p.write("url", server.URL+"/check")
	p.write("dump", "rows")
	p.run(exitOK, "add", "--as", p.path("dump.sql"), "--", "cat", p.path("dump"))
	p.run(exitOK, "notify", "ping", "--url-file", p.path("url"))

	last.Store("")
	service := testuser.StartProcess(t, p.command("service"))
	service.WaitUntil("it reports success", func() bool { return last.Load() == "/check" })

	p.check(os.Remove(p.path("dump")))
	p.run(exitFailed, "backup")
	service.WaitUntil("it reports the failure", func() bool { return last.Load() == "/check/fail" })
}
