package web

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"coffer/internal/serve"
)

// csp allows the page to load its own style sheet, scripts, pictures, videos and PDF previews, and nothing else.
const csp = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; " +
	"img-src 'self' blob:; media-src 'self' blob:; frame-src blob:; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types coffer"

// sandboxCSP is for files from backups. Even if a browser shows such a file as a page, the file cannot
// run scripts or load anything.
const sandboxCSP = "sandbox; default-src 'none'; frame-ancestors 'none'"

// maxForm is the maximum request body size in bytes, which must allow for thousands of selected files.
const maxForm = 4 << 20

// fixedHosts are accepted in addition to the random host name, for browsers that cannot resolve it.
var fixedHosts = []string{"coffer.localhost", "localhost", "127.0.0.1", "::1"}

// processHeader carries [access.processSecret] in every authenticated response, where the client script verifies it.
const processHeader = "Coffer-Process"

// protect wraps a handler so that only the signed-in browser can reach it. The wrapper strips the UI's secret URL
// prefix from each path. It also serves the login page and static assets, which are public.
func (a *access) protect(views http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /login", func(rw http.ResponseWriter, _ *http.Request) { showLogin(rw, http.StatusOK, nil) })
	mux.HandleFunc("POST /login", a.signIn)
	mux.Handle("GET /assets/", http.FileServerFS(files))

	// Browsers ask for this when they show a PDF file.
	mux.Handle("GET /favicon.ico", http.RedirectHandler("/assets/icon.svg", http.StatusSeeOther))
	mux.Handle("/", a.requireSession(views))
	return a.guard(mux)
}

// guard rejects cross-site requests and sets the security headers on every response.
func (a *access) guard(next http.Handler) http.Handler {
	cross := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		h := rw.Header()
		h.Set("Content-Security-Policy", csp)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Permissions-Policy", "camera=(), geolocation=(), microphone=(), payment=(), usb=()")
		h.Set("Cache-Control", "no-store")

		if !a.isOwnHost(r.Host) {
			http.Error(rw, "coffer is served only on this computer, at the name and port that \"coffer web\" prints; "+
				"through a tunnel, use the same port on both sides", http.StatusMisdirectedRequest)
			return
		}
		if !allowedByFetchMetadata(r) || cross.Check(r) != nil {
			a.log.Warn("web: rejected a cross-site request")
			http.Error(rw, "this request came from another site", http.StatusForbidden)
			return
		}

		r.Body = http.MaxBytesReader(rw, r.Body, maxForm)
		next.ServeHTTP(rw, r)
	})
}

// isOwnHost reports whether a Host header refers to this server.
func (a *access) isOwnHost(header string) bool {
	host, port, err := net.SplitHostPort(strings.ToLower(header))
	return err == nil && port == a.port && (host == a.host || slices.Contains(fixedHosts, host))
}

// allowedByFetchMetadata uses the Sec-Fetch headers to report whether r originates from the web UI itself or from
// the user. Other sites may link to the UI but not embed it or submit forms to it. Other ports on this host count as
// other sites, even though their requests carry the cookie.
func allowedByFetchMetadata(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "cross-site", "same-site":
		navigates := r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
		return r.Method == http.MethodGet && navigates
	}
	return true
}

// requireSession passes authenticated requests to next, with the secret prefix a.root stripped, and rejects all others.
// The rejection is the same for every path, so it cannot be used to guess a.root.
func (a *access) requireSession(next http.Handler) http.Handler {
	next = http.StripPrefix(a.root, next)
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		dest := r.Header.Get("Sec-Fetch-Dest")
		switch {
		case a.signedIn(r) && strings.HasPrefix(r.URL.Path, a.root+"/"):
			serve.Trust(r)
			rw.Header().Set(processHeader, a.processSecret)
			next.ServeHTTP(rw, r)
		case dest == "document" || (dest != "empty" && r.Method == http.MethodGet):
			// This includes a form of a session that has ended, such as a second click on "Sign out".
			showLogin(rw, http.StatusUnauthorized, nil)
		default:
			http.Error(rw, "not signed in", http.StatusUnauthorized)
		}
	})
}
