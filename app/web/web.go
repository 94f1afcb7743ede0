// Package web implements the web UI, which serves a single user on loopback. Small scripts handle login, live updates
// and photos; everything else works without JavaScript.
//
// Other local users and any website that the user visits can send requests to the port, and other users can also bind
// it before or after this process. These mechanisms keep them out:
//
//	Host                     must be a name of the web UI, against DNS rebinding
//	random host name         has no service worker from an earlier owner of the port
//	Sec-Fetch-Site           refuses requests from other sites, except links to the web UI
//	Origin                   the same for older browsers (net/http.CrossOriginProtection)
//	session cookie           proves that the user had a one-time token from the control socket; there is one session
//	random path, the root    keeps the cookie from other ports; only the session learns it
//	owner of the connection  must be the user who signed in, and the user of a link that others can see
//	Coffer-Process           proves to the script of an open tab that this process still has the port
//	Content-Security-Policy  forbids inline scripts, files from elsewhere, and frames other than the PDF preview
//
// Files from backups are served as uncacheable attachments, never as pages of this origin. Login links carry their
// token in the URL fragment, which browsers do not send.
//
// The random path prefix is called the root. Routes and [backupPath.Link] omit it, so templates must put {{root}}
// before every URL except those of assets.
//
// Like the CLI, the UI is a front end for the packages under app. It changes files and settings only through their
// operations (operation.go). serve.go has the entry points.
//
// A flow is an interactive dialogue, such as "target add", and is displayed by a [wizard]. [Standalone] serves the
// setup flow before a configuration or service exists.
package web

import (
	"context"
	"maps"
	"net/http"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"coffer/app/dismiss"
	"coffer/backup/snapshot"
	"coffer/daemon/service"
	"coffer/internal/ask"
	"coffer/internal/human"
)

// Config configures the web UI.
type Config struct {
	service.API                 // required
	Port        int             // required
	Stop        <-chan struct{} // closed when the service stops, which ends the event streams
	Log         *zap.Logger     // required

	Flows []ask.Offer
	User  int // the ID of the user of this process; root runs no flow

	// OnIdle is called when IdleLimit has passed without a click, a running request or a restore. It may be nil.
	IdleLimit time.Duration
	OnIdle    func()
}

// Web is the http.Handler for the web UI.
type Web struct {
	*access
	config    Config
	log       *zap.Logger
	handler   http.Handler
	wizard    *wizard
	inventory *inventory
	restorer  *restorer
	timelines *timelines
	stopFlows context.CancelFunc

	submissions  *submissions
	vaultChecker *vaultChecker

	folders       snapshot.FolderCache
	folderTimeout time.Duration // of the search for deleted files, for which a page waits
	searchTimeout time.Duration // of the search by name in all backups

	// cleanedAt is when the user last said that the ransomware has been removed. After a restart, the overview asks again.
	cleanedAt atomic.Pointer[time.Time]

	// topic is the ntfy topic that is on offer. It stays the same until it is used, since a phone may have subscribed.
	topic atomic.Pointer[string]
}

// New returns the web UI for c. It does not open a listener.
func New(c Config) *Web {
	ctx, cancel := context.WithCancel(context.Background())
	w := &Web{config: c, log: c.Log, access: newAccess(c.Port, c.Log), stopFlows: cancel}
	w.folderTimeout, w.searchTimeout = quickSearchTimeout, nameSearchTimeout
	w.submissions = &submissions{ctx: ctx, running: make(map[formID]*submission)}
	w.wizard = w.newWizard(ctx)
	w.inventory = &inventory{ctx: ctx}
	w.vaultChecker = &vaultChecker{ctx: ctx}
	w.restorer = &restorer{ctx: ctx}
	w.timelines = newTimelines(ctx, timelineWait)

	views := w.wizard.idle.trackActivity(w.routes())
	if c.OnIdle != nil {
		w.restorer.idle = newIdleTimer(c.IdleLimit, c.OnIdle)
		views = w.restorer.idle.trackActivity(views)
	}
	w.handler = w.access.protect(views)
	return w
}

// ServeHTTP implements [http.Handler].
func (w *Web) ServeHTTP(rw http.ResponseWriter, r *http.Request) { w.handler.ServeHTTP(rw, r) }

// Close interrupts any running flow or restore, waits for it to end, and prevents new ones from starting.
func (w *Web) Close() {
	w.stopFlows()
	w.wizard.interrupt()
	w.restorer.wait()
	w.inventory.wait()
	w.vaultChecker.wait()
}

