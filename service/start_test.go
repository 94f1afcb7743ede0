package service

import (
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"

	"coffer/internal/config"
	"coffer/internal/testfiles"
)

// A stop ends the process before it returns, so the next service can start at once.
func TestStop(t *testing.T) {
	m := newMachine(t)
	for range 2 {
		p := m.start()
		p.logged("control socket")
		testfiles.Must(t, p.Stop(t.Context()))
		defer func() {
			if <-p.done; !p.cmd.ProcessState.Success() {
				t.Errorf("%v\n%s", p.cmd.ProcessState, p.output())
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
		m.write("hook", hook.URL)
		m.config.Notify = config.Notify{Desktop: new(false), Webhook: config.NotifyWebhook{URLFile: m.path("hook")}}
		m.writeConfig()
		_ = supervise(t.Context(), m.path("coffer.toml"), 0, "sh", "-c", "cd; echo >&2; n=$(wc -l <state/service.log); "+c.script)
		hook.Close()
		if log, _ := os.ReadFile(logFile(m.config)); len(log) != c.runs || int(told.Load()) != c.told {
			t.Errorf("%s: %d starts and %d messages, want %d and %d", c.script, len(log), told.Load(), c.runs, c.told)
		}
	}
}

// TestAgent reads the file for macOS with another parser. Linux has no launchctl, so a script replaces it.
func TestAgent(t *testing.T) {
	m := newMachine(t)
	testfiles.Must(t, os.WriteFile(m.path("launchctl"), []byte(`#!/bin/sh
[ $1 = bootstrap ] && python3 -c 'import plistlib, sys
p = plistlib.load(sys.stdin.buffer); print(p["Label"], p["RunAtLoad"], *p["ProgramArguments"][1:])' <$3 >~/loaded`), 0o700))
	t.Setenv("PATH", m.dir+":"+os.Getenv("PATH"))
	testfiles.Must(t, addLogin(t.Context(), []string{"service", `<Ann & "Ben">`}))
	if got, _ := os.ReadFile(m.path("loaded")); string(got) != `coffer True service <Ann & "Ben">`+"\n" {
		t.Errorf("launchd would read %q", got)
	}
	testfiles.Must(t, removeLogin(t.Context()))
	if _, err := os.Stat(agentFile()); err == nil {
		t.Error("the agent still exists")
	}
}
