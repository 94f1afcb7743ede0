package web

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/ask"
	"coffer/internal/errhint"
	"coffer/upstream"
)

// frontend is the web front end ([ask.Frontend]) for one run of a flow. It holds all state on the server, so a reload
// or a second tab shows the same screen.
type frontend struct {
	idle   *idleTimer
	cancel context.CancelFunc
	ended  chan struct{} // closed when the last screen is there

	mu            sync.Mutex
	screen        screen
	version       int           // counts the changes of screen
	screenChanged chan struct{} // closed and replaced when screen gets a new ID
	replies       chan reply    // for the open question

	last   lastQuestion
	ticked map[string]draft // of the folder choosers that were answered, by their titles, for Back
}

// screen is what the user sees of a flow: an open question, running work, or the result.
type screen struct {
	ID       string // random; an answer with another ID is from a double click or an old tab
	Steps    []ask.Stage
	Step     int
	Messages []ask.Message // since the last answer

	Question *ask.Screen // nil unless a question is open
	draft    draft

	Work    ask.Work
	Outage  string    // why the work waits for its storage; "" if it does not
	started time.Time // when this screen appeared

	Ended   bool
	outcome ask.Result
	err     error // of the flow
	endedAt time.Time
}

// draft is what the user has entered for the open question.
type draft struct {
	texts  []string // for each field; "" for a hidden one
	folder string   // that the folder chooser shows; see [listFolder]
	picked []string // in the chooser for several folders
}

// reply is the result of [frontend.Ask].
type reply struct {
	answer ask.Answer
	err    error
}

// lastQuestion remembers the last question, in case it is asked again after invalid input.
type lastQuestion struct {
	title    string
	messages []ask.Message
	draft    draft
}

// startFrontend runs an interactive dialogue in a new goroutine, and returns the frontend that connects it to the
// browser. The idle timer is suspended while the dialogue is busy.
func startFrontend(ctx context.Context, flow ask.Flow, idle *idleTimer, log *zap.Logger) *frontend {
	ctx, cancel := context.WithCancel(ctx)
	f := &frontend{
		idle:          idle,
		cancel:        cancel,
		ended:         make(chan struct{}),
		screen:        screen{ID: rand.Text(), started: time.Now()},
		screenChanged: make(chan struct{}),
		ticked:        make(map[string]draft),
	}

	idle.suspend()
	go func() {
		defer close(f.ended)
		defer idle.resume()
		defer cancel()

		outcome, err := ask.Run(upstream.OnOutage(ctx, f.setOutage), recoverPanics(flow, log), f)
		if err != nil && ctx.Err() != nil {
			err = context.Canceled
		}
		f.finish(outcome, err)
	}()
	return f
}

var errPanic = errhint.With(errors.New("coffer ran into a bug and had to stop"), "Your backups are not affected.")

// recoverPanics returns flow with its panics turned into errors, because the service must continue.
func recoverPanics(flow ask.Flow, log *zap.Logger) ask.Flow {
	return func(ctx context.Context, f ask.Frontend) (err error) {
		defer func() {
			cause := recover()
			if cause == nil {
				return
			}

			// Log only the type of a panic value that is not a runtime error, since it may contain a secret. zap's
			// stack traces omit arguments.
			text := fmt.Sprintf("%T", cause)
			if known, ok := cause.(runtime.Error); ok {
				text = known.Error()
			}
			log.Error("web: panic in a flow", zap.String("panic", text), zap.Stack("stack"))
			err = errPanic
		}()
		return flow(ctx, f)
	}
}

// show replaces the screen, and gives it a new ID. The caller must hold mu.
func (f *frontend) show(s screen) {
	s.ID = rand.Text()
	s.started = time.Now()
	f.screen = s
	f.version++
	close(f.screenChanged)
	f.screenChanged = make(chan struct{})
}

// finish shows the result screen.
func (f *frontend) finish(outcome ask.Result, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last = lastQuestion{}

	// Round drops the monotonic clock, which stands still while the machine sleeps.
	s := screen{Steps: f.screen.Steps, Step: f.screen.Step, Ended: true, outcome: outcome, err: err, endedAt: time.Now().Round(0)}
	if s.hasBackups() {
		s.Step = len(s.Steps) - 1
	}
	f.show(s)
}

