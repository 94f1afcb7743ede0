package main

// This file runs flows without a terminal, as the web UI does. Each flow has a process of its own, so that it has the
// home folder of a person, and a kill is real. The process sends each screen to the test, which answers it.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"coffer/app"
	"coffer/internal/ask"
	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/test/need"
)

// screenData is an [ask.Screen] without its functions.
type screenData struct {
	Title, Text, Button string
	Choices             []ask.Choice
	Fields              []fieldData
	Papers              []ask.Paper
	Secret              []ask.Line
	Grants              string
	Mistake, Hint       string
	Back                bool
	Steps               []ask.Stage
	Step                int
}

type fieldData struct {
	Label, Example string
	Kind           ask.Kind
}

func screenDataOf(s ask.Screen) screenData {
	out := screenData{Title: s.Title, Text: s.Text, Button: s.Button, Papers: s.Papers, Secret: s.Secret,
		Grants: s.AccessEvent, Back: s.Back, Steps: s.Steps, Step: s.Step}
	if s.Choices != nil {
		out.Choices = s.Choices()
	}
	for _, field := range s.Fields {
		out.Fields = append(out.Fields, fieldData{field.Label, field.Example, field.Kind})
	}
	if s.Mistake != nil {
		out.Mistake = s.Mistake.Error()
		out.Hint = errhint.Of(s.Mistake).String()
	}
	return out
}

// text returns all text of the screen, except for Secret and Papers.
func (s screenData) text() string {
	all := []string{s.Title, s.Text, s.Mistake, s.Hint, s.Button}
	for _, step := range s.Steps {
		all = append(all, step.Name, step.About)
	}
	for _, c := range s.Choices {
		all = append(all, c.Name, c.Detail, c.Warning)
	}
	for _, f := range s.Fields {
		all = append(all, f.Label, f.Example)
	}
	return strings.Join(slices.DeleteFunc(all, func(text string) bool { return text == "" }), "\n")
}

// response is what the user does at a screen. The zero value presses the button of a screen without fields.
type response struct {
	Answer             ask.Answer
	Back, Cancel, Kill bool
	ThenCancel         bool // Cancel follows the answer at once
}

// responder decides what to do at a screen. It may get the same screen several times.
type responder func(screenData) response

// script has a function for each screen. The key is a part of the title, and the longest matching key counts.
type script map[string]responder

// click selects the first choice whose name contains name.
// "Yes" and "No" stand for accepting and declining.
func click(name string) responder {
	value, isYesOrNo := ask.TypedYesOrNo(name)
	return func(s screenData) response {
		for _, c := range s.Choices {
			if (isYesOrNo && c.Value == value) || (!isYesOrNo && c.Value != "" && strings.Contains(c.Name, name)) {
				return response{Answer: ask.Answer{c.Value}}
			}
		}
		return response{}
	}
}

// enter fills the fields, and presses the button.
func enter(texts ...string) responder {
	return func(screenData) response { return response{Answer: texts} }
}

// goBack presses Back.
func goBack(screenData) response { return response{Back: true} }

// cancelFlow presses Cancel.
func cancelFlow(screenData) response { return response{Cancel: true} }

// inSequence uses each of all once, and then repeats the last one.
func inSequence(all ...responder) responder {
	return func(s screenData) response {
		next := all[0]
		if len(all) > 1 {
			all = all[1:]
		}
		return next(s)
	}
}

// find returns the function for s, or nil.
func (sc script) find(s screenData) (found responder) {
	longest := -1
	for key, respond := range sc {
		if strings.Contains(s.Title, key) && len(key) > longest {
			longest = len(key)
			found = respond
		}
	}
	return found
}

// flowRun is the record of one run of a flow.
type flowRun struct {
	Screens  []screenData
	Messages []string // the messages, as a terminal shows them
	Progress []string // the texts of Progress
	Status   int      // as the command would exit; killed after a kill
	Error    string
	Hint     string
}

// killed is the status of a flow that the test has killed.
const killed = -1

