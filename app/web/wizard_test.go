package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"coffer/app/op"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/test/testfiles"
)

// The secrets of the flows in the tests.
const (
	secretLine = "7K2M-QX9D-4HTB-W6RA"
	secretPDF  = "%PDF of the key"
)

// user uses the web UI without a network, so that a test can run in a bubble of package synctest.
type user struct {
	t       *testing.T
	handler http.Handler
	access  *access
	cookie  *http.Cookie
	page    string // the last one, without HTML escapes
}

const testPort = 9921

func signInAt(t *testing.T, handler http.Handler, a *access) *user {
	t.Helper()
	u := &user{t: t, handler: handler, access: a}
	_, token, _ := strings.Cut(a.NewLoginURL(), "#")
	u.cookie = u.send("POST", "/login", url.Values{"token": {token}}).Result().Cookies()[0]
	return u
}

// runStandalone starts a flow, and shows its first screen.
func runStandalone(t *testing.T, c StandaloneConfig) (*Standalone, *user) {
	t.Helper()
	c.Port = testPort
	if c.Log == nil {
		c.Log = zap.NewNop()
	}
	a := NewStandalone(t.Context(), c)
	u := signInAt(t, a, a.access)
	u.get("/")
	return a, u
}

func (u *user) send(method, path string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "http://localhost:"+u.access.port+path, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if u.cookie != nil {
		r.AddCookie(u.cookie)
	}
	answer := httptest.NewRecorder()
	u.handler.ServeHTTP(answer, r)
	return answer
}

// follow follows redirects, and keeps the page.
func (u *user) follow(answer *httptest.ResponseRecorder) *httptest.ResponseRecorder {
	for answer.Code == http.StatusSeeOther {
		address, _, _ := strings.Cut(answer.Header().Get("Location"), "#")
		answer = u.send("GET", address, nil)
	}
	u.page = html.UnescapeString(answer.Body.String())
	return answer
}

func (u *user) get(view string) *httptest.ResponseRecorder {
	return u.follow(u.send("GET", u.access.root+view, nil))
}

// post sends a form with pairs of names and values. It has the ID of the last page, unless the pairs contain one.
func (u *user) post(view string, pairs ...string) *httptest.ResponseRecorder {
	form := make(url.Values)
	for pair := range slices.Chunk(pairs, 2) {
		form.Add(pair[0], pair[1])
	}
	if !form.Has("id") {
		form.Set("id", u.id())
	}
	return u.follow(u.send("POST", u.access.root+view, form))
}

func (u *user) answer(values ...string) {
	var pairs []string
	for _, value := range values {
		pairs = append(pairs, "value", value)
	}
	u.post("/flow", pairs...)
}

// find returns the first group of a pattern in the page, or "".
func (u *user) find(pattern string) string {
	if m := regexp.MustCompile(pattern).FindStringSubmatch(u.page); m != nil {
		return m[1]
	}
	return ""
}

func (u *user) id() string        { return u.find(`name="id" value="(\w+)"`) }
func (u *user) paperLink() string { return u.find(`href="/\w+(/flow/paper/[^"]+)"`) }

// checkText checks that the page contains each text, and does not contain the texts that begin with "!".
func (u *user) checkText(texts ...string) {
	u.t.Helper()
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(u.page, text) == absent {
			u.t.Fatalf("%q: want present = %v in\n%s", text, !absent, u.page)
		}
	}
}

// inBubble runs a test with a simulated clock.
func inBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func yesOrNo(title string) ask.Question {
	return ask.Question{Title: title, Choices: ask.FixedChoices(ask.Choice{Value: "yes", Name: "Go on"}, ask.Choice{Value: "no", Name: "Stay"})}
}

// askingFlow returns a flow that asks some questions in steps, and tells each answer.
func askingFlow(questions ...ask.Question) ask.Flow {
	return func(ctx context.Context, f ask.Frontend) error {
		var steps []ask.Step
		for _, q := range questions {
			steps = append(steps, ask.Step{Name: "Step", Run: func(ctx context.Context) error {
				answer, err := ask.Ask(ctx, f, q)
				if err == nil {
					f.Tell(ask.Message{Text: fmt.Sprintf("Got %q", answer)})
				}
				return err
			}})
		}
		return ask.Steps(ctx, steps...)
	}
}

var showKey = ask.Question{
	Title:  "Print the sheet",
	Papers: []ask.Paper{{Name: "Recovery sheet", PDF: []byte(secretPDF)}},
	Secret: []ask.Line{{Label: "Line 1", Text: secretLine}},
}

