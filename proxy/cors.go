package proxy

import (
	"net/http"
	"strconv"
	"strings"

	"coffer/proxy/internal/s3"
)

// corsRule applies to all buckets. It allows any origin, because a page can do nothing without a signature. The
// endpoint uses no cookies, so it does not allow requests with the credentials of a browser.
var corsRule = s3.CORS{
	Origin:  "*",
	Methods: []string{"GET", "HEAD", "PUT", "POST", "DELETE"},
	Headers: "*",
	Expose:  "*",
	MaxAge:  3600,
}

// allowAnyOrigin lets a page of any origin read a response with all its headers. All responses get these headers,
// because a browser may cache the response for an image, and use it for a script later.
func allowAnyOrigin(h http.Header) {
	h.Set("Access-Control-Allow-Origin", corsRule.Origin)
	h.Set("Access-Control-Expose-Headers", corsRule.Expose)
}

// preflight answers an OPTIONS request, with which a browser asks what a page may send. Browsers do not sign it, so the
// response must not show whether a bucket exists.
func preflight(w http.ResponseWriter, rq *request) error {
	rq.op = &operation{name: "Preflight"}
	if rq.ContentLength != 0 {
		return s3.ErrUnexpectedContent.WithMessage("A preflight request does not take a body.")
	}

	h := w.Header()
	h.Set("Access-Control-Allow-Methods", strings.Join(corsRule.Methods, ", "))
	h.Set("Access-Control-Max-Age", strconv.Itoa(corsRule.MaxAge))

	// For browsers, "*" does not include the header Authorization.
	if asked := rq.Header.Values("Access-Control-Request-Headers"); asked != nil {
		h.Set("Access-Control-Allow-Headers", strings.Join(asked, ", "))
	}
	return nil
}

func (p *Endpoint) getCORS(w http.ResponseWriter, _ *request) error {
	return writeXML(w, http.StatusOK, corsRule)
}
