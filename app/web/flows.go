package web

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"coffer/daemon/service"
	"coffer/internal/action"
	"coffer/internal/advice"
	"coffer/internal/ask"
	"coffer/internal/config"
)

// flowWindow is how long after the sign-in a session may start a flow. Flows show the key and change targets, so a
// forgotten tab must not be enough.
const flowWindow = 15 * time.Minute

var errStaleSession = &pageError{http.StatusForbidden, "Nothing was changed.", signInAgainHint}

var signInAgainHint = advice.Say("For your safety, open coffer again from your menu. Then do this once more.")

// newWizard returns the wizard that runs interactive flows, such as adding a target, inside the service. Cancelling
// ctx cancels the flows.
func (w *Web) newWizard(ctx context.Context) *wizard {
	z := &wizard{
		access:      w.access,
		log:         w.log,
		ctx:         ctx,
		leave:       func(context.Context) (string, error) { return "/", nil },
		mayStart:    w.checkSession,
		submissions: w.submissions,
		button:      func(_ screen, a action.Action) button { return w.buttonFor(a) },
	}
	z.idle = newIdleTimer(IdleLimit, z.interrupt)
	return z
}

// checkSession requires a recent login for starting an interactive dialogue. It returns an error once the session is
// older than [flowWindow].
func (w *Web) checkSession() error {
	if time.Since(w.access.signedInAt()) >= flowWindow {
		return errStaleSession
	}
	return nil
}

// checkOwner applies the rules for starting a flow to a change that needs no questions. a is the command for that change.
func (w *Web) checkOwner(a action.Action) error {
	if w.config.User == 0 {
		return errOnlyRoot(a)
	}
	return w.checkSession()
}

func errOnlyRoot(a action.Action) error {
	return &pageError{http.StatusForbidden, "These are the backups of the whole computer.", advice.Do("Type in a terminal", a.AsRoot())}
}

// origin is the view to which a flow returns. The zero value stands for the overview.
type origin struct{ Section, Link string }

// originOf returns the view in the form field "from".
func originOf(r *http.Request) origin {
	view, err := url.ParseRequestURI(r.PostFormValue("from"))
	if err != nil || !strings.HasPrefix(view.Path, "/") {
		return origin{}
	}

	view = &url.URL{Path: path.Clean(view.Path), RawQuery: view.RawQuery}
	if i := slices.IndexFunc(sections, func(s section) bool { return s.Has(view) }); i >= 0 {
		return origin{Section: sections[i].Name, Link: view.String()}
	}
	return origin{}
}

// startFlow starts the flow requested by the form. If another one is open, it asks whether to replace that, and the answer
// comes back in the form field "replace".
func (w *Web) startFlow(rw http.ResponseWriter, r *http.Request) error {
	offer, err := namedOffer(w.config.Flows, r)
	if err != nil {
		return err
	}

	// The browser belongs to an ordinary user, who must not get root's key.
	if w.config.User == 0 {
		return errOnlyRoot(offer.Actions[0])
	}

	// The open task must not be lost for one that cannot start.
	if r.PostForm.Has("replace") && w.checkSession() == nil {
		w.wizard.stopAt(r.PostFormValue("replace"))
	}

	t := task{flow: w.withAlerts(offer), name: offer.Name(), arg: r.FormValue("arg"), title: offer.Button, origin: originOf(r)}
	err = w.wizard.start(t)
	if open, ok := errors.AsType[*openTaskError](err); ok {
		return w.askToReplace(rw, r, open, t)
	}
	if err != nil {
		return err
	}
	w.wizard.showNext(rw, r)
	return nil
}

// openTaskView is the question whether to replace the open task.
type openTaskView struct {
	Open, Screen string            // the names of the open task and its screen
	ReplaceID    string            // of that screen; "" if the task cannot be cancelled now
	Fields       map[string]string // start the new task
}