func TestAnswers(t *testing.T) {
	inBubble(t, "a reload shows the same question, and an old ID is ignored", func(t *testing.T) {
		_, u := runStandalone(t, StandaloneConfig{Flow: askingFlow(yesOrNo("First?"), yesOrNo("Second?"))})
		first := u.id()
		u.get("/")
		u.post("/flow", "id", first, "value", "yes")
		u.checkText("Second?")

		for _, button := range []string{"value", "back", "stop"} {
			u.post("/flow", "id", first, button, "no")
			u.checkText("Second?", `Got ["yes"]`)
		}
		u.post("/flow", "back", "1")
		u.checkText("First?", `!name="back"`)
		if u.id() == first {
			t.Error("the question has its old ID again")
		}
		u.post("/flow", "back", "1")
		u.checkText("First?")
	})

	inBubble(t, "only a current choice is an answer", func(t *testing.T) {
		var plugged atomic.Bool
		const odd = "disk:a b\n\xff"
		q := ask.Question{Title: "Where?", Shortcut: func(line string) (string, bool) { return line, true }}
		q.Choices = func() []ask.Choice {
			if plugged.Load() {
				return []ask.Choice{{Value: odd, Name: "Backup", Icon: "unknown"}}
			}
			return []ask.Choice{{Name: "Plug in a USB disk"}}
		}
		_, u := runStandalone(t, StandaloneConfig{Flow: askingFlow(q)})
		for _, value := range []string{"", url.QueryEscape(odd), "typed:/etc"} {
			u.answer(value)
			u.checkText("Where?", "no longer available")
		}

		plugged.Store(true)
		u.get("/flow/live")
		u.answer(u.find(`name="value" value="([^"]*)"`))
		u.checkText("Done", fmt.Sprintf("%q", odd))
	})

	inBubble(t, "an input error marks its field, and keeps all but the hidden text", func(t *testing.T) {
		refuse := func(text string) error {
			if text == "wrong" {
				return errhint.With(errors.New("this line has a typo"), "Compare it with the paper.")
			}
			return nil
		}
		fields := []ask.Field{{Label: "Name"}, {Label: "Line", Kind: ask.Code, Check: refuse}, {Label: "Password", Kind: ask.Hidden}}
		_, u := runStandalone(t, StandaloneConfig{Flow: askingFlow(yesOrNo("Ready?"), ask.Question{Title: "Who?", Fields: fields})})
		u.answer("yes")
		u.answer(" Anna ", "wrong", "top-secret")
		u.checkText(`value="Anna"`, `value="wrong"`, "!top-secret", "This line has a typo.", "Compare it", `Got ["yes"]`)
		if marked := u.find(`id="(field-\d)"[^>]*autofocus aria-invalid`); marked != "field-1" {
			t.Errorf("the marked field is %q", marked)
		}

		u.answer("too few")
		u.checkText("Who?")
		u.answer(" Anna ", "right", " spaces ")
		u.checkText("Done", `Got ["Anna" "right" " spaces "]`)
	})
}

func TestSecretsOnlyInOpenQuestion(t *testing.T) {
	for _, button := range []string{"continue", "back", "stop"} {
		inBubble(t, button, func(t *testing.T) {
			other := ask.Question{Title: "Another sheet", Papers: []ask.Paper{{Name: "Recovery sheet", PDF: []byte(secretPDF)}}}
			_, u := runStandalone(t, StandaloneConfig{Flow: askingFlow(other, showKey, other)})
			u.answer()
			u.checkText(secretLine, `class="secret" translate="no"`, "If your browser has saved this file, delete it after printing.")
			id, link := u.id(), u.paperLink()

			u.get("/flow/live")
			u.checkText("!" + secretLine)
			h := u.get(link).Header()
			if u.page != secretPDF || h.Get("Content-Type") != "application/pdf" || h.Get("Cache-Control") != "no-store" {
				t.Errorf("got %v, %q", h, u.page)
			}

			u.post("/flow", "id", id, button, "1")
			u.checkText("!" + secretLine)
			u.get(link)
			u.checkText("no longer available", "!"+secretPDF)
		})
	}
}

