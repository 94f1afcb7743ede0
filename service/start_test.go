package service

import (
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"

	"coffer/internal/config"
	"coffer/test/need"
)

// A stop ends the process before it returns, so the next service can start at once.
func TestStop(t *testing.T) {
	m := newMachine(t)
	for range 2 {
		p := m.start()
		p.logged("control socket")
		must(t, p.Stop(t.Context()))
		defer func() {
			if status := p.program.Wait(); status != 0 {
				t.Errorf("exit status %d", status)
			}
		}()
	}
}

// The supervisor starts the service until it ends without a failure, or has no chance.
func TestSupervise(t *testing.T) {
	for _, c := range []struct {
		script     string // $n counts the starts
		runs, told int
	}{
		{"exit 0", 1, 0},
		{"exit 75", 1, 0},
		{"exit 78", 1, 1},
		{"[ $n = 3 ] || kill -9 $$", 3, 0},
		{"[ $n = 9 ]", 9, 1},
		{"rm coffer.toml; exit 1", 1, 0},
	} {
		var told atomic.Int32
		hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { told.Add(1) }))
		m := newMachine(t)
		m.Write("hook", hook.URL)
		m.config.Notify = config.Notify{Desktop: new(false), Webhook: config.NotifyWebhook{URLFile: m.Path("hook")}}
		m.writeConfig()
		_ = supervise(t.Context(), m.Path("coffer.toml"), 0, "sh", "-c", "cd; echo >&2; n=$(wc -l <state/service.log); "+c.script)
		hook.Close()
		if log, _ := os.ReadFile(logFile(m.config)); len(log) != c.runs || int(told.Load()) != c.told {
			t.Errorf("%s: %d starts and %d messages, want %d and %d", c.script, len(log), told.Load(), c.runs, c.told)
		}
	}
}

// TestAgent reads the file for macOS with another parser. Linux has no launchctl, so a script replaces it.
func TestAgent(t *testing.T) {
	need.Programs(t, "python3")
	m := newMachine(t)
	must(t, os.WriteFile(m.Path("launchctl"), []byte(`#!/bin/sh
[ $1 = bootstrap ] && python3 -c 'import plistlib, sys
p = plistlib.load(sys.stdin.buffer); print(p["Label"], p["RunAtLoad"], *p["ProgramArguments"][1:])' <$3 >~/loaded`), 0o700))
	t.Setenv("PATH", m.Home+":"+os.Getenv("PATH"))
	must(t, addLogin(t.Context(), []string{"service", `<Ann & "Ben">`}))
	if got, _ := os.ReadFile(m.Path("loaded")); string(got) != `coffer True service <Ann & "Ben">`+"\n" {
		t.Errorf("launchd would read %q", got)
	}
	must(t, removeLogin(t.Context()))
	if _, err := os.Stat(agentFile()); err == nil {
		t.Error("the agent still exists")
	}
}
