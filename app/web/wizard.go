package web

import (
	"cmp"
	"context"
	"errors"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
)

const (
	// settleTime is how long to wait for the next question after a click before showing a progress screen.
	settleTime = 700 * time.Millisecond

	progressTime = 250 * time.Millisecond // shortest time between two updates of a screen
	choicesTime  = 2 * time.Second        // longest time between them, so that a new disk appears
)

// paperCSP is for a PDF file. Browsers show it with an embedded viewer, which a sandbox would forbid.
const paperCSP = "default-src 'none'; object-src 'self'; frame-ancestors 'none'"

// wizard runs one flow at a time and serves its screens under /flow.
type wizard struct {
	access *access
	log    *zap.Logger
	ctx    context.Context // of all flows, and of the event streams
	idle   *idleTimer

	// leave returns the destination of the "Show my backups" button.
	leave func(context.Context) (link string, err error)

	// onLeft is called once the browser has been sent there. It is nil in the service, where the user can always
	// leave.
	onLeft func()

	// mayStart returns an error if the session must not start a flow.
	mayStart func() error

	// button returns the button for an action on the last screen s.
	button func(s screen, a action.Action) button

	// submissions protects the buttons of the last screen. It is nil in a [Standalone], where they all start a flow.
	submissions *submissions

	// firstEnded is when the first flow of a [Standalone] ended. It is nil until the user starts a follow-up.
	firstEnded atomic.Pointer[time.Time]

	mu       sync.Mutex
	task     task      // the last one that was started
	frontend *frontend // nil before the first flow

	resultShown bool  // a browser has shown the last screen
	leaveErr    error // why leave has failed
}

// task is a flow that the user has asked for.
type task struct {
	flow      ask.Flow
	name, arg string // identify it; see [namedOffer]
	title     string
	origin    origin
}

// openTaskError means that a task cannot start, because another one has not ended.
type openTaskError struct {
	task   task
	screen screen
}

func (e *openTaskError) Error() string { return "another task is still open" }

// start runs t in the background, unless it is running already. If another task is, it returns an [openTaskError].
func (w *wizard) start(t task) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.frontend != nil {
		switch s, _ := w.frontend.current(); {
		case s.Ended:
		case t.name == w.task.name && t.arg == w.task.arg:
			return nil
		default:
			return &openTaskError{w.task, s}
		}
	}
	if err := w.ctx.Err(); err != nil {
		return err
	}
	if err := w.mayStart(); err != nil {
		return err
	}

	w.task = t
	w.frontend = startFrontend(w.ctx, t.flow, w.idle, w.log)
	w.resultShown = false
	w.leaveErr = nil
	return nil
}

// current returns the front end of the most recent flow, or nil.
func (w *wizard) current() *frontend {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.frontend
}

// waiting reports whether a flow is running or has finished with a result that the user has not seen yet.
func (w *wizard) waiting() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.frontend != nil && !w.resultShown
}

// stopTimeout is how long a new task waits for the end of the one that it replaces.
const stopTimeout = 10 * time.Second

// stopAt cancels the flow if it still shows the screen id, and waits for it to end.
func (w *wizard) stopAt(id string) {
	if f := w.current(); f != nil && f.stop(id) {
		select {
		case <-f.ended:
		case <-time.After(stopTimeout):
		}
	}
}

// interrupt cancels the flow, like Ctrl-C, and waits for it to end.
func (w *wizard) interrupt() {
	if f := w.current(); f != nil {
		f.cancel()
		<-f.ended
	}
}

