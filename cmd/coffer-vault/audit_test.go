//go:build linux

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	httpserve "coffer/internal/serve"
	"coffer/raftstore"
	"coffer/test/need"
	"coffer/test/testuser"
	"coffer/vault/client"
	"coffer/vault/ppss"
	"coffer/vault/protocol"
)

// logLine is a line of a server's log.
type logLine struct {
	Level, Part, Message, Account string
	Guesses, Cleared              int
}

// logLines returns what the server has logged, without Raft's lines.
func (m *machine) logLines() (all []logLine) {
	m.t.Helper()
	for text := range strings.Lines(m.Log()) {
		var line logLine
		if !strings.HasSuffix(text, "\n") {
			break
		}
		must(m.t, json.Unmarshal([]byte(text), &line))
		if line.Part != "raft" {
			all = append(all, line)
		}
	}
	return all
}

// startMonitored starts a server with metrics, and returns a function that fetches a path from their port.
func startMonitored(t *testing.T, m *machine) (get func(path string) (status int, body string)) {
	metrics := testuser.FreeAddress(t)
	m.flags = append(m.flags, "--metrics", metrics)
	m.start()
	return func(path string) (status int, body string) {
		t.Helper()
		var response *http.Response
		testuser.Retry(t, "the metrics port", func() (err error) {
			response, err = http.Get("http://" + metrics + path)
			return err
		})
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		must(t, err)
		return response.StatusCode, string(text)
	}
}

// guessWrong spends one of the user's guesses.
func (u *testUser) guessWrong() {
	u.t.Helper()
	r, err := client.Find(u.t.Context(), u.card)
	must(u.t, err)
	if _, err := r.Try(u.t.Context(), "canary"); !errors.As(err, new(*client.WrongPasswordError)) {
		u.t.Fatalf("a wrong password: %v", err)
	}
}

// accountFile returns the file with the keys of the server's only account, whose name is the account's ID.
func (m *machine) accountFile() string {
	m.t.Helper()
	files, err := filepath.Glob(filepath.Join(m.dir, "keys", "*", "*"))
	if err != nil || len(files) != 1 {
		m.t.Fatalf("key files: %q, %v", files, err)
	}
	return files[0]
}

// The log tells the story of an account from the pairing to its lockout, and a restart does not repeat it.
func TestSecurityLog(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	get := startMonitored(t, m)
	anna := m.registerOnSingleServer()
	account := filepath.Base(m.accountFile())

	anna.guessWrong()
	anna.wantRecovers()
	for range protocol.GuessBudget {
		anna.guessWrong()
	}
	m.WaitUntil("the destruction of the key", func() bool { return strings.Contains(m.Log(), "key destroyed") })

	want := []logLine{
		{Level: "info", Message: "guess counted", Account: account, Guesses: 1},
		{Level: "info", Message: "guess counted", Account: account, Guesses: 2},
		{Level: "info", Message: "count reset", Account: account, Cleared: 2},
	}
	for i := range protocol.GuessBudget {
		want = append(want, logLine{Level: "info", Message: "guess counted", Account: account, Guesses: i + 1})
	}
	want = append(want, logLine{Level: "warn", Message: "account locked", Account: account},
		logLine{Level: "warn", Message: "key destroyed", Account: account})
	got := slices.DeleteFunc(m.logLines(), func(l logLine) bool { return l.Account == "" })
	if !slices.Equal(got, want) {
		t.Errorf("the log has\n%v\nwant\n%v", got, want)
	}
	if _, metrics := get("/metrics"); !strings.Contains(metrics, "\ncoffer_vault_lockouts_total 1\n") {
		t.Errorf("the metrics lack the lockout:\n%s", metrics)
	}

	_, err := anna.laptop.Check(t.Context())
	must(t, err)
	log := m.Log()
	for _, event := range []string{"pairing code issued", "server paired", `"uses_this_server":true`, "card replaced"} {
		if !strings.Contains(log, event) {
			t.Errorf("the log lacks %q", event)
		}
	}
	for _, private := range []string{"Anna", "127.0.0.1", "canary", anna.card.Code.String()} {
		if strings.Contains(log, private) {
			t.Errorf("the log contains %q", private)
		}
	}

	m.Kill()
	m.start()
	m.waitForLeader()
	if got := m.logLines(); len(got) != 1 || got[0].Message != "server started" {
		t.Errorf("after a restart, the log has %v", got)
	}
}

