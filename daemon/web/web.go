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
// Files from backups are sent as attachments, never as a page of this origin. Only the
// login link contains a secret: a one-time token after "#", which browsers do not send in the URL.
package web

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"time"

	"go.uber.org/zap"

	"coffer/daemon"
	"coffer/machine"
	"coffer/machine/history"
)

// Service is the service that the page controls. *daemon.Daemon implements it.
type Service interface {
	Status() daemon.Status
	Activity() []daemon.Event
	Subscribe(ctx context.Context) <-chan daemon.Event
	Backup(ctx context.Context, q daemon.BackupRequest, fn func(daemon.Event)) ([]daemon.Event, error)
	Pause(length time.Duration) // 0: until Resume
	Resume()
	Eject(ctx context.Context, target string) error
	Note(daemon.Event) // adds an event, such as a restore
	ReloadSettings() daemon.Configured
	TestNotify(ctx context.Context) []daemon.Delivery
}

// Config describes a page.
type Config struct {
	Service Service                                                          // required
	Machine func() *machine.Machine                                          // required: this machine, with the settings in force
	History func(ctx context.Context, host string) (*history.History, error) // required; host "" is this machine
	Port    int                                                              // required
	Stop    <-chan struct{}                                                  // closed when the service stops, which ends the event streams
	Log     *zap.Logger                                                      // required
}

// Web is the page. It is an http.Handler.
type Web struct {
	c       Config
	log     *zap.Logger
	port    string
	handler http.Handler
	access  *access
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
	handle := func(pattern string, fn func(http.ResponseWriter, *http.Request) error) {
		inner.HandleFunc(pattern, func(rw http.ResponseWriter, r *http.Request) {
			if err := fn(rw, r); err != nil {
				w.fail(rw, r, err)
			}
		})
	}
	handle("GET /{$}", w.overview)
	handle("POST /backup", w.backUp)
	handle("POST /pause", w.pause)
	handle("POST /resume", w.resume)
	handle("POST /eject", w.eject)
	handle("GET /activity", w.activity)
	handle("GET /activity/changes", w.changes)
	handle("GET /settings", w.settings)
	handle("POST /settings", w.changeSettings)
	handle("POST /notify", w.testNotify)
	handle("GET /folders/add", w.chooseFolders)
	handle("POST /folders/add", w.addFolders)
	handle("GET /folders/skip", w.skipForm)
	handle("POST /folders/skip", w.skip)
	handle("POST /folders/remove", w.removeFolder)
	handle("GET /targets/add", func(rw http.ResponseWriter, r *http.Request) error { return w.showTargets(rw, r, nil) })
	handle("POST /targets/add", w.addTarget)
	handle("GET /targets/edit", func(rw http.ResponseWriter, r *http.Request) error { return w.showTarget(rw, r, nil) })
	handle("POST /targets/edit", w.editTarget)
	handle("POST /targets/remove", w.removeTarget)
	handle("GET /restore", w.restore)
	handle("GET /restore/file", w.file)
	handle("GET /restore/download", w.download)
	handle("GET /restore/image", w.image)
	handle("POST /restore", w.putBack)
	handle("POST /restore/undo", w.undo)
	inner.HandleFunc("GET /events", w.events)
	inner.HandleFunc("POST /logout", w.logout)
	inner.HandleFunc("/", func(rw http.ResponseWriter, r *http.Request) {
		w.fail(rw, r, &problem{http.StatusNotFound, "There is no such page.", ""})
	})
	outer := http.NewServeMux()
	outer.HandleFunc("GET /login", func(rw http.ResponseWriter, r *http.Request) { w.loginPage(rw, http.StatusOK, "") })
	outer.HandleFunc("POST /login", w.login)
	outer.Handle("GET /assets/", http.FileServerFS(files))
	outer.Handle("/", w.signedIn(inner))
	return outer
}
