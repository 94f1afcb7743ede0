package clitest

// This file runs flows without a terminal, as the web UI does. Each flow has a process of its own, so that it has the
// home folder of a person, and a kill is real. The process sends each screen to the test, which answers it.

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"coffer/app/cli"
	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/test/need"
)

// Screen is an [ask.Screen] without its functions.
type Screen struct {
	Title, Text, Button string
	Choices             []ask.Choice
	Fields              []Field
	Papers              []ask.Paper
	Secret              []ask.Line
	Grants              string
	Mistake, Hint       string
	Back                bool
	Steps               []ask.Stage
	Step                int
}

// Field is an [ask.Field] without its functions.
type Field struct {
	Label, Example string
	Kind           ask.Kind
}

// ScreenOf returns what the user sees of s.
func ScreenOf(s ask.Screen) Screen {
	out := Screen{Title: s.Title, Text: s.Text, Button: s.Button, Papers: s.Papers, Secret: s.Secret,
		Grants: s.AccessEvent, Back: s.Back, Steps: s.Steps, Step: s.Step}
	if s.Choices != nil {
		out.Choices = s.Choices()
	}
	for _, field := range s.Fields {
		out.Fields = append(out.Fields, Field{field.Label, field.Example, field.Kind})
	}
	if s.Mistake != nil {
		out.Mistake = s.Mistake.Error()
		out.Hint = errhint.Of(s.Mistake).String()
	}
	return out
}

