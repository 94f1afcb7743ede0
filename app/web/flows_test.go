package web

import (
	"context"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"coffer/app"
	"coffer/daemon"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/problem"
	"coffer/test/need"
	"coffer/test/testfiles"
	"coffer/test/testuser"
	"coffer/test/testvault"
)

// ordinaryUser is the ID of a user who may run flows.
const ordinaryUser = 1000

// offers are like the flows of the service.
var offers = []ask.Offer{
	{Actions: only(action.PrintSheet), Button: "Print a recovery sheet", Flow: askingFlow(yesOrNo("Print it?"), showKey, showKey)},
	{Actions: only(action.TrySheet), Button: "Check my recovery sheet", Flow: askingFlow(yesOrNo("Is it there?"))},
	{Actions: only(action.MakeHeirSheets), Button: "Sheets for your family"},
	{Actions: only(action.SetPassword), Button: "Password and card"},
	{Actions: only(action.JoinVault), Button: "Enter an invitation or pairing code"},
	{Actions: only(action.AddTarget), Button: "Add a target", Flow: askingFlow(yesOrNo("This disk?"))},
	{Actions: only(action.EnableEndpoint), Button: "Turn on and test"},
	{Actions: only(action.EditTarget), Button: "Enter a new access key"},
	{Actions: only(action.RemoveTarget), Button: "Remove the target", ForArg: func(string) ask.Flow { return askingFlow() }},
}

func only(a action.Action) []action.Action { return []action.Action{a} }

// serveFlows returns a user who has just signed in at the web UI of another process of the site's service.
func (s *site) serveFlows(t *testing.T, uid int, flows ...ask.Offer) (*Web, *user) {
	t.Helper()
	s.calls = nil
	w := New(Config{API: s.fakeService, Port: testPort, Log: zap.NewNop(), Flows: flows, User: uid})
	t.Cleanup(w.Close)
	return w, signInAt(t, w, w.access)
}

func (u *user) start(command string) int { return u.post("/flow/start", "flow", command).Code }

func TestFlowsInService(t *testing.T) {
	s := emptySite(t)

	inBubble(t, "one at a time", func(t *testing.T) {
		_, u := s.serveFlows(t, ordinaryUser, offers...)
		u.get("/flow")
		u.checkText("Everything is backed up", "!waiting for you")
		u.start("target add")
		u.start("key try")
		u.checkText("Another task is still open", "Add a target", "This disk?", `!id="answer"`)
		u.start("target add")
		u.checkText("This disk?", `id="answer"`)
		question := u.id()
		u.get("/")
		u.checkText("waiting for you")

		u.post("/flow", "id", question, "value", "yes")
		u.checkText("<h1>Done")
		u.post("/flow/leave")
		u.checkText("Everything is backed up", "!waiting for you")
		u.start("key try")
		u.checkText("Is it there?")
	})

	inBubble(t, "root", func(t *testing.T) {
		w, u := s.serveFlows(t, 0, offers...)
		u.get("/settings")
		u.checkText(">sudo coffer target add</code>", `!name="flow"`)
		if status := u.start("key print"); status != http.StatusForbidden || w.wizard.current() != nil {
			t.Errorf("root's flow: %d", status)
		}
		u.checkText(">sudo coffer key print</code>")
	})

	inBubble(t, "old session", func(t *testing.T) {
		w, u := s.serveFlows(t, ordinaryUser, offers...)
		time.Sleep(flowWindow - time.Second)
		u.start("key print")

		// A flow that has started may take longer.
		time.Sleep(time.Minute)
		u.answer("yes")
		u.checkText(secretLine)
		u.post("/flow", "stop", "1")

		const refusal = "For your safety, open coffer again from your menu."
		u.post("/flow/again")
		u.checkText(refusal)
		u.start("key print")
		u.checkText(refusal)

		u = signInAt(t, w, w.access)
		u.start("key print")
		u.checkText("Print it?")
	})

	inBubble(t, "idle hour", func(t *testing.T) {
		_, u := s.serveFlows(t, ordinaryUser, offers...)
		u.start("key print")
		u.answer("yes")
		time.Sleep(IdleLimit + time.Second)
		u.get("/flow")
		u.checkText("<h1>Stopped", "!"+secretLine)
	})

	inBubble(t, "the service stops", func(t *testing.T) {
		w, u := s.serveFlows(t, ordinaryUser, offers...)
		u.start("key print")
		w.Close()
		u.start("key try")
		u.get("/flow")
		u.checkText("<h1>Stopped")
	})

	inBubble(t, "a secret causes one alert", func(t *testing.T) {
		_, u := s.serveFlows(t, ordinaryUser, offers...)
		u.start("key print")
		s.checkCalls(t)
		u.answer("yes")
		s.checkCalls(t, "Your recovery sheet was shown in a browser")
		u.answer()
		u.answer()
		s.checkCalls(t, "Your recovery sheet was shown in a browser")
	})

	inBubble(t, "a saved secret causes an alert", func(t *testing.T) {
		where := ask.Question{Title: "Where?", Fields: []ask.Field{{Kind: ask.Folder}}, AccessEvent: "A sheet was saved"}
		_, u := s.serveFlows(t, ordinaryUser, ask.Offer{Actions: only(action.MakeHeirSheets), Secret: "A sheet", Flow: askingFlow(where)})
		u.start("heirs")
		s.checkCalls(t)
		u.answer("~/stick")
		s.checkCalls(t, "A sheet was saved in a browser")
	})
}