// routes returns the wizard's handlers, which operate on the most recent flow and redirect to the start page if there
// is none.
func (w *wizard) routes() map[string]handler {
	routes := make(map[string]handler)
	for pattern, handle := range map[string]func(http.ResponseWriter, *http.Request, *frontend) error{
		"GET /flow":                           w.show,
		"GET /flow/live":                      w.showLive,
		"GET /flow/events":                    w.events,
		"GET /flow/paper/{id}/{index}/{name}": w.sendPaper,
		"POST /flow":                          w.answer,
		"POST /flow/again":                    w.restart,
		"POST /flow/leave":                    w.leaveForBackups,
	} {
		routes[pattern] = func(rw http.ResponseWriter, r *http.Request) error {
			f := w.current()
			if f == nil {
				w.access.redirect(rw, r, "/")
				return nil
			}
			return handle(rw, r, f)
		}
	}
	return routes
}

// showNext redirects to the flow's current screen. It first waits up to settleTime for the next question or the
// result, so that a quick operation does not flash a progress screen.
func (w *wizard) showNext(rw http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), settleTime)
	defer cancel()
	w.current().waitForScreen(ctx)
	w.access.redirect(rw, r, "/flow")
}

// show sends the current screen of a flow as a whole page.
func (w *wizard) show(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	s, _ := f.current()
	v := liveView(s)
	v.Rail = w.isStandalone() || len(s.Steps) > 1
	switch {
	case s.Question != nil:
		v.addQuestion()
	case s.Ended:
		w.addResult(&v, f)
	}

	// Hints get buttons only on the last screen, because no other flow can start before this one has ended.
	view := frameData{Page: page{Name: "wizard", Title: v.Title(), Body: v}, URL: r.URL}
	if s.Ended {
		view.button = func(a action.Action) button { return w.button(s, a) }
	}
	if w.submissions != nil {
		view.once = w.submissions.field()
	}
	w.access.render(rw, http.StatusOK, "frame.html", view)
	return nil
}

// showLive renders only the self-updating parts of the screen, which contain no secrets.
func (w *wizard) showLive(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	s, _ := f.current()
	p := page{Name: "wizard", Body: liveView(s)}
	w.access.render(rw, http.StatusOK, "live", frameData{Page: p, URL: r.URL})
	return nil
}

// events streams server-sent events that tell the browser to refresh the wizard's screen; see [wizard.showLive]. It
// sends one whenever the screen changes, and also periodically to keep the choices current.
func (w *wizard) events(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	_, version := f.current()
	w.access.stream(rw, r, w.ctx.Done(), progressTime, choicesTime, func() bool {
		// Do not use f, because another flow may have started since.
		before := version
		_, version = w.current().current()
		return version != before
	})
	return nil
}

var errExpiredPaper = &pageError{http.StatusGone, "This sheet is no longer available.", advice.Say("Close this tab.")}

// sendPaper serves a printable PDF, such as the recovery sheet, that is attached to the question currently on screen.
func (w *wizard) sendPaper(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	s, _ := f.current()
	if s.Question == nil || s.ID != r.PathValue("id") {
		return errExpiredPaper
	}
	index, err := strconv.Atoi(r.PathValue("index"))
	if err != nil || index < 0 || index >= len(s.Question.Papers) {
		return errNoPage
	}

	paper := s.Question.Papers[index]
	h := rw.Header()
	h.Set("Content-Type", "application/pdf")
	h.Set("Content-Length", strconv.Itoa(len(paper.PDF)))
	h.Set("Content-Disposition", mime.FormatMediaType("inline", map[string]string{"filename": paper.Name + ".pdf"}))
	h.Set("Content-Security-Policy", paperCSP)

	// This fails only if the browser has disconnected.
	_, _ = rw.Write(paper.PDF)
	return nil
}

// answer handles every button of a running flow. Submissions with a stale screen ID are ignored.
func (w *wizard) answer(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	s, _ := f.current()
	form := r.PostForm
	id := form.Get("id")
	switch {
	case form.Has("stop"):
		f.stop(id)
	case s.Question == nil || s.ID != id:
		// The form comes from a double click or an old tab.
	case form.Has("back") && s.Question.Back:
		f.reply(id, reply{err: ask.ErrBack}, draft{})
	case form.Has("back"):
		// This question has no way back.
	default:
		answer, entered, inputErr := readAnswer(form, s)
		if answer == nil {
			f.revise(id, entered, inputErr)
		} else {
			f.reply(id, reply{answer: answer}, entered)
		}
	}

	w.showNext(rw, r)
	return nil
}

