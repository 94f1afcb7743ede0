package proxy

import (
	"net/http"
	"strconv"
	"strings"

	"coffer/proxy/internal/s3"
)

// corsRule applies to all buckets. Allowing any origin is safe because a web page can read only public objects without a
// signature. Credentialed requests are not allowed, since the gateway uses no cookies.
var corsRule = s3.CORS{
	Origin:  "*",
	Methods: []string{"GET", "HEAD", "PUT", "POST", "DELETE"},
	Headers: "*",
	Expose:  "*",
	MaxAge:  3600,
}

// allowAnyOrigin lets any origin read a response and all its headers. It is applied to every response, because a
// browser may cache one that it fetched as an image and later hand it to a script.
func allowAnyOrigin(h http.Header) {
	h.Set("Access-Control-Allow-Origin", corsRule.Origin)
	h.Set("Access-Control-Expose-Headers", corsRule.Expose)
}

// preflight handles a CORS preflight request. These are unsigned, so the response must not reveal whether a bucket
// exists.
func preflight(w http.ResponseWriter, rq *request) error {
	rq.op = &operation{name: "Preflight"}
	if rq.ContentLength != 0 {
		return s3.ErrUnexpectedContent.WithMessage("A preflight request does not take a body.")
	}

	h := w.Header()
	h.Set("Access-Control-Allow-Methods", strings.Join(corsRule.Methods, ", "))
	h.Set("Access-Control-Max-Age", strconv.Itoa(corsRule.MaxAge))

	// Echo the requested headers, because browsers do not let "*" cover Authorization.
	if requested := rq.Header.Values("Access-Control-Request-Headers"); requested != nil {
		h.Set("Access-Control-Allow-Headers", strings.Join(requested, ", "))
	}
	return nil
}

func (e *Endpoint) getCORS(w http.ResponseWriter, _ *request) error {
	return writeXML(w, http.StatusOK, corsRule)
}