func (s *site) checkCalls(t *testing.T, want ...string) {
	t.Helper()
	s.fakeService.mu.Lock()
	defer s.fakeService.mu.Unlock()
	if !slices.Equal(s.calls, want) {
		t.Errorf("the service was asked for %q, want %q", s.calls, want)
	}
}

// The web UI notices a changed target by itself, also if the flow then waits or fails. The service uses the change.
func TestChangedTargetCausesAlert(t *testing.T) {
	s := emptySite(t)
	for name, after := range map[string]ask.Flow{
		"waits":  askingFlow(yesOrNo("More?")),
		"panics": func(context.Context, ask.Frontend) error { panic("bug") },
	} {
		w, u := s.serveFlows(t, ordinaryUser, ask.Offer{Actions: only(action.AddTarget), Flow: func(ctx context.Context, f ask.Frontend) error {
			added := config.Target{Name: name, Path: t.TempDir()}
			if err := config.Add(s.Machine().File, &config.Settings{Targets: []config.Target{added}}); err != nil {
				return err
			}
			return after(ctx, f)
		}})
		u.start("target add")
		w.wizard.current().waitForScreen(t.Context())
		s.checkCalls(t, "A backup target was changed in a browser")

		w.Close()
		if _, err := s.Machine().Target(name); err != nil {
			t.Error(err)
		}
	}
}

func TestOtherSettingCausesNoAlert(t *testing.T) {
	s := emptySite(t)
	_, u := s.serveFlows(t, ordinaryUser)
	u.post("/settings", "name", "mobile", "value", "yes")
	s.checkCalls(t)
}

// A night with a closed lid must count as a night. No test can stop the monotonic clock.
func TestSignInAgesDuringSleep(t *testing.T) {
	w, _ := emptySite(t).serveFlows(t, ordinaryUser)
	if at := w.signedInAt(); at.String() != at.Round(0).String() {
		t.Errorf("%v uses the monotonic clock", at)
	}
}

func TestNewAccessKeyIsChange(t *testing.T) {
	s := emptySite(t)
	file := s.Machine().File
	s.write("secret", "old")
	bucket := config.Target{Name: "b", URL: "https://s3.example.org/anna", AccessKeyFile: s.home("secret"), SecretKeyFile: s.home("secret")}
	testfiles.Must(t, config.Add(file, &config.Settings{Targets: []config.Target{bucket}}))

	before := fingerprintTargets(file)
	testfiles.Must(t, os.WriteFile(s.home("secret"), []byte("new"), 0o600))
	if fingerprintTargets(file) == before {
		t.Error("the new key is no change")
	}
}

func TestHintsGetButtons(t *testing.T) {
	s := emptySite(t)
	for _, c := range []struct {
		hint advice.Hint
		want []string
	}{
		{advice.Do("Print it", action.PrintSheet), []string{"Print it: ", `value="key print"`, "!<code"}},
		{advice.Do("", action.EditTarget.For("my bucket")), []string{`value="target edit"`, "!<code"}},
		{
			advice.Do("Was it you?", action.TrySheet).Do("If not", action.ReplaceKey).Say("Then call Ben."),
			[]string{`value="key try"`, ">coffer key replace</code>", "Then call Ben."},
		},
		{advice.Do("", action.Restore.For("~/a b")), []string{`/files?path=~%2Fa+b"`, "!<code"}},
		{advice.Do("", action.RestoreExact.For("~/a", "0123456789")), []string{"/files/back?backup=0123456789&mode=exact&path=~%2Fa"}},
		{advice.Do("", action.RestoreMissing.For("~/a", "0123456789")), []string{"/files/back?backup=0123456789&mode=missing&path=~%2Fa"}},
		{advice.Do("", action.AddFolder.For("/mnt/nas")), []string{`/folders/add" name="path" value="/mnt/nas"`}},

		// The user has to fill in the path.
		{advice.Do("", action.RestoreBackup.For("PATH", "01234567")), []string{">coffer restore PATH --at 01234567</code>"}},

		// A button would ignore the option.
		{advice.Do("", action.Restore.For("/a").With(action.From("old"))), []string{">coffer restore /a --from old</code>"}},

		// Words never become a button, even if a file name looks like advice.
		{advice.Say("Print it: coffer key print"), []string{"!<button", "!<code"}},
	} {
		s.fakeService.status.Problems = problem.List{{Severity: problem.Warning, Text: "The sheet is old.", Hint: c.hint}}
		_, u := s.serveFlows(t, ordinaryUser, offers...)
		u.get("/")
		u.checkText("The sheet is old.")
		u.page = u.find(`The sheet is old\.(.*)`)
		u.checkText(c.want...)
	}
}