func TestResultScreens(t *testing.T) {
	tick := string(icons["ok"])
	for name, c := range map[string]struct {
		end  func() error
		want []string
	}{
		"done": {func() error { return nil }, []string{"<h1>One part has worked", tick, "Show my backups", "!Start again"}},
		"gaps": {func() error { return ask.ErrIncomplete }, []string{"<h1>Not finished", "!" + tick, "Show my backups"}},
		"failure": {
			func() error {
				return errhint.With(errors.New("the service did not start"), "Restart the computer.")
			},
			[]string{"<h1>This did not work", "The service did not start.", "Restart the", "!" + tick, "!Show my", "Start again"},
		},
		"panic": {func() error { panic(secretLine) }, []string{"ran into a bug", "!" + secretLine, "!" + tick, "Start again"}},
	} {
		inBubble(t, name, func(t *testing.T) {
			core, logs := observer.New(zap.DebugLevel)
			_, u := runStandalone(t, StandaloneConfig{Log: zap.New(core), Flow: func(ctx context.Context, f ask.Frontend) error {
				f.Tell(ask.Message{Tone: ask.Warning, Text: "The disk is small.", Hint: advice.Say("Buy a larger one.")})
				f.Tell(ask.Message{Text: "Measured."})
				if _, err := ask.Ask(ctx, f, yesOrNo("Go on?")); err != nil {
					return err
				}
				f.Tell(ask.Message{Tone: ask.Done, Text: "One part has worked."})
				return c.end()
			}})
			u.checkText("The disk is small.", "Measured.")
			u.answer("yes")
			u.checkText(c.want...)
			u.checkText("The disk is small.", "Buy a larger one.", "!Measured.")
			if strings.Contains(fmt.Sprint(logs.All()), secretLine) {
				t.Error("the log contains the secret")
			}

			u.post("/flow/again")
			u.checkText("Go on?")
		})
	}
}

// A warning about an answer does not reach the last screen if the user has taken the answer back.
func TestBackDropsWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
			f.Tell(ask.Message{Tone: ask.Warning, Text: "Always."})
			return ask.Steps(ctx,
				ask.Step{Run: func(ctx context.Context) error {
					answer, err := ask.Ask(ctx, f, yesOrNo("Small disk?"))
					if slices.Contains(answer, "yes") {
						f.Tell(ask.Message{Tone: ask.Warning, Text: "It may not fit."})
					}
					return err
				}},
				ask.Step{Run: func(ctx context.Context) error { return askingFlow(yesOrNo("Sure?"))(ctx, f) }})
		}})
		u.answer("yes")
		u.checkText("It may not fit.")
		u.post("/flow", "back", "1")
		u.answer("no")
		u.answer("yes")
		u.checkText("Done", "Always.", "!It may not fit.")
	})
}

// The last screen leads with the outcome, and shows a repeated warning once.
func TestResultLeadsWithOutcome(t *testing.T) {
	for name, c := range map[string]struct {
		outcome ask.Message
		err     error
		title   string
	}{
		"success":                  {ask.Message{Tone: ask.Success, Text: "Your files are back."}, nil, "Your files are back"},
		"gaps":                     {ask.Message{Tone: ask.Partial, Text: "Your files are back, but:"}, ask.ErrIncomplete, "Your files are back, but:"},
		"a warning delays leaving": {ask.Message{Tone: ask.Success, Text: "Ready."}, ask.ErrRedirect, "Ready"},
	} {
		inBubble(t, name, func(t *testing.T) {
			_, u := runStandalone(t, StandaloneConfig{Flow: func(_ context.Context, f ask.Frontend) error {
				f.Tell(ask.Message{Tone: ask.Commentary, Text: "Found backups."})
				f.Tell(ask.Message{Tone: ask.Warning, Text: "The disk is small."})
				f.Tell(ask.Message{Tone: ask.Warning, Text: "The disk is small."})
				f.Tell(c.outcome)
				f.Tell(ask.Message{Tone: ask.Done, Text: "Your card is ready."})
				return c.err
			}})
			u.checkText("<h1>"+c.title+"</h1>", "Your card is ready.", "!Found backups.", "!data-skip")
			if n := strings.Count(u.page, "The disk is small."); n != 1 {
				t.Errorf("the warning appears %d times", n)
			}
		})
	}
}

