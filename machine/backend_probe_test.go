package machine_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"coffer/internal/config"
	"coffer/internal/errhint"
	"coffer/machine"
	"coffer/test/need"
	"coffer/test/testminio"
)

// By default, nginx refuses request bodies of more than 1 MB.
func TestSetupNoticesSizeLimit(t *testing.T) {
	need.Slow(t)
	server := testminio.Start(t)
	to, err := url.Parse(server.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	var limit atomic.Int64
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > limit.Load() {
			_, _ = io.Copy(io.Discard, r.Body) // as nginx does, so that the client gets the response
			http.Error(w, "<html>413 Request Entity Too Large</html>", http.StatusRequestEntityTooLarge)
			return
		}
		httputil.NewSingleHostReverseProxy(to).ServeHTTP(w, r)
	}))
	defer front.Close()
	server.Bucket(t, "bucket")
	target := config.Target{URL: front.URL + "/bucket"}

	limit.Store(1 << 20)
	_, err = machine.TryAccessKeys(t.Context(), target, server.Access, server.Secret)
	if !strings.Contains(fmt.Sprint(errhint.Of(err)), "client_max_body_size") {
		t.Errorf("with a limit: %v", err)
	}
	limit.Store(100 << 20)
	if _, err := machine.TryAccessKeys(t.Context(), target, server.Access, server.Secret); err != nil {
		t.Errorf("without a limit: %v", err)
	}
}