// messageText returns all lines that the flow has told, and its error.
func (r *flowRun) messageText() string {
	return strings.TrimSpace(strings.Join(slices.Concat(r.Messages, []string{r.Error, r.Hint}), "\n"))
}

// visibleText returns all text that the user has seen, except for the Secret and the Papers of open questions.
func (r *flowRun) visibleText() string {
	var all []string
	for _, s := range r.Screens {
		all = append(all, s.text())
	}
	return strings.Join(slices.Concat(all, r.Progress, []string{r.messageText()}), "\n\n")
}

// titles returns the title of each screen.
func (r *flowRun) titles() (all []string) {
	for _, s := range r.Screens {
		all = append(all, s.Title)
	}
	return all
}

// wantStatus stops the test unless the flow has ended with status.
func (r *flowRun) wantStatus(t *testing.T, status int) *flowRun {
	t.Helper()
	if r.Status != status {
		t.Fatalf("the flow ends with %d, want %d:\n%s", r.Status, status, r.visibleText())
	}
	return r
}

// wantNoSecrets fails if one of the secrets appears outside the Secret of an open question.
func (r *flowRun) wantNoSecrets(t *testing.T, secrets ...string) {
	t.Helper()
	words := r.visibleText()
	for _, secret := range secrets {
		if strings.Contains(words, secret) {
			t.Errorf("the secret %q appears outside an open question:\n%s", secret, words)
		}
	}
}

// jargon matches the words and commands that a beginner must not meet.
var jargon = regexp.MustCompile(`(?i)\b(vault|sudo|systemctl|cofferd)|\s--\w|(:|  ) *coffer [a-z]+`)

// maxScreens ends a test whose answers the flow never accepts.
const maxScreens = 40

// flow runs the command args with a scripted front end instead of the terminal.
func (p *testUser) flow(sc script, args ...string) *flowRun {
	p.t.Helper()
	return p.flowWith(sc, -1, response{}, args)
}

// flowWith is like [testUser.flow], but reacts to the screen with the index at with instead.
func (p *testUser) flowWith(sc script, at int, instead response, args []string) *flowRun {
	t := p.t
	t.Helper()
	fromFlow, flowOut := newPipe(t)
	flowIn, toFlow := newPipe(t)

	var printed strings.Builder
	cmd := p.command(args...)
	cmd.Env = append(cmd.Env, flowVariable+"=1")
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{flowIn, flowOut}
	cmd.Stdout = &printed
	cmd.Stderr = &printed
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	flowOut.Close()
	stop := sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	defer stop()

	run := new(flowRun)
	events := json.NewDecoder(fromFlow)
	for {
		var e flowEvent
		if err := events.Decode(&e); err != nil {
			stop()
			t.Fatalf("the flow has crashed: %v\n%s\n%s", err, run.visibleText(), &printed)
		}
		if e.Screen == nil && run.record(e) {
			continue
		}
		if e.Screen == nil {
			// The process closes the pipe when it exits. An earlier kill would lose its counters for "make cover".
			_, _ = io.Copy(io.Discard, fromFlow)
			break
		}

		r := instead
		run.Screens = append(run.Screens, *e.Screen)
		if len(run.Screens)-1 != at {
			r = run.respond(t, sc, *e.Screen)
		}
		if r.Kill {
			run.Status = killed
			break
		}
		if err := json.NewEncoder(toFlow).Encode(r); err != nil {
			t.Fatal(err)
		}
	}

	stop()
	if printed.Len() > 0 {
		t.Errorf("the flow has written to the terminal:\n%s", &printed)
	}
	for _, s := range run.Screens {
		for _, line := range s.Secret {
			// A short line, such as the name of a disk, is no secret by itself.
			if len(line.Text) >= 16 && !strings.Contains(line.Text, "/") && !strings.Contains(line.Text, `"`) {
				run.wantNoSecrets(t, line.Text)
			}
		}
	}
	return run
}

func newPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	return r, w
}