// AllText returns all text of the screen, except for Secret and Papers.
func (s Screen) AllText() string {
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

// Response is what the user does at a screen. The zero value presses the button of a screen without fields.
type Response struct {
	Answer             ask.Answer
	Back, Cancel, Kill bool
	ThenCancel         bool // Cancel follows the answer at once
}

// Responder decides what to do at a screen. It may get the same screen several times.
type Responder func(Screen) Response

// Script has a function for each screen. The key is a part of the title, and the longest matching key counts.
type Script map[string]Responder

// Click selects the first choice whose name contains name.
// "Yes" and "No" stand for accepting and declining.
func Click(name string) Responder {
	value, isYesOrNo := ask.TypedYesOrNo(name)
	return func(s Screen) Response {
		for _, c := range s.Choices {
			if (isYesOrNo && c.Value == value) || (!isYesOrNo && c.Value != "" && strings.Contains(c.Name, name)) {
				return Response{Answer: ask.Answer{c.Value}}
			}
		}
		return Response{}
	}
}

// Enter fills the fields, and presses the button.
func Enter(texts ...string) Responder {
	return func(Screen) Response { return Response{Answer: texts} }
}

// GoBack presses Back.
func GoBack(Screen) Response { return Response{Back: true} }

// CancelFlow presses Cancel.
func CancelFlow(Screen) Response { return Response{Cancel: true} }

// InSequence uses each of all once, and then repeats the last one.
func InSequence(all ...Responder) Responder {
	return func(s Screen) Response {
		next := all[0]
		if len(all) > 1 {
			all = all[1:]
		}
		return next(s)
	}
}

// Find returns the function for s, or nil.
func (sc Script) Find(s Screen) (found Responder) {
	longest := -1
	for key, respond := range sc {
		if strings.Contains(s.Title, key) && len(key) > longest {
			longest = len(key)
			found = respond
		}
	}
	return found
}

// FlowRun is the record of one run of a flow.
type FlowRun struct {
	Screens  []Screen
	Messages []string // the messages, as a terminal shows them
	Progress []string // the texts of Progress
	Status   int      // as the command would exit; killed after a kill
	Error    string
	Hint     string
}

// Killed is the status of a flow that the test has killed.
const Killed = -1

// MessageText returns all lines that the flow has told, and its error.
func (r *FlowRun) MessageText() string {
	return strings.TrimSpace(strings.Join(slices.Concat(r.Messages, []string{r.Error, r.Hint}), "\n"))
}

// VisibleText returns all text that the user has seen, except for the Secret and the Papers of open questions.
func (r *FlowRun) VisibleText() string {
	var all []string
	for _, s := range r.Screens {
		all = append(all, s.AllText())
	}
	return strings.Join(slices.Concat(all, r.Progress, []string{r.MessageText()}), "\n\n")
}

// Titles returns the title of each screen.
func (r *FlowRun) Titles() (all []string) {
	for _, s := range r.Screens {
		all = append(all, s.Title)
	}
	return all
}

// WantStatus stops the test unless the flow has ended with status.
func (r *FlowRun) WantStatus(t *testing.T, status int) *FlowRun {
	t.Helper()
	if r.Status != status {
		t.Fatalf("the flow ends with %d, want %d:\n%s", r.Status, status, r.VisibleText())
	}
	return r
}

// WantNoSecrets fails if one of the secrets appears outside the Secret of an open question.
func (r *FlowRun) WantNoSecrets(t *testing.T, secrets ...string) {
	t.Helper()
	words := r.VisibleText()
	for _, secret := range secrets {
		if strings.Contains(words, secret) {
			t.Errorf("the secret %q appears outside an open question:\n%s", secret, words)
		}
	}
}

// Jargon matches the words and commands that a beginner must not meet.
var Jargon = regexp.MustCompile(`(?i)\b(vault|sudo|systemctl|cofferd)|\s--\w|(:|  ) *coffer [a-z]+`)

// MaxScreens ends a test whose answers the flow never accepts.
const MaxScreens = 40

// Flow runs the command args with a scripted front end instead of the terminal.
func (u *User) Flow(sc Script, args ...string) *FlowRun {
	u.T.Helper()
	return u.flowWith(sc, -1, Response{}, args)
}

// flowWith is like [User.Flow], but reacts to the screen with the index at with instead.
func (u *User) flowWith(sc Script, at int, instead Response, args []string) *FlowRun {
	t := u.T
	t.Helper()
	fromFlow, flowOut := newPipe(t)
	flowIn, toFlow := newPipe(t)

	var printed strings.Builder
	cmd := u.Cmd(args...)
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

	run := new(FlowRun)
	events := json.NewDecoder(fromFlow)
	for {
		var e flowEvent
		if err := events.Decode(&e); err != nil {
			stop()
			t.Fatalf("the flow has crashed: %v\n%s\n%s", err, run.VisibleText(), &printed)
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
			run.Status = Killed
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
				run.WantNoSecrets(t, line.Text)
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
func (r *FlowRun) record(e flowEvent) bool {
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
func (r *FlowRun) respond(t *testing.T, sc Script, s Screen) Response {
	t.Helper()
	respond := sc.Find(s)
	if respond == nil || len(r.Screens) > MaxScreens {
		t.Fatalf("the script cannot answer %q:\n%s", s.Title, r.VisibleText())
	}

	got := respond(s)
	offered := len(got.Answer) > 0 && got.Answer[0] != "" && s.Offers(got.Answer[0])
	answers := !got.Back && !got.Cancel && !got.Kill
	if (got.Back && !s.Back) || (answers && s.Choices != nil && !offered) {
		t.Fatalf("%q does not offer %+v:\n%s", s.Title, got, r.VisibleText())
	}
	return got
}

// FlowCase is the world before a flow, and what the user will do.
type FlowCase struct {
	User   *User
	Args   []string
	Script Script

	// From and to are the titles of the first and the last question for Back, Cancel and a kill. They are empty, unless
	// another test has the questions before or after them.
	From, To string

	// Again returns the command that the user starts after Cancel or a kill. It may be nil, which means args.
	Again func() []string

	// End checks and describes the result of the last run, such as the settings and the remaining tries of a password.
	// The description must not contain random values.
	End func(last *FlowRun) string
}

// RunWithInterruptions runs a flow straight, and returns that run. Then it repeats the flow three times for each question: with
// Back, with Cancel and a new run, and with a kill and a new run. Each end must equal that of the straight run.
// newCase sets up a fresh case for each of them.
func RunWithInterruptions(t *testing.T, newCase func(t *testing.T) FlowCase) (straight *FlowRun) {
	t.Helper()
	var want, from, to string
	var first *testing.T
	ok := t.Run("straight", func(t *testing.T) {
		first = t
		tr := newCase(t)
		straight = tr.User.Flow(tr.Script, tr.Args...)
		want = tr.describe(straight)
		from = tr.From
		to = tr.To
	})
	if first != nil && first.Skipped() {
		need.Skipped(t, []byte("the subtest says what is missing"))
	}
	if !ok || straight == nil {
		t.FailNow()
	}

	if need.Short(t) {
		return straight
	}

	for at, s := range straight.Screens {
		if at < slices.Index(straight.Titles(), from) {
			continue
		}

		ways := map[string]Response{"cancel": {Cancel: true}, "kill": {Kill: true}}
		if s.Back {
			ways["back"] = Response{Back: true}
		}
		for name, interrupt := range ways {
			t.Run(fmt.Sprintf("%s at %d %s", name, at+1, s.Title), func(t *testing.T) {
				tr := newCase(t)
				last := tr.runWith(t, at, interrupt)
				if got := tr.describe(last); got != want {
					t.Errorf("the end is\n%s\nwant\n%s\nThe user saw:\n%s", got, want, last.VisibleText())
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
func (c FlowCase) runWith(t *testing.T, at int, interrupt Response) *FlowRun {
	t.Helper()
	first := c.User.flowWith(c.Script, at, interrupt, c.Args)
	if len(first.Screens) <= at {
		t.Fatalf("the flow has not reached the question:\n%s", first.VisibleText())
	}
	if interrupt.Back {
		return first
	}
	if first.Status == cli.ExitOK {
		t.Errorf("the stopped flow ends with success:\n%s", first.VisibleText())
	}

	args := c.Args
	if c.Again != nil {
		args = c.Again()
	}
	return c.User.Flow(c.Script, args...)
}

func (c FlowCase) describe(last *FlowRun) string {
	text := fmt.Sprintf("status %d\n%s", last.Status, c.End(last))
	return strings.ReplaceAll(text, c.User.Home, "~")
}

// Offers reports whether s has a choice with this value.
func (s Screen) Offers(value string) bool {
	return slices.ContainsFunc(s.Choices, func(c ask.Choice) bool { return c.Value == value })
}