// Strangers add nothing to the log of a healthy server, and only a few lines to that of a broken one.
func TestFloodIsCountedAndNotLogged(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	get := startMonitored(t, m)
	anna := m.registerOnSingleServer()
	m.waitForLeader()
	before := m.Log()

	stranger := &http.Client{Transport: &http.Transport{TLSClientConfig: protocol.ServerTLS(nil)}}
	defer stranger.CloseIdleConnections()
	const rounds = 50
	requests := map[string]any{
		protocol.PathPair:  &protocol.PairRequest{},
		protocol.PathGuess: &protocol.Guess{},
		protocol.PathPut:   &protocol.PutBatch{},
		protocol.PathKey:   "not a request",
		raftstore.Path:     "not a member",
		"/wp-admin":        "not a path",
	}
	for range rounds {
		for path, request := range requests {
			if protocol.Call(t.Context(), stranger, m.address, path, request, new(any)) == nil {
				t.Fatalf("%s accepts a stranger", path)
			}
		}

		conn, err := net.Dial("tcp", m.address)
		must(t, err)
		_, err = conn.Write(bytes.Repeat([]byte{0x16}, 100))
		must(t, err)
		io.Copy(io.Discard, conn) // until the handshake has failed
		conn.Close()
	}

	if log := m.Log(); log != before {
		t.Errorf("strangers have added this to the log:\n%s", strings.TrimPrefix(log, before))
	}
	_, metrics := get("/metrics")
	for path := range requests {
		label := strings.Replace(path, "/wp-admin", "other", 1)
		if want := fmt.Sprintf("coffer_vault_unauthenticated_requests_total{path=%q} %d\n", label, rounds); !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}

	// Anyone can repeat a counted guess, which now fails every time.
	file := m.accountFile()
	must(t, errors.Join(os.Remove(file), os.Mkdir(file, 0o700)))
	var account protocol.ReadResponse
	card := protocol.CardKey(anna.card.Code)
	must(t, protocol.Call(t.Context(), stranger, m.address, protocol.PathRead, &protocol.ReadRequest{Card: protocol.Public(card)}, &account))
	_, element := ppss.GenerateKey()
	guess := protocol.NewGuess(card, account.Owner.AccountID(), account.State.Numbers.Scope(), element)
	for range rounds {
		if err := protocol.Call(t.Context(), stranger, m.address, protocol.PathGuess, guess, new(any)); !strings.Contains(fmt.Sprint(err), "status 500") {
			t.Fatalf("a guess without a readable key: %v", err)
		}
	}
	if lines := strings.Count(m.Log(), "answering /v1/guess"); lines != 20 {
		t.Errorf("%d failures have caused %d lines, want 20", rounds, lines)
	}
}

// A server is ready before it has an owner, and stops being ready, but not alive, while its disk is full.
func TestProbes(t *testing.T) {
	need.Slow(t)
	need.Mounts(t)
	t.Parallel()
	m := prepareMachine(t, "Anna")
	m.Must("mount", "-t", "tmpfs", "-o", "size=100m", "tmpfs", m.dir)
	t.Cleanup(func() { m.Run("umount", "--lazy", m.dir) })
	get := startMonitored(t, m)
	wantReady := func(status int, metric string) {
		t.Helper()
		alive, _ := get(httpserve.HealthyPath)
		ready, body := get(httpserve.ReadyPath)
		if alive != http.StatusOK || ready != status || body != http.StatusText(status)+"\n" {
			t.Errorf("liveness gives %d, and readiness %d with %q", alive, ready, body)
		}
		if _, metrics := get("/metrics"); !strings.Contains(metrics, "\ncoffer_vault_ready "+metric+"\n") {
			t.Errorf("coffer_vault_ready is not %s", metric)
		}
	}

	wantReady(http.StatusOK, "1")
	m.wantOutput(0, "", "probe")

	m.Must("fallocate", "--length", "50M", filepath.Join(m.dir, "filler"))
	wantReady(http.StatusServiceUnavailable, "0")
	m.wantOutput(1, "! https://…/-/ready answers 503 Service Unavailable\n  see: coffer-vault status", "probe")

	m.Kill()
	m.wantOutput(1, "! …connection refused\n  see: coffer-vault status", "probe")
}