func (w *Web) routes() http.Handler {
	routes := map[string]handler{
		"GET /{$}":              w.show(w.overview),
		"POST /backup":          w.do(w.backUp, "/"),
		"POST /pause":           w.do(w.pause, "/"),
		"POST /resume":          w.do(w.resume, "/"),
		"POST /eject":           w.do(w.eject, "/?done=ejected"),
		"POST /cleaned":         w.confirmCleaned,
		"GET /files":            w.files,
		"GET /files/file":       w.show(w.file),
		"GET /files/image":      w.image,
		"GET /files/heic.js":    w.heicScript,
		"GET /files/libheif":    w.heicCode,
		"/files/download":       w.download,
		"POST /files":           w.do(w.restorePicked, "/files/result"),
		"GET /files/back":       w.showSlow(w.rewind),
		"POST /files/back":      w.do(w.startRewind, "/files/result"),
		"GET /files/result":     w.result,
		"POST /files/cancel":    w.do(w.cancelRestore, "/files/result"),
		"POST /files/undo":      w.do(w.undo, "/files/result"),
		"POST /dismiss":         w.do(w.dismiss, "/?done=dismissed"),
		"POST /dismiss/deleted": w.do(w.dismissDeletion, "/?done=dismissed"),
		"POST /dismiss/rewind":  w.do(w.dismissReminder, "/?done=released"),
		"POST /dismiss/folder":  w.operate(acceptOmission(false), "Saved", "/?done=saved"),
		"POST /dismiss/db":      w.operate(dismissAtPath(dismiss.LiveDatabase), "Saved", "/?done=saved"),
		"POST /dismiss/cloud":   w.operate(acceptOmission(true), "Saved", "/?done=saved"),
		"GET /buckets":          w.show(w.buckets),
		"GET /buckets/bucket":   w.show(w.bucket),
		"POST /buckets/bucket":  w.switchBackup,
		"POST /buckets/revoke":  w.revokeKey,
		"GET /password":         w.show(w.passwordPage),
		"POST /password/check":  w.do(w.checkVault, "/password"),
		"GET /activity":         w.show(w.activity),
		"GET /activity/changes": w.show(w.changes),
		"GET /settings":         w.show(w.settingsPage("settings", "Settings")),
		"POST /settings":        w.changeSetting,
		"GET /settings/keep":    w.show(w.confirmKeep),
		"GET /settings/place":   w.show(w.showTarget),
		"GET /settings/more":    w.show(w.settingsPage("advanced", "Advanced")),
		"GET /settings/phone":   w.show(w.phoneForm),
		"POST /settings/phone":  w.orShowForm(w.do(w.addPhone, "/settings?done=phone"), w.phoneForm),
		"POST /settings/mute":   w.do(w.removePhone, "/settings?done=saved"),
		"GET /settings/off":     w.show(w.settingsPage("off", "Turn off coffer?")),
		"POST /settings/off":    w.orShowForm(w.turnOff, w.settingsPage("off", "Turn off coffer?")),
		"GET /photo/{id}":       w.photo,
		"POST /notify":          w.do(w.testNotify, "/settings?done=told"),
		"GET /folders/add":      w.show(w.chooseFolders),
		"POST /folders/add":     w.orShowForm(w.operate(w.addFolders, "The folder will be backed up from now on", "/?done=folder"), w.chooseFolders),
		"GET /folders/exclude":  w.show(w.excludeForm),
		"POST /folders/exclude": w.orShowForm(w.operate(w.replaceExclusions, "Saved", "/settings?done=saved"), w.excludeForm),
		"POST /folders/choose":  w.excludeSubfolder,
		"POST /folders/remove":  w.operate(removeFolder, "The folder is no longer backed up", "/settings?done=stopped"),
		"POST /flow/start":      w.startFlow,
		"GET /help":             w.show(help),
		"GET /events":           w.events,
		"POST /logout":          w.access.signOut,
		"/":                     func(http.ResponseWriter, *http.Request) error { return errNoPage },
	}
	maps.Copy(routes, w.wizard.routes())
	return parseForm(w.submissions.actOnce(newMux(w.filterRoutes(routes), w.fail)), w.fail)
}

// newMux returns an HTTP handler that dispatches requests to the given routes. If a route returns an error, the handler
// passes it to the callback.
func newMux(routes map[string]handler, fail func(http.ResponseWriter, *http.Request, error)) http.Handler {
	mux := http.NewServeMux()
	for pattern, fn := range routes {
		mux.HandleFunc(pattern, func(rw http.ResponseWriter, r *http.Request) {
			if err := fn(rw, r); err != nil {
				fail(rw, r, err)
			}
		})
	}
	return mux
}

// parseForm wraps a handler so that the forms of its requests are parsed. It passes an error to the callback instead.
func parseForm(next http.Handler, fail func(http.ResponseWriter, *http.Request, error)) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if err := r.ParseForm(); err != nil {
			fail(rw, r, &pageError{http.StatusBadRequest, human.Sentence(err.Error()), lastResortHint})
			return
		}
		next.ServeHTTP(rw, r)
	})
}

// handler handles a request whose form has been parsed. A returned error is shown as an error page.
type handler func(http.ResponseWriter, *http.Request) error

// viewTimeout limits the time for making a view, and for changing the settings.
const viewTimeout = time.Minute

// show returns a handler that shows a view, or fails after viewTimeout.
func (w *Web) show(view func(*http.Request) (page, error)) handler {
	return w.showSlow(func(r *http.Request) (page, error) {
		ctx, cancel := context.WithTimeout(r.Context(), viewTimeout)
		defer cancel()
		return view(r.WithContext(ctx))
	})
}

// showSlow returns a handler that renders the page built by view. Unlike [Web.show], it sets no timeout.
func (w *Web) showSlow(view func(*http.Request) (page, error)) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		p, err := view(r)
		if err != nil {
			return err
		}
		w.render(rw, r, http.StatusOK, p)
		return nil
	}
}

// do returns a handler that runs action and then redirects to the URL next. A "done" query parameter in that URL
// selects a confirmation banner from [banners].
func (w *Web) do(action func(*http.Request) error, next string) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		if err := action(r); err != nil {
			return err
		}
		w.redirect(rw, r, next)
		return nil
	}
}

// redirect sends the browser to a view.
func (a *access) redirect(rw http.ResponseWriter, r *http.Request, view string) {
	http.Redirect(rw, r, a.root+view, http.StatusSeeOther)
}

// orShowForm wraps the handler for a form submission. If the handler fails, the form is shown again with the error
// and the user's input.
func (w *Web) orShowForm(submit handler, form func(*http.Request) (page, error)) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		failed := submit(rw, r)
		if failed == nil {
			return nil
		}

		p, err := form(r)
		if err != nil {
			return failed // it matters more than why there is no form
		}
		why := explain(failed)
		p.Problem = why
		w.render(rw, r, why.status, p)
		return nil
	}
}