// record notes an event that is not a screen, and reports whether the flow continues.
func (r *flowRun) record(e flowEvent) bool {
	switch {
	case e.End != nil:
		r.Status = e.End.Code
		r.Error = e.End.Error
		r.Hint = e.End.Hint.String()
		return false
	case e.Progress != "":
		r.Progress = append(r.Progress, e.Progress)
	default:
		r.Messages = append(r.Messages, e.Message)
	}
	return true
}

// respond returns the script's reaction to s. The test stops if the web UI would not allow it.
func (r *flowRun) respond(t *testing.T, sc script, s screenData) response {
	t.Helper()
	respond := sc.find(s)
	if respond == nil || len(r.Screens) > maxScreens {
		t.Fatalf("the script cannot answer %q:\n%s", s.Title, r.visibleText())
	}

	got := respond(s)
	offered := func(c ask.Choice) bool { return c.Value != "" && c.Value == firstArg(got.Answer) }
	answers := !got.Back && !got.Cancel && !got.Kill
	if got.Back && !s.Back || answers && s.Choices != nil && !slices.ContainsFunc(s.Choices, offered) {
		t.Fatalf("%q does not offer %+v:\n%s", s.Title, got, r.visibleText())
	}
	return got
}

// flowCase is the world before a flow, and what the user will do.
type flowCase struct {
	person *testUser
	args   []string
	script script

	// from and to are the titles of the first and the last question for Back, Cancel and a kill. They are empty, unless
	// another test has the questions before or after them.
	from, to string

	// again returns the command that the user starts after Cancel or a kill. It may be nil, which means args.
	again func() []string

	// end checks and describes the result of the last run, such as the settings and the remaining tries of a password.
	// The description must not contain random values.
	end func(last *flowRun) string
}

// runWithInterruptions runs a flow straight, and returns that run. Then it repeats the flow three times for each question: with
// Back, with Cancel and a new run, and with a kill and a new run. Each end must equal that of the straight run.
// newCase sets up a fresh case for each of them.
func runWithInterruptions(t *testing.T, newCase func(t *testing.T) flowCase) (straight *flowRun) {
	t.Helper()
	var want, from, to string
	var first *testing.T
	ok := t.Run("straight", func(t *testing.T) {
		first = t
		tr := newCase(t)
		straight = tr.person.flow(tr.script, tr.args...)
		want = tr.describe(straight)
		from = tr.from
		to = tr.to
	})
	if first != nil && first.Skipped() {
		need.Skipped(t, []byte("the subtest says what is missing"))
	}
	if !ok || straight == nil {
		t.FailNow()
	}

	if testing.Short() {
		return straight
	}

	for at, s := range straight.Screens {
		if at < slices.Index(straight.titles(), from) {
			continue
		}

		ways := map[string]response{"cancel": {Cancel: true}, "kill": {Kill: true}}
		if s.Back {
			ways["back"] = response{Back: true}
		}
		for name, interrupt := range ways {
			t.Run(fmt.Sprintf("%s at %d %s", name, at+1, s.Title), func(t *testing.T) {
				tr := newCase(t)
				last := tr.runWith(t, at, interrupt)
				if got := tr.describe(last); got != want {
					t.Errorf("the end is\n%s\nwant\n%s\nThe user saw:\n%s", got, want, last.visibleText())
				}
			})
		}
		if s.Title == to {
			break
		}
	}
	return straight
}

// runWith reacts to one screen with way, and then finishes the flow. It returns the last run.
func (tr flowCase) runWith(t *testing.T, at int, interrupt response) *flowRun {
	t.Helper()
	first := tr.person.flowWith(tr.script, at, interrupt, tr.args)
	if len(first.Screens) <= at {
		t.Fatalf("the flow has not reached the question:\n%s", first.visibleText())
	}
	if interrupt.Back {
		return first
	}
	if first.Status == exitOK {
		t.Errorf("the stopped flow ends with success:\n%s", first.visibleText())
	}

	args := tr.args
	if tr.again != nil {
		args = tr.again()
	}
	return tr.person.flow(tr.script, args...)
}

