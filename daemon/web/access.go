package web

import (
	"crypto/rand"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"coffer/internal/serve"
)

const (
	tokenLife   = 5 * time.Minute
	sessionIdle = 12 * time.Hour     // since the last request
	sessionLife = 7 * 24 * time.Hour // since the login
)

// session is a browser that is signed in.
type session struct {
	began, used time.Time
	user        string // see userOf
}

func (s session) alive(now time.Time) bool {
	return now.Sub(s.used) < sessionIdle && now.Sub(s.began) < sessionLife
}

// access contains the unused login tokens and the sessions. It forgets them when the service ends. Wrong tokens need no
// limit, because nobody can guess 130 bits.
type access struct {
	cookie string // name of the cookie; it contains the port, because all ports of a host share their cookies

	mu       sync.Mutex
	tokens   map[string]time.Time // when each was made
	sessions map[string]session   // by cookie
}

func newAccess(cookie string) *access {
	return &access{cookie: cookie, tokens: make(map[string]time.Time), sessions: make(map[string]session)}
}

// newToken returns a token for one login.
func (a *access) newToken(now time.Time) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.tokens, func(_ string, made time.Time) bool { return now.Sub(made) >= tokenLife })
	token := rand.Text()
	a.tokens[token] = now
	return token
}

// login uses up a token and opens a session for a user. It returns the value of the cookie, or "" for a wrong or old
// token.
func (a *access) login(token, user string, now time.Time) (cookie string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	made, known := a.tokens[token]
	if !known || now.Sub(made) >= tokenLife {
		return ""
	}
	delete(a.tokens, token)
	maps.DeleteFunc(a.sessions, func(_ string, s session) bool { return !s.alive(now) })
	cookie = rand.Text() + rand.Text()
	a.sessions[cookie] = session{now, now, user}
	return cookie
}

// signedIn reports whether r belongs to a session, and extends the session. The browser sends the cookie to all ports
// of the host name, so another user may have received it, but he cannot use it.
func (a *access) signedIn(r *http.Request) bool {
	c, err := r.Cookie(a.cookie)
	if err != nil {
		return false
	}
	now, user := time.Now(), userOf(r)
	a.mu.Lock()
	defer a.mu.Unlock()
	s, known := a.sessions[c.Value]
	if !known || !s.alive(now) || s.user != user {
		return false
	}
	s.used = now
	a.sessions[c.Value] = s
	return true
}

// userOf returns the ID of the user who sent r, or "" if it is unknown.
func userOf(r *http.Request) string {
	server, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return ""
	}
	return serve.Owner(server.String(), r.RemoteAddr)
}

// logout ends the session of r.
func (a *access) logout(r *http.Request) {
	if c, err := r.Cookie(a.cookie); err == nil {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.sessions, c.Value)
	}
}

// set adds the cookie of a session to a response. "" deletes the cookie.
func (a *access) set(rw http.ResponseWriter, value string) {
	c := &http.Cookie{Name: a.cookie, Value: value, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(rw, c)
}

// loginPage is shown to everybody. Its script sends the token from the link.
var loginPage = page{Name: "login", Title: "Sign in"}

// login opens a session for a token.
func (w *Web) login(rw http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(rw, r.Body, 4<<10) // everybody can send this request
	token := strings.TrimSpace(r.PostFormValue("token"))
	token = token[strings.LastIndexByte(token, '#')+1:] // the user may have pasted the whole link
	cookie := w.access.login(token, userOf(r), time.Now())
	if cookie == "" {
		w.log.Warn("web: login with a wrong, used or old link")
		p := loginPage
		p.Problem = "This link was used already, or is older than five minutes."
		w.render(rw, r, http.StatusForbidden, p)
		return
	}
	w.log.Info("web: signed in")
	w.access.logout(r) // end the old session of this browser
	w.access.set(rw, cookie)
	http.Redirect(rw, r, "/", http.StatusSeeOther)
}

func (w *Web) logout(rw http.ResponseWriter, r *http.Request) error {
	w.access.logout(r)
	w.access.set(rw, "")
	http.Redirect(rw, r, "/login", http.StatusSeeOther)
	return nil
}
