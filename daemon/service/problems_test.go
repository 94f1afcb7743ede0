package service

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"coffer/daemon"
	"coffer/internal/config"
	"coffer/internal/notify"
	"coffer/internal/problem"
	"coffer/machine"
	"coffer/machine/checkup"
	"coffer/test/need"
)

// The CLI, its JSON output, the web UI, the notifications and the metrics render the same list of problems.
func TestOneListOfProblems(t *testing.T) {
	need.Slow(t)
	var mu sync.Mutex
	notified := make(map[string]bool) // by text
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var m notify.Message
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		for _, p := range m.Problems {
			notified[p.Text] = true
		}
	}))
	defer webhook.Close()

	// The scheduler finds the failing command, and the checks find the others.
	m := newTestMachine(t)
	m.Write("webhook", webhook.URL)
	m.config.Notify = config.Notify{After: config.Duration(time.Nanosecond), Details: true}
	m.config.Notify.Webhook.URLFile = m.Path("webhook")
	m.config.Folders[0].After = "false"
	m.writeConfig()
	m.Write("docs/letter", "Dear Anna,")
	p := m.start()
	p.waitForBackup(time.Time{})

	opened, err := machine.Open(m.Path("coffer.toml"), machine.Options{})
	must(t, err)
	target := opened.Targets()[0]
	must(t, target.Update(func(s *machine.State) { s.RepairedAt = time.Now().Unix() }))
	target.Repositories().LocalStates()[0].RecordDamage([]string{"index/"}, nil)
	p.waitForStatus("the failed command", func(st daemon.Status) bool {
		return slices.ContainsFunc(st.Problems, func(x problem.Problem) bool { return x.Kind == problem.CommandFailed })
	})

	var result struct{ Problems problem.List }
	asJSON, _, jsonStatus := m.Run("coffer", "status", "--json")
	must(t, json.Unmarshal([]byte(asJSON), &result))
	text, _, textStatus := m.Run("coffer", "status")
	if jsonStatus != 1 || textStatus != 1 {
		t.Errorf("the exit statuses are %d and %d", jsonStatus, textStatus)
	}
	page := p.signIn("").get("/", "")

	response, err := http.Get(p.address("metrics") + "/metrics")
	must(t, err)
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	must(t, err)
	counted := regexp.MustCompile(`(?m)^coffer_problems\{kind="(.+)"\} [1-9]`).FindAllSubmatch(metrics, -1)
	if len(counted) != len(result.Problems) || len(counted) < 3 {
		t.Errorf("the metrics count %q, but the problems are %+v", counted, result.Problems)
	}

	for _, x := range result.Problems {
		// The web UI's headline shows the reason on a line of its own.
		summary, _, _ := strings.Cut(x.Text, ":")
		summary = strings.ReplaceAll(summary, "~/", "")
		if !strings.Contains(text, x.Text) || !strings.Contains(page, summary) {
			t.Errorf("%q is not in the status and the web UI:\n%s\n%s", x.Text, text, page)
		}
		if !bytes.Contains(metrics, fmt.Appendf(nil, "coffer_problems{kind=%q} 1", x.Kind)) {
			t.Errorf("the metrics do not count %q", x.Kind)
		}

		// The user has just been told about the disk by the setup, so that notification waits for a day.
		if x.Kind == checkup.KindDisk {
			continue
		}
		p.program.WaitUntil("the notification: "+x.Text, func() bool {
			m.Run("coffer", "backup") // the service looks for problems after each backup
			mu.Lock()
			defer mu.Unlock()
			return notified[x.Text]
		})
	}
}