func (tr flowCase) describe(last *flowRun) string {
	text := fmt.Sprintf("status %d\n%s", last.Status, tr.end(last))
	return strings.ReplaceAll(text, tr.person.home, "~")
}

// flowVariable makes the test binary run its arguments as a flow.
const flowVariable = "COFFER_TEST_FLOW"

// flowEvent is a message from the process of a flow.
type flowEvent struct {
	Screen   *screenData
	End      *errorResult
	Progress string
	Message  string
}

// mainOrFlow is the main function of the test binary when it plays coffer.
func mainOrFlow() {
	if os.Getenv(flowVariable) == "" {
		main()
		return
	}

	// Programs that the flow starts must not inherit the variable or the pipes.
	os.Unsetenv(flowVariable)
	syscall.CloseOnExec(3)
	syscall.CloseOnExec(4)

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	frontend := &scriptedFrontend{
		in:     json.NewDecoder(os.NewFile(3, "reactions")),
		out:    json.NewEncoder(os.NewFile(4, "events")),
		cancel: cancel,
	}

	var end errorResult
	if err := flowNamed(os.Args[1:])(ctx, frontend); err != nil {
		end.Error = err.Error()
		end.Code, end.Hint = explain(err)
		if errors.Is(err, ask.ErrIncomplete) {
			end.Code = exitIncomplete
		}
	}
	frontend.send(flowEvent{End: &end})
}

// webFlows are the flows that start differently in the web UI than on the command line.
var webFlows = map[string]func(*app.App, context.Context) error{
	"setup": func(a *app.App, ctx context.Context) error {
		_, err := a.Setup(ctx, new(app.SetupOptions))
		return err
	},
	"page first": func(a *app.App, ctx context.Context) error { return a.Welcome(ctx, app.EndReadOnlySession) },
	"page look":  readOnlyFlow,
}

// flowNamed returns the flow of a command line. After the word "page", it returns the flow that the service offers.
func flowNamed(args []string) ask.Flow {
	for _, offer := range app.Offers(config.SettingsFile()) {
		if strings.Join(args, " ") == "page "+offer.Name() {
			return offer.Flow
		}
	}
	if do := webFlows[strings.Join(args, " ")]; do != nil {
		return app.Flow(config.SettingsFile(), do)
	}
	return app.Flow(config.SettingsFile(), func(a *app.App, ctx context.Context) error {
		root := (&cli{App: a, out: frontendWriter{a.Frontend}, err: frontendWriter{a.Frontend}}).root()
		root.SetArgs(args)
		return root.ExecuteContext(ctx)
	})
}

// frontendWriter passes on what a command prints by itself.
type frontendWriter struct{ frontend ask.Frontend }

func (w frontendWriter) Write(p []byte) (int, error) {
	w.frontend.Tell(ask.Message{Text: strings.TrimSuffix(string(p), "\n")})
	return len(p), nil
}

// scriptedFrontend is the [ask.Frontend] that the test controls.
type scriptedFrontend struct {
	in     *json.Decoder
	cancel func()

	mu  sync.Mutex
	out *json.Encoder
}

func (f *scriptedFrontend) send(e flowEvent) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if err := f.out.Encode(e); err != nil {
		panic(err)
	}
}

func (f *scriptedFrontend) Tell(m ask.Message) { f.send(flowEvent{Message: m.String()}) }

func (f *scriptedFrontend) Progress(w ask.Work) { f.send(flowEvent{Progress: w.What}) }

func (f *scriptedFrontend) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	out := screenDataOf(s)
	f.send(flowEvent{Screen: &out})

	var r response
	if err := f.in.Decode(&r); err != nil {
		return nil, err
	}
	switch {
	case r.ThenCancel:
		f.cancel()
	case r.Cancel:
		f.cancel()
		return nil, context.Canceled
	case r.Back:
		return nil, ask.ErrBack
	}
	return r.Answer, nil
}
