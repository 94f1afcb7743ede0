package service

import (
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"

	"coffer/internal/config"
)

// A stop ends the process before it returns, so the next service can start at once.
func TestStop(t *testing.T) {
	m := newTestMachine(t)
	for range 2 {
		p := m.start()
		p.waitForLog("control socket")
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
		script         string // $n counts the starts
		runs, notified int
	}{
		{"exit 0", 1, 0},
		{"exit 75", 1, 0},
		{"exit 78", 1, 1},
		{"[ $n = 3 ] || kill -9 $$", 3, 0},
		{"[ $n = 9 ]", 9, 1},
		{"rm coffer.toml; exit 1", 1, 0},
	} {
		var notified atomic.Int32
		hook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { notified.Add(1) }))
		m := newTestMachine(t)
		m.Write("hook", hook.URL)
		m.config.Notify = config.Notify{Desktop: new(false), Webhook: config.NotifyWebhook{URLFile: m.Path("hook")}}
		m.writeConfig()
		_ = supervise(t.Context(), m.Path("coffer.toml"), 0, "sh", "-c", "cd; echo >&2; n=$(wc -l <state/service.log); "+c.script)
		hook.Close()
		if log, _ := os.ReadFile(logFile(m.config)); len(log) != c.runs || int(notified.Load()) != c.notified {
			t.Errorf("%s: %d starts and %d messages, want %d and %d", c.script, len(log), notified.Load(), c.runs, c.notified)
		}
	}
}
