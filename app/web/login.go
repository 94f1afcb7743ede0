package web

import (
	"html/template"
	"net/http"
	"strings"
	"sync"
	"time"
)

// loginPage is public, so it does not use the shared frame, which contains session secrets. Its script submits the
// token from the link.
var loginPage = sync.OnceValue(func() *template.Template {
	return template.Must(template.ParseFS(files, "templates/login.html"))
})

// showLogin sends the login page. If the error is not nil, the page explains why the last login attempt was rejected.
func showLogin(rw http.ResponseWriter, status int, refused *pageError) {
	rw.Header().Set("Content-Type", "text/html; charset=utf-8")
	rw.WriteHeader(status)

	// This fails only if the browser has disconnected.
	_ = loginPage().Execute(rw, refused)
}

// maxLogin is the maximum body size in bytes of a login request, which anyone can send.
const maxLogin = 4 << 10

// signIn exchanges the posted login token for a session cookie and redirects to the start page.
func (a *access) signIn(rw http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(rw, r.Body, maxLogin)
	text := strings.TrimSpace(r.PostFormValue("token"))

	// The user may have pasted the whole link.
	text = text[strings.LastIndexByte(text, '#')+1:]
	cookie, refused := a.login(text, userOf(r), time.Now())
	if refused != nil {
		a.log.Warn("web: rejected a login link that is invalid, used, expired or for another user")
		showLogin(rw, refused.status, refused)
		return
	}

	a.log.Info("web: signed in")
	a.setCookie(rw, cookie)
	http.Redirect(rw, r, a.root+"/", http.StatusSeeOther)
}

// signOut ends the session of r.
func (a *access) signOut(rw http.ResponseWriter, r *http.Request) error {
	a.logout()
	a.setCookie(rw, "")
	http.Redirect(rw, r, "/login", http.StatusSeeOther)
	return nil
}
