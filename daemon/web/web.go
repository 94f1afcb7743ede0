// Package web is the page of the service. It listens on loopback only, for one user. A small script signs in with the
// link of "coffer web", and keeps an open view up to date. Everything else works without JavaScript.
//
// Other users of the machine and every web site that the user visits can send requests
// to the port. These checks keep them out:
//
//	Host                     must be a name of this page, against DNS rebinding
//	Sec-Fetch-Site           refuses requests from other sites, except links to the page
//	Origin                   the same for older browsers (net/http.CrossOriginProtection)
//	session cookie           proves that the user had a one-time token from the control socket
//	owner of the connection  must be the user who signed in, because the browser sends the cookie to all ports
//	Content-Security-Policy  forbids inline scripts, frames, and files from elsewhere
//
// Files from backups are sent as attachments, never as a page of this origin, and browsers must not cache them. Only
// the login link contains a secret: a one-time token after "#", which browsers do not send in the URL.
package web

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"time"

	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/daemon/notify"
	"coffer/internal/human"
	"coffer/machine"
	"coffer/machine/history"
)

// Service is the service that the page controls. Tests play it, to show each state.
type Service interface {
	Machine() *machine.Machine                                          // with the settings in force
	History(ctx context.Context, host string) (*history.History, error) // host "" is this machine
	Status() daemon.Status
	Activity() []daemon.Event
	Subscribe(ctx context.Context) <-chan daemon.Event
	Backup(ctx context.Context, q daemon.BackupRequest, fn func(daemon.Event)) ([]daemon.Event, error)
	Pause(length time.Duration) // 0: until Resume
	Resume()
	Eject(ctx context.Context, target string) error
	Note(daemon.Event) // adds an event, such as a restore
	ReloadSettings() daemon.Configured
	TestNotify(ctx context.Context) []notify.Delivery
}

// Config describes a page.
type Config struct {
	Service                 // required
	Port    int             // required
	Stop    <-chan struct{} // closed when the service stops, which ends the event streams
	Log     *zap.Logger     // required
}

// Web is the page. It is an http.Handler.
type Web struct {
	c       Config
	log     *zap.Logger
	port    string
	handler http.Handler
	access  *access
	tiles   tiles
}

// hostNames are the host names of the page. Login links use coffer.localhost, because browsers also send the cookie to
// other programs at the same host name.
var hostNames = []string{"coffer.localhost", "localhost", "127.0.0.1", "::1"}

// New returns the page. It does not listen.
func New(c Config) *Web {
	port := strconv.Itoa(c.Port)
	w := &Web{c: c, log: c.Log, port: port, access: newAccess("coffer-" + port)}
	w.handler = w.guard(w.routes())
	return w
}

// ServeHTTP answers one request.
func (w *Web) ServeHTTP(rw http.ResponseWriter, r *http.Request) { w.handler.ServeHTTP(rw, r) }

// NewLoginURL makes a link that signs in once, within five minutes.
func (w *Web) NewLoginURL() string {
	return "http://" + net.JoinHostPort(hostNames[0], w.port) + "/login#" + w.access.newToken(time.Now())
}

func (w *Web) routes() http.Handler {
	inner := http.NewServeMux()
	routes := map[string]handler{
		"GET /{$}":              w.show(w.overview),
		"POST /backup":          w.do(w.backUp, "/"),
		"POST /lost":            w.show(w.putBackLost),
		"POST /accept":          w.do(w.accept, "/?done=accepted"),
		"POST /pause":           w.do(w.pause, "/"),
		"POST /resume":          w.do(func(*http.Request) error { w.c.Service.Resume(); return nil }, "/"),
		"POST /eject":           w.do(w.eject, "/?done=ejected"),
		"GET /restore":          w.show(w.restore),
		"GET /restore/file":     w.show(w.file),
		"GET /restore/image":    w.image,
		"/restore/download":     w.download,
		"POST /restore":         w.show(w.putBack),
		"POST /restore/undo":    w.do(w.undo, "/restore?done=undone"),
		"GET /activity":         w.show(w.activity),
		"GET /activity/changes": w.show(w.changes),
		"GET /settings":         w.show(w.settings),
		"POST /settings":        w.edit(changeSettings, "/settings?done=saved"),
		"POST /notify":          w.do(w.testNotify, "/settings?done=told"),
		"GET /folders/add":      w.show(w.chooseFolders),
		"POST /folders/add":     w.addFolders,
		"GET /folders/skip":     w.show(w.skipForm),
		"POST /folders/skip":    w.orAgain(w.edit(skip, "/settings?done=saved"), w.skipForm),
		"POST /folders/remove":  w.edit(remove("folder"), "/settings?done=stopped"),
		"GET /targets/add":      w.show(w.targetForm),
		"POST /targets/add":     w.orAgain(w.edit(addTarget, "/?done=target"), w.targetForm),
		"GET /targets/edit":     w.show(w.accessForm),
		"POST /targets/edit":    w.orAgain(w.edit(changeAccess, "/settings?done=saved"), w.accessForm),
		"POST /targets/remove":  w.edit(remove("target"), "/settings?done=removed"),
		"GET /events":           w.events,
		"POST /logout":          w.logout,
		"/":                     func(http.ResponseWriter, *http.Request) error { return errNoPage },
	}
	for pattern, fn := range w.offered(routes) {
		inner.HandleFunc(pattern, func(rw http.ResponseWriter, r *http.Request) {
			if err := r.ParseForm(); err != nil {
				w.fail(rw, r, &problem{http.StatusBadRequest, human.Sentence(err.Error()), ""})
			} else if err := fn(rw, r); err != nil {
				w.fail(rw, r, err)
			}
		})
	}
	outer := http.NewServeMux()
	outer.HandleFunc("GET /login", func(rw http.ResponseWriter, r *http.Request) { w.render(rw, r, http.StatusOK, loginPage) })
	outer.HandleFunc("POST /login", w.login)
	outer.Handle("GET /assets/", http.FileServerFS(files))
	outer.Handle("/", w.signedIn(inner))
	return outer
}

// handler answers a request whose form is parsed. If it returns an error, the user sees a view that explains it.
type handler func(http.ResponseWriter, *http.Request) error

// viewTimeout limits the time for making a view, and for trying a new target.
const viewTimeout = time.Minute

// show returns a handler that shows a view.
func (w *Web) show(view func(*http.Request) (page, error)) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		ctx, cancel := context.WithTimeout(r.Context(), viewTimeout)
		defer cancel()
		p, err := view(r.WithContext(ctx))
		if err == nil {
			w.render(rw, r, http.StatusOK, p)
		}
		return err
	}
}

// do returns a handler that runs an action, and then redirects to next. The field "done" there is a key of messages.
func (w *Web) do(action func(*http.Request) error, next string) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		err := action(r)
		if err == nil {
			http.Redirect(rw, r, next, http.StatusSeeOther)
		}
		return err
	}
}

// orAgain returns a handler that shows a form again if submit fails, with the reason and with what the user typed.
func (w *Web) orAgain(submit handler, form func(*http.Request) (page, error)) handler {
	return func(rw http.ResponseWriter, r *http.Request) error {
		failed := submit(rw, r)
		if failed == nil {
			return nil
		}
		p, err := form(r)
		if err == nil {
			why := explain(failed)
			p.Problem = why.Text + " " + why.Hint
			w.render(rw, r, why.status, p)
		}
		return err
	}
}
