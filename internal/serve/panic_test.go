package serve

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A bug that clients can trigger is reported a few times, without their address.
func TestPanicLog(t *testing.T) {
	var out strings.Builder
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") }))
	server.Config.ErrorLog = log.New(newPanicLog(&out), "", 0)
	server.Start()
	for range 30 {
		if response, err := server.Client().Get(server.URL); err == nil {
			body, _ := io.ReadAll(response.Body)
			response.Body.Close()
			t.Fatalf("the server answers %q", body)
		}
	}
	server.Close()

	if strings.Count(out.String(), "http: panic: a bug\n") != 10 || strings.Contains(out.String(), "127.0.0.1") {
		t.Errorf("the log has\n%s", &out)
	}
}