// readAnswer parses the submitted form as an answer to the question on screen s. A nil answer means that the question
// stays open. The returned draft holds the user's input for refilling the form, without secrets such as passwords.
func readAnswer(form url.Values, s screen) (answer ask.Answer, entered draft, inputErr error) {
	q := s.Question.Question
	switch {
	case q.Choices != nil:
		// Accept only a choice that is offered now. A flow trusts its own values, and a disk may be gone.
		value := unescaped(form.Get("value"))
		if value == "" || !slices.ContainsFunc(q.Choices(), func(c ask.Choice) bool { return c.Value == value }) {
			return nil, draft{}, errors.New("this choice is no longer available")
		}
		deletes := q.Decision != nil && q.Decision.Deletion != nil && value == ask.Accepted
		if deletes && !form.Has("sure") {
			return nil, draft{}, errors.New("nothing was deleted. To delete, tick the box first")
		}
		return ask.Answer{value}, draft{}, nil
	case choosesFolders(q):
		return chooseFolder(form, q.Fields[0].Kind, s.draft)
	case len(form["value"]) != len(q.Fields):
		return nil, s.draft, errors.New("the browser sent an incomplete answer")
	}

	answer = ask.Answer{}
	for i, text := range form["value"] {
		kept := ""
		if q.Fields[i].Kind != ask.Hidden {
			text = strings.TrimSpace(text)
			kept = text
		}
		answer = append(answer, text)
		entered.texts = append(entered.texts, kept)
	}
	return answer, entered, nil
}

// restart starts the last flow again.
func (w *wizard) restart(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	if s, _ := f.current(); s.Ended && s.ID == r.PostFormValue("id") {
		w.mu.Lock()
		last := w.task
		w.mu.Unlock()

		if err := w.start(last); err != nil {
			return err
		}
	}

	w.showNext(rw, r)
	return nil
}

// leaveForBackups handles the "Show my backups" button on a flow's result screen by sending the browser to the main
// web UI.
func (w *wizard) leaveForBackups(rw http.ResponseWriter, r *http.Request, f *frontend) error {
	s, _ := f.current()
	if !s.Ended || s.ID != r.PostFormValue("id") || !w.mayLeave(s) {
		w.showNext(rw, r)
		return nil
	}

	link, err := w.leave(r.Context())
	w.mu.Lock()
	w.leaveErr = err
	link = cmp.Or(w.task.origin.Link, link)
	w.mu.Unlock()

	switch {
	case err != nil || r.Context().Err() != nil:
		w.access.redirect(rw, r, "/flow")
	case !w.isStandalone():
		w.access.redirect(rw, r, link)
	default:
		// In the setup UI, the backups are served on another port and this server now shuts down.
		showForwardPage(rw, link)
		w.onLeft()
	}
	return nil
}

// isStandalone reports whether the wizard runs in the temporary setup UI ([Standalone]) rather than in the service's web
// UI.
func (w *wizard) isStandalone() bool { return w.onLeft != nil }

// mayLeave reports whether the result screen s offers the "Show my backups" button. The button is omitted only after
// a failed setup, when there are no backups to show.
func (w *wizard) mayLeave(s screen) bool {
	return !w.isStandalone() || w.firstEnded.Load() != nil || s.hasBackups()
}

// hasBackups reports whether setup or recovery got far enough for the user to browse backups. A run that reported
// missing files still counts.
func (s screen) hasBackups() bool {
	return s.err == nil || errors.Is(s.err, ask.ErrIncomplete) || errors.Is(s.err, ask.ErrRedirect)
}
