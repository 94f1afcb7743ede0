package notify

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/config"
	"coffer/internal/problem"
)

// TestMain makes the pauses between attempts short.
func TestMain(m *testing.M) {
	for i := range retries {
		retries[i] = 20 * time.Millisecond
	}
	os.Exit(m.Run())
}

const canary = "canary-8e1f"

func secretFile(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// request is a request that the local server received.
type request struct {
	path string
	body []byte
}

// server answers with the statuses in turn, and then always with the last one.
func server(t *testing.T, statuses ...int) (url string, got <-chan request) {
	t.Helper()
	requests := make(chan request, 100)
	var mu sync.Mutex
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		status := statuses[0]
		if len(statuses) > 1 {
			statuses = statuses[1:]
		}
		mu.Unlock()
		if status == http.StatusFound {
			w.Header().Set("Location", "/elsewhere")
		}
		w.WriteHeader(status)
		requests <- request{r.URL.Path, body}
	}))
	t.Cleanup(s.Close)
	return s.URL, requests
}

// newSettings returns settings with c. By default, messages do not appear on the desktop of the developer.
func newSettings(c config.Notify) *config.Settings {
	if c.Desktop == nil {
		c.Desktop = new(bool)
	}
	return &config.Settings{Host: "laptop", Notify: c}
}

// newTestNotifier returns a notifier. Its log must contain no secret.
func newTestNotifier(t *testing.T) (*Notifier, *observer.ObservedLogs) {
	t.Helper()
	core, logs := observer.New(zapcore.DebugLevel)
	t.Cleanup(func() {
		for _, l := range logs.All() {
			if text := fmt.Sprint(l.Message, l.ContextMap()); strings.Contains(text, canary) {
				t.Errorf("a secret is in the log: %s", text)
			}
		}
	})
	return New(zap.New(core)), logs
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(20 * time.Second):
		t.Fatal("nothing came")
	}
	return v
}

var notice = Notice{Change: Started, Problems: problem.List{{ID: "overdue:letters", Kind: "overdue", Folder: "letters",
	Since: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), Text: "source letters has not been backed up for 3 days",
	Anonymized: "a source has not been backed up for longer than it may", Hint: advice.Do("", action.BackUp.For("letters"))}}}

// TestWebhook: a message contains no names, and arrives after the server was offline for a while.
func TestWebhook(t *testing.T) {
	url, got := server(t, 503, 500, 200)
	c := config.Notify{Webhook: config.NotifyWebhook{URLFile: secretFile(t, url+"/hook/"+canary)}}
	n, _ := newTestNotifier(t)
	n.Notify(t.Context(), newSettings(c), notice)
	var r request
	for range 3 {
		r = receive(t, got)
	}
	if r.path != "/hook/"+canary {
		t.Errorf("sent to %s", r.path)
	}
	var m Message
	if err := json.Unmarshal(r.body, &m); err != nil || m.Event != "problem" || len(m.Problems) != 1 || m.Problems[0].Kind != "overdue" || m.Host != "" {
		t.Errorf("%+v, %v", m, err)
	}
	for _, name := range []string{"letters", "laptop"} {
		if strings.Contains(string(r.body), name) {
			t.Errorf("%s is in %s", name, r.body)
		}
	}
	c.Details = true
	n.Notify(t.Context(), newSettings(c), notice)
	if r = receive(t, got); !strings.Contains(string(r.body), "letters") || !strings.Contains(string(r.body), `"host":"laptop"`) {
		t.Errorf("no details in %s", r.body)
	}
	n.Notify(t.Context(), newSettings(c), Notice{Change: Resolved, Problems: notice.Problems})
	if r = receive(t, got); !strings.Contains(string(r.body), `"event":"solved"`) || strings.Contains(string(r.body), "what to do") ||
		!strings.Contains(string(r.body), "- resolved: ") {
		t.Errorf("got %s", r.body)
	}
}

// TestRefused: a permanent error is not repeated, and redirects are not followed. The log does not
// contain the address.
func TestRefused(t *testing.T) {
	url, got := server(t, 404, 302, 500)
	c := config.Notify{Webhook: config.NotifyWebhook{URLFile: secretFile(t, url+"/"+canary)}}
	n, logs := newTestNotifier(t)
	for range 2 {
		n.Notify(t.Context(), newSettings(c), notice)
		if r := receive(t, got); r.path != "/"+canary {
			t.Errorf("asked for %s", r.path)
		}
	}
	n.Notify(t.Context(), newSettings(c), notice)
	for range len(retries) + 1 {
		receive(t, got)
	}
	for begin := time.Now(); logs.FilterMessage("gave up on a notification").Len() < 3; time.Sleep(10 * time.Millisecond) {
		if time.Since(begin) > 20*time.Second {
			t.Fatalf("given up: %v", logs.All())
		}
	}
	if len(got) > 0 {
		t.Errorf("%d more requests", len(got))
	}
}

// TestPing: a ping that does not get through is tried again. On a busy day, there is not a ping for each backup.
func TestPing(t *testing.T) {
	url, got := server(t, 503, 503, 200)
	n, _ := newTestNotifier(t)
	docs := Monitor{Folder: "docs", File: secretFile(t, url+"/"+canary)}
	n.Ping(t.Context(), docs, false)
	for range 3 {
		if r := receive(t, got); r.path != "/"+canary || len(r.body) > 0 {
			t.Errorf("got %s %q", r.path, r.body)
		}
	}

	// Only a new monitor gets the next ping.
	n.Ping(t.Context(), docs, false)
	receive(t, n.pinged["docs"].done)
	docs.File = secretFile(t, url+"/new")
	n.Ping(t.Context(), docs, false)
	if r := receive(t, got); r.path != "/new" {
		t.Errorf("got %s", r.path)
	}
}

