package web

import (
	"context"
	"errors"
	"html/template"
	"net/http"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
)

// StandaloneConfig configures a [Standalone]. All fields except FollowUps are required.
type StandaloneConfig struct {
	Port int
	Log  *zap.Logger

	// Flow runs immediately, and again when the user clicks "Start again". If it returns [ask.ErrRedirect], the result
	// screen is skipped.
	Flow ask.Flow

	// FollowUps are the flows that can be started from a result screen that suggests them.
	FollowUps []ask.Offer

	// Leave returns the link to which "Show my backups" leads, usually a link that signs in at another port. After an
	// error, the user sees it and can try again. Its context ends with the request. Calls may overlap.
	Leave func(context.Context) (link string, err error)
}

// Standalone is a web UI that runs a single flow without a configuration or service. It is an http.Handler
// with the same protections as [Web]. It must not be served as root, because the browser belongs to an unprivileged
// user.
type Standalone struct {
	*access
	http.Handler
	wizard *wizard
}

// ErrIdle means that [IdleLimit] has passed without a click or running work.
var ErrIdle = errors.New("the web UI has been idle for an hour")

var errLeft = errors.New("the user has left the web UI")

// NewStandalone starts c.Flow under ctx and returns the handler for it. It does not open a listener.
func NewStandalone(ctx context.Context, c StandaloneConfig) *Standalone {
	ctx, end := context.WithCancelCause(ctx)
	z := &wizard{
		access: newAccess(c.Port, c.Log),
		log:    c.Log,
		ctx:    ctx,
		idle:   newIdleTimer(IdleLimit, func() { end(ErrIdle) }),
		leave:  c.Leave,
		onLeft: func() { end(errLeft) },

		task: task{flow: c.Flow},
	}
	z.mayStart = z.checkFollowUpWindow
	z.button = func(s screen, a action.Action) button { return z.followUpButton(c.FollowUps, s, a) }
	z.frontend = startFrontend(ctx, c.Flow, z.idle, c.Log)

	// Serve only the wizard's routes, and redirect the start page to the flow.
	routes := z.routes()
	routes["GET /{$}"] = func(rw http.ResponseWriter, r *http.Request) error {
		z.showNext(rw, r)
		return nil
	}
	routes["POST /flow/start"] = func(rw http.ResponseWriter, r *http.Request) error {
		return z.startFollowUp(rw, r, c.FollowUps)
	}
	routes["/"] = func(http.ResponseWriter, *http.Request) error { return errNoPage }
	fail := func(rw http.ResponseWriter, r *http.Request, err error) {
		why := explain(err)
		p := page{Name: "alone", Title: "Problem", Body: why}
		z.access.render(rw, why.status, "frame.html", frameData{Page: p, URL: r.URL})
	}
	views := z.idle.trackActivity(parseForm(newMux(routes, fail), fail))
	return &Standalone{access: z.access, Handler: z.access.protect(views), wizard: z}
}

// followUpButton returns the button for a next step suggested after setup or recovery. The [Standalone] UI supports
// only three kinds of step: starting another dialogue, retrying the recovery, and opening the backups. Other steps are
// shown as terminal commands.
func (w *wizard) followUpButton(offers []ask.Offer, s screen, a action.Action) button {
	b, isFlow := flowButton(offers, a)
	switch {
	case isFlow && s.outcome.Offers(a):
		return b
	case a.Is(action.Recover) && w.firstEnded.Load() == nil:
		return button{Text: "Start again", Post: "/flow/again"}
	case (a.Is(action.Restore) || a.Is(action.ShowHistory)) && a.Arg(0) == "" && w.mayLeave(s):
		return button{Text: "Show my backups", Post: "/flow/leave"}
	}
	return asCommand(a)
}

// startFollowUp starts a dialogue that the user picked on the result screen. Only the dialogues suggested there are
// allowed, and only for a limited time; see [wizard.checkFollowUpWindow]. The reason is that the standalone UI can
// reveal the key without sending a security alert.
func (w *wizard) startFollowUp(rw http.ResponseWriter, r *http.Request, offers []ask.Offer) error {
	offer, err := namedOffer(offers, r)
	if err != nil {
		return err
	}

	// If a flow is running, the form comes from a double click.
	if s, _ := w.current().current(); s.Ended {
		if !slices.ContainsFunc(offer.Actions, s.outcome.Offers) {
			return errNoPage
		}
		w.firstEnded.CompareAndSwap(nil, &s.endedAt)
		if err := w.start(task{flow: followUp(offer, s.outcome)}); err != nil {
			return err
		}
	}
	w.showNext(rw, r)
	return nil
}

// checkFollowUpWindow keeps a forgotten browser tab from being used to start more dialogues. It returns errStaleSession
// if the first dialogue ended at least [flowWindow] ago.
func (w *wizard) checkFollowUpWindow() error {
	if ended := w.firstEnded.Load(); ended != nil && time.Since(*ended) >= flowWindow {
		return errStaleSession
	}
	return nil
}

// followUp wraps a dialogue so that it ends by repeating the previous dialogue's unresolved warnings and next steps.
// Otherwise the new result screen would hide them, and the user could miss that some files were not restored.
func followUp(offer ask.Offer, earlier ask.Result) ask.Flow {
	return func(ctx context.Context, f ask.Frontend) error {
		err := offer.Flow(ctx, f)
		performed := func(s advice.Step) bool { return err == nil && offer.Performs(s.Action) }

		for _, m := range append(slices.Clone(earlier.Warnings), ask.Message{Tone: ask.Next, Hint: earlier.Next}) {
			remaining := slices.DeleteFunc(slices.Clone(m.Hint), performed)
			if solved := len(m.Hint) > 0 && len(remaining) == 0; !solved {
				m.Hint = remaining
				f.Tell(m)
			}
		}
		return err
	}
}

// Close interrupts the running dialogue and waits for it to end.
func (s *Standalone) Close() { s.wizard.interrupt() }

// Wait blocks until the UI is no longer needed and its dialogue has ended. It returns nil if the user moved on to their
// backups; see [StandaloneConfig.Leave]. Otherwise it returns [ErrIdle] or the reason for the context's cancellation.
// HTTP requests may still be running, and the caller must drain them.
func (s *Standalone) Wait() error {
	<-s.wizard.ctx.Done()
	s.Close()

	if cause := context.Cause(s.wizard.ctx); cause != errLeft {
		return cause
	}
	return nil
}

// forwardPage forwards the browser to another origin, which a redirect cannot do because the CSP restricts form
// targets. It loads no assets, since this process is about to exit.
var forwardPage = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Parse(`<!doctype html><html lang="en"><meta charset="utf-8">
<meta name="color-scheme" content="light dark"><title>coffer</title><a href="{{.}}">Show my backups</a></html>`))
})

// showForwardPage sends an HTML page that immediately redirects the browser to the given URL.
func showForwardPage(rw http.ResponseWriter, link string) {
	rw.Header().Set("Content-Type", "text/html; charset=utf-8")
	rw.Header().Set("Refresh", "0; url="+link)

	// This fails only if the browser has disconnected.
	_ = forwardPage().Execute(rw, link)
}