func (w *Web) askToReplace(rw http.ResponseWriter, r *http.Request, open *openTaskError, next task) error {
	if err := w.checkSession(); err != nil {
		return err
	}

	v := openTaskView{
		Open:   strings.TrimSuffix(open.task.title, "…"),
		Screen: screenView{screen: open.screen}.Title(),
		Fields: map[string]string{"flow": next.name, "arg": next.arg, "from": next.origin.Link},
	}
	if open.task.arg != "" {
		v.Open += ": " + displayPath(open.task.arg)
	}
	if open.screen.MayStop() {
		v.ReplaceID = open.screen.ID
	}
	w.render(rw, r, http.StatusOK, page{Name: "busy", Title: "Another task is still open", Body: v})
	return nil
}

// withAlerts adds security alerts to the interactive dialogue o. The owner of the backups is notified if the dialogue
// shows a secret or changes a storage target; see [alertingFrontend]. The configuration is reloaded when the dialogue
// ends.
func (w *Web) withAlerts(o ask.Offer) ask.Flow {
	return func(ctx context.Context, f ask.Frontend) error {
		targets := fingerprintTargets(w.config.Machine().File)
		alertingFrontend := &alertingFrontend{Frontend: f, service: w.config.API, offer: o, targets: targets}
		defer func() {
			alertingFrontend.checkTargets()

			// The result can be ignored, because the overview shows configuration errors.
			w.config.ReloadSettings()
		}()
		return o.Flow(ctx, alertingFrontend)
	}
}

// alertingFrontend wraps an [ask.Frontend] and alerts the owner if the flow shows a secret or changes a target.
type alertingFrontend struct {
	ask.Frontend
	service  service.API
	offer    ask.Offer
	targets  string // see fingerprintTargets
	reported bool   // a secret was reported
}

// Ask implements [ask.Frontend]. It alerts the owner before showing a secret, and after an answer that adds an unlock
// method, such as a new password.
func (f *alertingFrontend) Ask(ctx context.Context, s ask.Screen) (ask.Answer, error) {
	f.checkTargets()
	if len(s.Papers)+len(s.Secret) > 0 {
		f.reportSecret(cmp.Or(f.offer.Secret, "Your recovery sheet") + " was shown")
	}

	answer, err := f.Frontend.Ask(ctx, s)
	if s.AccessEvent != "" && err == nil {
		f.reportSecret(s.AccessEvent)
	}
	return answer, err
}

// reportSecret alerts the owner that the flow has shown a secret or added an unlock method. Only the first call in a
// flow sends an alert.
func (f *alertingFrontend) reportSecret(what string) {
	if !f.reported {
		f.reported = true
		f.alert(what, f.offer.Remedy.Or(advice.Do(ifNotYou, action.ReplaceKey)))
	}
}

// checkTargets alerts the owner if the targets in the settings file have changed since the last call.
func (f *alertingFrontend) checkTargets() {
	now := fingerprintTargets(f.service.Machine().File)
	if now != f.targets {
		f.targets = now
		f.alert("A backup target was changed", advice.Do(ifNotYou, action.ListTargets))
	}
}

const ifNotYou = "If that was not you"

func (f *alertingFrontend) alert(what string, remedy advice.Hint) {
	f.service.Alert(what+" in a browser", remedy)
}

// fingerprintTargets returns a hash of the targets in a configuration file, including their access keys.
func fingerprintTargets(file string) string {
	cfg, err := config.Load(file)
	if err != nil {
		return err.Error()
	}

	hash := sha256.New()
	for _, t := range cfg.Targets {
		// A missing file counts as empty.
		access, _ := os.ReadFile(t.AccessKeyFile)
		secret, _ := os.ReadFile(t.SecretKeyFile)
		fmt.Fprintf(hash, "%q %q %q %q %q %q\n", t.Name, t.Path, t.URL, t.Disk, access, secret)
	}
	return string(hash.Sum(nil))
}