// A change of the verdict is sent at once, also right after another ping.
func TestPingFail(t *testing.T) {
	url, got := server(t, 200, 200, 200)
	n, _ := newTestNotifier(t)
	docs := Monitor{Folder: "docs", File: secretFile(t, url+"/check?create=1")}

	for _, want := range []string{"/check", "/check/fail", "/check"} {
		n.Ping(t.Context(), docs, want == "/check/fail")
		if r := receive(t, got); r.path != want {
			t.Errorf("got %s, want %s", r.path, want)
		}
	}
}

// TestTestMessage: a test message reports for each channel whether it works. The report does not contain the address.
func TestTestMessage(t *testing.T) {
	t.Setenv("DBUS_SESSION_BUS_ADDRESS", "")
	t.Setenv("XDG_RUNTIME_DIR", "")
	url, got := server(t, 200)
	u := newSettings(config.Notify{Webhook: config.NotifyWebhook{URLFile: secretFile(t, url)}, Desktop: new(true),
		Mail: config.NotifyMail{Server: "127.0.0.1:1", From: "a@example.org", To: []string{"b@example.org"}}})
	all := Test(t.Context(), u)
	if len(all) != 3 || all[0] != (Delivery{Channel: "webhook"}) || !strings.Contains(all[1].Error, "connection refused") || !strings.Contains(all[2].Error, "no session bus") {
		t.Errorf("got %+v", all)
	}
	if r := receive(t, got); !strings.Contains(string(r.body), `"event":"test"`) {
		t.Errorf("got %s", r.body)
	}
	u = newSettings(config.Notify{Webhook: config.NotifyWebhook{URLFile: secretFile(t, "http://127.0.0.1:1/"+canary)}})
	if all = Test(t.Context(), u); len(all) != 1 || !strings.Contains(all[0].Error, "connection refused") || strings.Contains(all[0].Error, canary) || strings.Contains(all[0].Error, "127.0.0.1:1/") {
		t.Errorf("got %+v", all)
	}
}

// ntfy and Gotify get the text for people, even if it is very long.
func TestReadableText(t *testing.T) {
	url, got := server(t, 200)
	hook := config.NotifyWebhook{URLFile: secretFile(t, url)}
	long := Notice{Change: Alert, Text: strings.Repeat("€", 2000)}

	Send(t.Context(), newSettings(config.Notify{Ntfy: hook}), long)
	if body := receive(t, got).body; len(body) >= 4096 || !utf8.Valid(body) || !strings.HasPrefix(string(body), "€") {
		t.Errorf("ntfy got %s", body)
	}

	Send(t.Context(), newSettings(config.Notify{Gotify: hook}), long)
	var m struct{ Title, Message string }
	err := json.Unmarshal(receive(t, got).body, &m)
	if err != nil || m.Title != "coffer: was this you?" || m.Message != long.Text {
		t.Errorf("Gotify got %+v, %v", m, err)
	}
}

// After a restart, old messages and those for a channel that is off are dropped.
func TestResend(t *testing.T) {
	url, got := server(t, 200)
	n, _ := newTestNotifier(t)
	now := time.Now()

	n.Resend(t.Context(), newSettings(config.Notify{Webhook: config.NotifyWebhook{URLFile: secretFile(t, url)}}), []Unsent{
		{Channel: "webhook", Message: Message{Text: "old", Time: now.Add(-2 * resendTTL)}},
		{Channel: "mail", Message: Message{Text: "off", Time: now}},
		{Channel: "webhook", Message: Message{Text: "recent", Time: now}},
	})
	if r := receive(t, got); !strings.Contains(string(r.body), "recent") {
		t.Errorf("got %s", r.body)
	}
}

// healthchecks.io answers with the status 200 even if the address names no check.
func TestPingOfUnknownCheck(t *testing.T) {
	for answer, accepted := range map[string]bool{"OK": true, "OK (not found)": false, "OK (rate limited)": false} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, answer)
		}))
		if err := TryPing(t.Context(), s.URL); (err == nil) != accepted {
			t.Errorf("%s: got %v", answer, err)
		}
		s.Close()
	}
}

// Ransomware encrypts or deletes the settings folder along with everything else.
func TestMessagesSurviveTheirFiles(t *testing.T) {
	for name, attack := range map[string]func(file string) error{
		"deleted":   os.Remove,
		"encrypted": func(file string) error { return os.WriteFile(file, []byte("U2FsdGVkX1+9z"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			url, got := server(t, http.StatusOK)
			u := newSettings(config.Notify{Webhook: config.NotifyWebhook{URLFile: secretFile(t, url)}, PingFile: secretFile(t, url)})
			n := New(zap.NewNop())
			n.LoadSecrets(u)
			if err := errors.Join(attack(u.Notify.Webhook.URLFile), attack(u.Notify.PingFile)); err != nil {
				t.Fatal(err)
			}

			n.Notify(t.Context(), u, Notice{Change: Started, Problems: problem.List{{Anonymized: "ransomware"}}})
			if r := <-got; !strings.Contains(string(r.body), "ransomware") {
				t.Errorf("the webhook got %s", r.body)
			}
			n.Ping(t.Context(), Monitor{File: u.Notify.PingFile}, true)
			if r := <-got; r.path != "/fail" {
				t.Errorf("the monitor got %s", r.path)
			}

			// A test message has to show what will work after a restart.
			if all := Test(t.Context(), u); all[0].Error == "" {
				t.Errorf("the test has passed: %+v", all)
			}
		})
	}
}
