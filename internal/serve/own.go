package serve

import (
	"crypto/rand"
	"crypto/subtle"
	"net/http"
)

// ownHeader carries ownToken, which is random so that no other program can pass for this process.
const ownHeader = "Coffer-Own-Request"

var ownToken = rand.Text()

// OwnTransport marks the requests that a process sends to itself, so that [IsOwn] recognizes them. It must not be used
// for other servers.
type OwnTransport struct{ Base http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (t OwnTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(ownHeader, ownToken)
	return t.Base.RoundTrip(r)
}

// IsOwn reports whether this process has sent r through an [OwnTransport].
func IsOwn(r *http.Request) bool {
	return subtle.ConstantTimeCompare([]byte(r.Header.Get(ownHeader)), []byte(ownToken)) == 1
}