// Ask implements [ask.Frontend]. It shows the question and blocks until a browser request calls [frontend.reply] or ctx
// is done.
func (f *frontend) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	id, replies := f.open(s)

	// Waiting for the user counts as idle time.
	f.idle.resume()
	defer f.idle.suspend()

	select {
	case r := <-replies:
		return r.answer, r.err
	case <-ctx.Done():
		f.reply(id, reply{err: ctx.Err()}, draft{})
		return nil, ctx.Err()
	}
}

// open shows a question. It returns the ID of the screen, and the channel that will get the reply.
func (f *frontend) open(q ask.Screen) (id string, replies <-chan reply) {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := screen{Question: &q, Steps: q.Steps, Step: q.Step, Messages: f.screen.Messages, draft: firstDraft(q.Question)}

	if earlier, ok := f.ticked[q.Title]; ok {
		s.draft = earlier
	}

	// When repeating a question after invalid input, keep its messages and what the user entered.
	if q.Mistake != nil && q.Title == f.last.title {
		s.Messages = ask.Distinct(slices.Concat(f.last.messages, s.Messages))
		s.draft = f.last.draft
	}

	f.last = lastQuestion{}
	f.replies = make(chan reply, 1)
	f.show(s)
	return f.screen.ID, f.replies
}

// reply closes the open question and passes r to the waiting [frontend.Ask]. It saves the user's input so that the
// form can be refilled if the question is repeated. It does nothing unless id is the ID of the current screen.
func (f *frontend) reply(id string, r reply, entered draft) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.screen
	if s.ID != id || s.Question == nil {
		return
	}

	f.last = lastQuestion{title: s.Question.Title, messages: s.Messages, draft: entered}
	if r.err == nil && choosesFolders(s.Question.Question) {
		f.ticked[s.Question.Title] = entered
	}

	f.show(screen{Steps: s.Steps, Step: s.Step})
	f.replies <- r
}

// revise shows the open question again, with the user's updated input and an optional validation error. It does
// nothing unless id is the ID of the current screen.
func (f *frontend) revise(id string, entered draft, inputErr error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.screen
	if s.ID != id || s.Question == nil {
		return
	}

	q := *s.Question
	q.Mistake = inputErr
	s.Question = &q
	s.draft = entered
	f.show(s)
}

// MayStop reports whether the screen has a Cancel button.
func (s screen) MayStop() bool { return !s.Ended && !s.Work.Uninterruptible }

// stop cancels the flow, like Ctrl-C in a terminal. It does nothing and returns false if id is stale or the screen has no
// Cancel button.
func (f *frontend) stop(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.screen
	if s.ID != id || !s.MayStop() {
		return false
	}

	f.cancel()
	f.show(screen{Steps: s.Steps, Step: s.Step, Work: ask.Work{What: "Stopping", Uninterruptible: true}})
	return true
}

// setOutage shows why the storage does not respond, or with nil that it does.
func (f *frontend) setOutage(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if text := outageText(err); f.screen.Outage != text {
		f.screen.Outage = text
		f.version++
	}
}

// Tell implements [ask.Frontend].
func (f *frontend) Tell(m ask.Message) {
	if m.Tone == ask.Next {
		// Next steps are shown only on the result screen.
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.screen.Messages = ask.Distinct(append(slices.Clip(f.screen.Messages), m))
	f.version++
}

// Progress implements [ask.Frontend].
func (f *frontend) Progress(w ask.Work) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.screen.Ended {
		return
	}

	// The screen must not go on saying what the flow has waited for.
	if f.screen.Work.Waiting {
		f.screen.Messages = slices.DeleteFunc(slices.Clone(f.screen.Messages), func(m ask.Message) bool { return m.Tone == ask.Commentary })
	}
	f.screen.Work = w
	f.version++
}

// current returns the screen and its version.
func (f *frontend) current() (screen, int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.screen, f.version
}

// waitForScreen blocks until the flow asks a question or ends, or ctx is done.
func (f *frontend) waitForScreen(ctx context.Context) {
	for {
		f.mu.Lock()
		s, moved := f.screen, f.screenChanged
		f.mu.Unlock()
		if s.Question != nil || s.Ended {
			return
		}

		select {
		case <-moved:
		case <-ctx.Done():
			return
		}
	}
}
