package web

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"coffer/internal/serve"
)

// csp allows the page to load its own style sheet, script and pictures, and nothing else.
const csp = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types coffer"

// sandboxCSP is for files from backups. Even if a browser shows such a file as a page, the file cannot
// run scripts or load anything.
const sandboxCSP = "sandbox; default-src 'none'; frame-ancestors 'none'"

// maxForm is the largest body of a request, in bytes. A user may choose thousands of files.
const maxForm = 4 << 20

// guard refuses requests that come from other sites, and sets headers in every response.
func (w *Web) guard(next http.Handler) http.Handler {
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
		if host, port, err := net.SplitHostPort(strings.ToLower(r.Host)); err != nil || port != w.port || !slices.Contains(hostNames, host) {
			http.Error(rw, "coffer answers on this machine only, by the name and port that \"coffer web\" prints; "+
				"through a tunnel, use the same port on both sides", http.StatusMisdirectedRequest)
			return
		}
		if !ownRequest(r) || cross.Check(r) != nil {
			w.log.Warn("web: request of another site refused")
			http.Error(rw, "this request came from another site", http.StatusForbidden)
			return
		}
		r.Body = http.MaxBytesReader(rw, r.Body, maxForm)
		next.ServeHTTP(rw, r)
	})
}

// ownRequest reports whether a GET request comes from this page or from the user. Other sites may link
// to the page, but not embed it. Pages on other ports of this host are other sites, too, although
// their requests carry the cookie.
func ownRequest(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "cross-site", "same-site":
		return r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
	}
	return true
}

// signedIn refuses requests without a session.
func (w *Web) signedIn(next http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if w.access.signedIn(r) {
			serve.Trust(r)
			next.ServeHTTP(rw, r)
			return
		}
		if r.Header.Get("Sec-Fetch-Dest") == "empty" || r.Method != http.MethodGet {
			http.Error(rw, "not signed in", http.StatusUnauthorized)
			return
		}
		w.render(rw, r, http.StatusUnauthorized, loginPage)
	})
}
