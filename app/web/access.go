package web

import (
	"crypto/rand"
	"crypto/subtle"
	"maps"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"coffer/internal/advice"
	"coffer/internal/serve"
)

const (
	tokenTTL           = 5 * time.Minute
	sessionIdleTimeout = 12 * time.Hour     // since the last request
	sessionMaxAge      = 7 * 24 * time.Hour // since the login
)

// anyUser marks a token that is not restricted to one local user.
const anyUser = "any"

// token is a single-use login token.
type token struct {
	created time.Time
	user    string // see userOf; or anyUser
}

// session is the state of the signed-in browser. The zero value is an expired session.
type session struct {
	cookie            string
	user              string // see userOf
	started, lastUsed time.Time
}

func (s session) alive(now time.Time) bool {
	return now.Sub(s.lastUsed) < sessionIdleTimeout && now.Sub(s.started) < sessionMaxAge
}

// access authenticates requests to the web UI. It is independent of the configuration and the service, so
// [access.protect] can wrap any handler. Login attempts are not rate-limited because tokens have 130 random bits.
type access struct {
	log  *zap.Logger
	port string

	host          string // used in login links; not secret
	root          string // secret path prefix such as "/abc", revealed only after login
	processSecret string // proves to an open tab that an answer comes from this process; the browser never sends it

	mu      sync.Mutex
	tokens  map[string]token // unused ones, by their text
	session session
}

func newAccess(port int, log *zap.Logger) *access {
	return &access{
		log:           log,
		port:          strconv.Itoa(port),
		host:          newHost(runtime.GOOS),
		root:          "/" + strings.ToLower(rand.Text()),
		processSecret: rand.Text(),
		tokens:        make(map[string]token),
	}
}

// newHost returns the host name to use in login links on the given OS. The name is random, except on macOS. With a
// predictable name, another local user who listened on the port earlier could have installed a service worker in the
// browser to intercept the UI's requests.
func newHost(system string) string {
	// Safari does not resolve names below localhost.
	if system == "darwin" {
		return "127.0.0.1"
	}

	// 13 letters give 65 bits and keep the link on one terminal line.
	const letters = 13
	return "coffer-" + strings.ToLower(rand.Text()[:letters]) + ".localhost"
}

// NewLoginURL returns a single-use login link that expires after five minutes. It works for any user and must be kept
// secret.
func (a *access) NewLoginURL() string { return a.newLink(anyUser) }

// NewLoginURLFor is like NewLoginURL, but the link works only for connections from the given user and so need not be
// secret. It returns "" on systems that cannot identify the owner of a connection.
func (a *access) NewLoginURLFor(uid int) string {
	if runtime.GOOS != "linux" {
		return ""
	}
	return a.newLink(strconv.Itoa(uid))
}

// newLink returns a single-use login link for user. The link does not reveal the UI's secret URL prefix, which the
// browser learns only after login.
func (a *access) newLink(user string) string {
	return "http://" + net.JoinHostPort(a.host, a.port) + "/login#" + a.newToken(user, time.Now())
}

// newToken issues a login token for user and discards expired ones.
func (a *access) newToken(user string, now time.Time) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.tokens, func(_ string, t token) bool { return now.Sub(t.created) >= tokenTTL })

	text := rand.Text()
	a.tokens[text] = token{created: now, user: user}
	return text
}

var (
	errExpiredLink = &pageError{http.StatusForbidden, "This link has already been used or is over five minutes old.", nil}

	errOtherUser = &pageError{
		status: http.StatusForbidden,
		Text:   "This link works only for the user who opened coffer.",
		Hint:   advice.Say("The link in the terminal works for every user."),
	}
)

// login redeems a token, replaces the current session with a new one for user, and returns the cookie value. A
// rejected login has no effect.
func (a *access) login(text, user string, now time.Time) (cookie string, refused *pageError) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t, known := a.tokens[text]
	if !known || now.Sub(t.created) >= tokenTTL {
		return "", errExpiredLink
	}
	if t.user != anyUser && t.user != user {
		return "", errOtherUser
	}

	delete(a.tokens, text)
	a.session = session{cookie: rand.Text() + rand.Text(), user: user, started: now, lastUsed: now}
	return a.session.cookie, nil
}

// signedIn reports whether r carries the cookie of the live session and comes from the local user who logged in. If
// so, it resets the session's idle timeout.
func (a *access) signedIn(r *http.Request) bool {
	c, err := r.Cookie(a.cookieName())
	if err != nil {
		return false
	}
	now := time.Now()
	user := userOf(r)

	a.mu.Lock()
	defer a.mu.Unlock()
	s := &a.session
	if !s.alive(now) || !sameSecret(c.Value, s.cookie) || s.user != user {
		return false
	}
	s.lastUsed = now
	return true
}

// signedInAt returns when the session began, by the wall clock. The monotonic clock stops while a laptop sleeps.
func (a *access) signedInAt() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.session.started.Round(0)
}

func sameSecret(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// userOf returns the ID of the local user whose process sent r, or "" if it is unknown, as it always is outside
// Linux.
func userOf(r *http.Request) string {
	server, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return ""
	}
	return serve.PeerUID(server.String(), r.RemoteAddr)
}

// logout ends the session.
func (a *access) logout() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.session = session{}
}

// cookieName returns the name of the session cookie. It includes the port because browsers share cookies between all
// ports of a host.
func (a *access) cookieName() string { return "coffer-" + a.port }

// setCookie sets the session cookie, or deletes it if value is "". Browsers send cookies to every port of a host, so
// it is scoped to the secret path a.root, which no other program knows.
func (a *access) setCookie(rw http.ResponseWriter, value string) {
	c := &http.Cookie{
		Name: a.cookieName(), Value: value, Path: a.root + "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
	}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(rw, c)
}