// Cancel stops a question or a long copy, but never work that may be a try of a password.
func TestCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tried := make(chan struct{})
		_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
			f.Progress(ask.Work{What: "Measuring", Done: 1, All: 2})
			if _, err := ask.Ask(ctx, f, yesOrNo("Try?")); err != nil {
				return err
			}
			f.Progress(ask.Work{What: "Checking the password", Uninterruptible: true})
			<-tried
			if ctx.Err() != nil {
				t.Error("the try was interrupted")
			}

			f.Progress(ask.Work{What: "Restoring", Detail: "1 of 2 files", Done: 1, All: 2})
			<-ctx.Done()
			return errors.New("the copy has failed")
		}})
		u.post("/flow", "stop", "1")
		u.checkText("<h1>Stopped", "!Show my backups")
		u.post("/flow/again")

		question := u.id()
		u.answer("yes")
		u.checkText("Checking the password", "!Cancel")
		u.post("/flow", "stop", "1")
		u.post("/flow", "id", question, "stop", "1")
		close(tried)

		synctest.Wait()
		u.get("/flow")
		u.checkText("Restoring", "1 of 2 files", "Cancel")
		u.post("/flow", "stop", "1")
		u.checkText("<h1>Stopped", "!has failed")
	})
}

// A flow that waits for a long import keeps all others from starting, so the user must be able to cancel it.
func TestCancelWhileWaiting(t *testing.T) {
	dir := t.TempDir()
	testfiles.Write(t, dir, "coffer.toml", "state_dir = 'state'\ncache_dir = 'cache'\n[[target]]\nname = 'disk'\npath = 'disk'\n")
	settings, err := config.Load(filepath.Join(dir, "coffer.toml"))
	testfiles.Must(t, err)
	m, err := machine.New(filepath.Join(dir, "coffer.toml"), settings, nil, machine.Options{})
	testfiles.Must(t, err)
	holder, err := m.TryLockMaintenance("an import")
	testfiles.Must(t, err)
	defer holder.Release()

	synctest.Test(t, func(t *testing.T) {
		_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
			lock, err := (&op.Session{Frontend: f}).LockMaintenance(ctx, m, "a check")
			if err != nil {
				return err
			}
			defer lock.Release()
			<-ctx.Done()
			return ctx.Err()
		}})
		u.checkText("Waiting for an import", "Cancel")
		u.post("/flow", "stop", "1")
		u.checkText("<h1>Stopped")

		u.post("/flow/again")
		holder.Release()
		time.Sleep(time.Second)
		u.get("/flow")
		u.checkText("One moment", "!Waiting", "Cancel")
	})
}

// waitFor returns a function that says, without waiting, whether a.Wait has returned, and with which result.
func waitFor(a *Standalone) func() (ended bool, err error) {
	result := make(chan error, 1)
	go func() { result <- a.Wait() }()
	return func() (bool, error) {
		synctest.Wait()
		select {
		case err := <-result:
			return true, err
		default:
			return false, nil
		}
	}
}

func TestLeave(t *testing.T) {
	const link = "http://other.localhost:1/login#token"
	for name, result := range map[string]error{"done": nil, "skipped": ask.ErrRedirect} {
		inBubble(t, name, func(t *testing.T) {
			calls := 0
			a, u := runStandalone(t, StandaloneConfig{
				Flow: func(ctx context.Context, f ask.Frontend) error {
					return errors.Join(askingFlow(yesOrNo("Go?"))(ctx, f), result)
				},
				Leave: func(context.Context) (string, error) {
					calls++
					if calls == 1 {
						return "", errors.New("the service does not answer")
					}
					return link, nil
				},
			})
			ended := waitFor(a)
			u.post("/flow/leave")
			u.answer("yes")
			if strings.Contains(u.page, "data-skip") != (result != nil) || calls > 0 {
				t.Fatalf("%d calls, and\n%s", calls, u.page)
			}

			u.post("/flow/leave")
			u.checkText("The service does not answer.", "Show my backups", "!data-skip", "!<h1>Done")
			if done, _ := ended(); done {
				t.Fatal("the web UI has stopped")
			}

			if h := u.post("/flow/leave").Header(); h.Get("Refresh") != "0; url="+link {
				t.Errorf("got %v", h)
			}
			if done, err := ended(); !done || err != nil {
				t.Errorf("ended: %v, %v", done, err)
			}
		})
	}
}