// The headline offers the flow that solves its problem.
func TestHeadlineGetsButton(t *testing.T) {
	s := emptySite(t)
	for _, p := range []problem.Problem{
		{Kind: "sheet", Text: "Print a new recovery sheet.", Hint: advice.Do("Print it", action.PrintSheet)},
		{Kind: "key", Text: "The key is new.", Hint: advice.Do("Print it", action.PrintSheet)},
	} {
		s.fakeService.status.Problems = problem.List{p}
		s.fakeService.status.Headline = daemon.Verdict(&s.fakeService.status)
		_, u := s.serveFlows(t, ordinaryUser, offers...)
		u.get("/")
		u.page = u.find(`(<button class="button primary"[^>]*>)`)
		u.checkText(`value="key print"`)
	}
}

// The web UI of a read-only session reports an hour without a click. The requests of the script do not count.
func TestIdleReadOnlySession(t *testing.T) {
	s := emptySite(t)
	synctest.Test(t, func(t *testing.T) {
		idle := make(chan time.Time, 1)
		w := New(Config{
			API: s.fakeService, Port: testPort, Log: zap.NewNop(),
			IdleLimit: time.Hour, OnIdle: func() { idle <- time.Now() },
		})
		u := signInAt(t, w, w.access)
		time.Sleep(50 * time.Minute)
		u.get("/activity")
		clicked := time.Now()

		time.Sleep(50 * time.Minute)
		u.handler = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			r.Header.Set("Sec-Fetch-Dest", "empty")
			w.ServeHTTP(rw, r)
		})
		u.get("/activity")
		if after := (<-idle).Sub(clicked); after != time.Hour {
			t.Errorf("idle after %v", after)
		}
	})
}

// The last screen of a setup starts only the flows that it suggests, and not from a forgotten tab.
func TestFollowUps(t *testing.T) {
	begin := func(t *testing.T) *user {
		_, u := runStandalone(t, StandaloneConfig{FollowUps: offers, Flow: func(_ context.Context, f ask.Frontend) error {
			f.Tell(ask.Message{Tone: ask.Warning, Text: "The disk is fragile.", Hint: advice.Do("Add one", action.AddTarget)})
			f.Tell(ask.Message{Tone: ask.Warning, Text: "A folder is not back."})
			return nil
		}})
		u.checkText(`value="target add"`, "!<code")
		return u
	}

	inBubble(t, "suggested", func(t *testing.T) {
		u := begin(t)
		u.start("target add")
		u.checkText("This disk?")
		u.post("/flow", "stop", "1")
		u.checkText("<h1>Stopped", "Show my backups", "The disk is fragile.", "A folder is not back.")

		u.start("target add")
		u.answer("yes")
		u.checkText("<h1>Done", "!The disk is fragile.", "A folder is not back.")

		time.Sleep(flowWindow)
		if status := u.post("/flow/again").Code; status != http.StatusForbidden {
			t.Errorf("a forgotten tab gets the status %d", status)
		}
	})

	inBubble(t, "not suggested", func(t *testing.T) {
		if status := begin(t).start("key print"); status != http.StatusNotFound {
			t.Errorf("got status %d", status)
		}
	})

	inBubble(t, "too late", func(t *testing.T) {
		u := begin(t)
		time.Sleep(flowWindow)
		if status := u.start("target add"); status != http.StatusForbidden {
			t.Errorf("got status %d", status)
		}
	})
}

func TestHeadlineWithColonInName(t *testing.T) {
	s := emptySite(t)
	s.fakeService.status.Problems = problem.List{problem.Problem{}.WithReason("/Tax: 2025 is not backed up", "it is locked")}
	s.fakeService.status.Headline = daemon.Verdict(&s.fakeService.status)
	_, u := s.serveFlows(t, ordinaryUser)
	u.get("/")
	u.checkText(">/Tax: 2025 is not backed up</h1>", ">It is locked.</p>")
}

// The reminder works while the vault is off, which shows that it neither spends a try nor resets the count.
func TestPasswordReminder(t *testing.T) {
	need.Slow(t)
	const reminder, password = "Do you still remember your password?", "lemon harbour quiet velvet"
	s, v := emptySite(t), testvault.New(t, 1)
	m := s.Machine()
	_, u := s.serveFlows(t, ordinaryUser, app.Offers(m.File)...)
	waitFor := func(text string) {
		testuser.Eventually(t, text, func() bool { return strings.Contains(u.get("/flow").Body.String(), text) })
	}

	// The password is eight days old, but this computer has no hash of it.
	u.get("/")
	u.checkText("!" + reminder)

	v.Join(m.VaultClient(), v.Invitation(v.Laptops[0], "Ben"))
	_, err := m.VaultClient().Register(t.Context(), password, false)
	testfiles.Must(t, err)
	v.Servers[0].Stop()
	u.get("/")
	u.checkText(reminder)

	u.start(u.find(`value="([^"]+)">Check that I remember it`))
	waitFor("Do you remember your password?")
	u.answer("something else")
	waitFor("That is not the password")
	u.answer(password)
	waitFor("<h1>Correct")
	u.get("/")
	u.checkText("!" + reminder)
}
