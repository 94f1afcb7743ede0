package app

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/daemon/service"
	"coffer/internal/ask"
	"coffer/internal/disk"
	"coffer/internal/env"
	"coffer/machine"
	"coffer/test/testfiles"
)

// scriptedUser is the [ask.Frontend] of the tests. It answers each question with the function whose key is part of the title.
type scriptedUser struct {
	t       *testing.T
	answers map[string]answer

	mu       sync.Mutex
	messages []ask.Message
}

type answer func(ask.Screen) (ask.Answer, error)

func (u *scriptedUser) Ask(_ context.Context, s ask.Screen) (ask.Answer, error) {
	if s.Mistake != nil {
		u.t.Fatalf("%q refuses the answer: %v", s.Title, s.Mistake)
	}
	for title, answer := range u.answers {
		if strings.Contains(s.Title, title) {
			return answer(s)
		}
	}
	u.t.Fatalf("there is no answer to %q, which follows\n%s", s.Title, u.transcript())
	return nil, nil
}

func (u *scriptedUser) Tell(m ask.Message) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.messages = append(u.messages, m)
}

func (u *scriptedUser) Progress(ask.Work) {}

// transcript returns all messages as a terminal would show them.
func (u *scriptedUser) transcript() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	var b strings.Builder
	for _, m := range u.messages {
		fmt.Fprintln(&b, m)
	}
	return b.String()
}

// pickChoice chooses the first answer whose name contains name. "Yes" and "No" stand for accepting and declining.
func pickChoice(name string) answer {
	value, isYesOrNo := ask.TypedYesOrNo(name)
	return func(s ask.Screen) (ask.Answer, error) {
		for _, c := range s.Choices() {
			if (isYesOrNo && c.Value == value) || (!isYesOrNo && strings.Contains(c.Name, name)) {
				return ask.Answer{c.Value}, nil
			}
		}
		return nil, fmt.Errorf("%q does not offer %q", s.Title, name)
	}
}

// enterText fills in the fields.
func enterText(texts ...string) answer {
	return func(ask.Screen) (ask.Answer, error) { return texts, nil }
}

func cancelFlow(ask.Screen) (ask.Answer, error) { return nil, context.Canceled }

// notepad is where a person copies the key or the card by hand.
type notepad struct{ lines []string }

// with adds the answers that write a page of the recovery sheet down, and type it back.
func (n *notepad) with(answers map[string]answer) map[string]answer {
	all := map[string]answer{
		"Make your recovery sheet": pickChoice("by hand"),
		"Keep a copy of your card": pickChoice("by hand"),
		"Write these": func(s ask.Screen) (ask.Answer, error) {
			n.lines = nil
			for _, line := range s.Secret {
				n.lines = append(n.lines, line.Text)
			}
			return nil, nil
		},
		"from your paper": func(s ask.Screen) (ask.Answer, error) { return n.lines[:len(s.Fields)], nil },
	}
	maps.Copy(all, answers)
	return all
}

// bareSystem has neither systemd nor disks, so that no test starts a service, or finds the disk of another test.
type bareSystem struct{}

var (
	_ service.Env = bareSystem{}
	_ disk.Env    = bareSystem{}
)

func (bareSystem) Listen(string) (net.Listener, error) { return nil, errors.ErrUnsupported }

func (bareSystem) Dial(ctx context.Context, socket string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", socket)
}

func (bareSystem) Logger() *zap.Logger                      { return zap.NewNop() }
func (bareSystem) SettingsInterval() time.Duration          { return time.Hour }
func (bareSystem) Disks() []disk.Disk                       { return nil }
func (bareSystem) Shares() []disk.Share                     { return nil }
func (bareSystem) WatchDisks(ctx context.Context, _ func()) { <-ctx.Done() }

// testMachine is a home folder. The process has only one at a time, so a new computer replaces the previous one.
type testMachine struct {
	t          *testing.T
	home, file string
}

func newTestMachine(t *testing.T) *testMachine {
	env.Set(bareSystem{})
	t.Cleanup(func() { env.Set(nil) })

	home := t.TempDir()
	c := &testMachine{t: t, home: home, file: filepath.Join(home, ".config", "coffer", "coffer.toml")}
	for _, name := range []string{"XDG_CONFIG_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR", "SUDO_USER"} {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", home)
	t.Setenv("COFFER_CONFIG", c.file)
	return c
}

// run runs an operation as the web UI does, and returns its result. The test fails unless its error is want.
func (tm *testMachine) run(want error, answers map[string]answer, do func(*App, context.Context) error) ask.Result {
	tm.t.Helper()
	p := &scriptedUser{t: tm.t, answers: answers}
	result, err := ask.Run(tm.t.Context(), Flow(tm.file, do), p)
	if !errors.Is(err, want) {
		tm.t.Fatalf("got %v, want %v, after\n%s", err, want, p.transcript())
	}
	return result
}

func (tm *testMachine) open() *machine.Machine {
	tm.t.Helper()
	m, err := machine.Open(tm.file, machine.Options{})
	testfiles.Must(tm.t, err)
	return m
}

// unattended returns an app that asks nothing.
func (tm *testMachine) unattended() *App {
	return &App{ConfigFile: tm.file, Frontend: &scriptedUser{t: tm.t}}
}

// saveLetter writes a letter, and backs it up.
func (tm *testMachine) saveLetter(text string) {
	tm.t.Helper()
	testfiles.Write(tm.t, tm.home, "docs/letter", text)
	_, err := tm.unattended().Backup(tm.t.Context(), tm.open(), nil, daemon.BackupRequest{})
	testfiles.Must(tm.t, err)
}

// checkLetter checks the text of the letter.
func (tm *testMachine) checkLetter(text string) {
	tm.t.Helper()
	if got, err := os.ReadFile(filepath.Join(tm.home, "docs", "letter")); err != nil || string(got) != text {
		tm.t.Errorf("the letter contains %q, want %q: %v", got, text, err)
	}
}