func TestIdleHour(t *testing.T) {
	const almost = IdleLimit - time.Minute
	for _, answers := range []int{1, 2} {
		inBubble(t, fmt.Sprint(answers, " answers"), func(t *testing.T) {
			a, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
				if err := askingFlow(yesOrNo("Copy?"))(ctx, f); err != nil {
					return err
				}
				time.Sleep(3 * IdleLimit)
				return askingFlow(showKey)(ctx, f)
			}})
			ended := waitFor(a)
			pass := func(d time.Duration, want bool) {
				t.Helper()
				time.Sleep(d)
				if done, err := ended(); done != want || (done && !errors.Is(err, ErrIdle)) {
					t.Fatalf("ended: %v, %v", done, err)
				}
			}

			pass(almost, false)
			u.get("/flow")
			pass(almost, false)
			u.answer("yes")
			pass(3*IdleLimit, false)
			if answers == 2 {
				u.get("/flow")
				u.answer()
			}

			// Neither the script nor an attacker keeps the web UI running.
			pass(almost, false)
			u.get("/flow/live")
			(&user{handler: a, access: a.access}).get("/flow")
			pass(2*time.Minute, true)
			u.get("/flow")
			u.checkText("!" + secretLine)
		})
	}
}

func TestFolderChooser(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	const odd = "a\n\xff"
	for _, dir := range []string{"Photos/2019", "documents", ".cache", odd} {
		testfiles.Must(t, os.MkdirAll(filepath.Join(home, dir), 0o700))
	}
	testfiles.Must(t, os.WriteFile(filepath.Join(home, "letter"), nil, 0o600))
	at := func(name string) string { return url.QueryEscape(filepath.Join(home, name)) }
	start := func(t *testing.T, kind ask.Kind) *user {
		_, u := runStandalone(t, StandaloneConfig{Flow: askingFlow(ask.Question{Title: "Which?", Fields: []ask.Field{{Kind: kind}}})})
		return u
	}

	inBubble(t, "several", func(t *testing.T) {
		u := start(t, ask.Folders)
		u.checkText("Photos", "documents", at(odd), "!.cache", "!letter", "! checked")
		u.post("/flow", "pick", at(odd), "open", at("Photos"))
		u.checkText("2019", "Also chosen", at(odd)+`" checked`)
		u.post("/flow", "pick", at(odd), "pick", at("Photos/2019"), "value", "documents")
		u.checkText("not the full path", at("Photos/2019")+`" checked`)

		u.post("/flow", "pick", at(odd), "pick", at("Photos/2019"), "value", "~/documents")
		u.checkText(fmt.Sprintf("Got %q", []string{home + "/" + odd, home + "/Photos/2019", home + "/documents"}))
	})

	inBubble(t, "one", func(t *testing.T) {
		u := start(t, ask.Folder)
		u.checkText("Home", "All other folders", "!Make it")
		u.answer("")
		u.checkText("No folder is selected.")
		u.post("/flow", "open", at("gone"))
		u.checkText("cannot open this folder")

		u.post("/flow", "open", at("documents"))
		for _, name := range []string{"", "..", "../out", "a/b", "/tmp"} {
			u.post("/flow", "make", "1", "name", name)
			u.checkText("simple name")
		}
		u.post("/flow", "make", "1", "name", "My backups")
		u.answer(u.find(`id="field-0" name="value" value="([^"]*)"`))
		u.checkText(fmt.Sprintf("Got [%q]", home+"/documents/My backups"))
		if _, err := os.Stat(home + "/documents/My backups"); err != nil {
			t.Error(err)
		}
	})
}

func TestBreadcrumbs(t *testing.T) {
	starts := []localFolder{{Path: "/home/anna", Name: "Home"}, {Path: "/media/anna/1234", Name: "Backup"}}
	for dir, want := range map[string]string{"/home/anna/a/b": "Home a b", "/media/anna/1234/c": "Backup c", "/srv": "/ srv"} {
		var names []string
		for _, f := range breadcrumbs(dir, starts) {
			names = append(names, f.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: got %q, want %q", dir, got, want)
		}
	}
}

// An error that the user has worked around is not part of the result, and a next step is not skipped.
func TestResultAfterWorkaround(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, u := runStandalone(t, StandaloneConfig{Flow: func(ctx context.Context, f ask.Frontend) error {
			f.Tell(ask.Message{Tone: ask.Failure, Text: "The bucket does not answer."})
			f.Tell(ask.Message{Tone: ask.Next, Hint: advice.Say("Keep the card with your passport.")})
			_, err := ask.Ask(ctx, f, yesOrNo("Use the disk?"))
			return cmp.Or(err, ask.ErrRedirect)
		}})
		u.checkText("The bucket", "!passport")
		u.answer("yes")
		u.checkText("!The bucket", "passport", "!data-skip")
	})
}
