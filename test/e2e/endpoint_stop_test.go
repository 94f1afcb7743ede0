package e2e

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"coffer/test/need"
)

// Like Kubernetes, Process.Stop kills a service that takes 30 seconds to stop. A slow upload must not delay it that long.
func TestEndpointStopsDuringUpload(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	m := newMachine(t)
	m.setUpS3(t.TempDir())
	service, client := m.serveS3("bucket")
	url, err := client.PresignedPutObject(t.Context(), "bucket", "slow", time.Hour)
	must(t, err)

	conn, err := net.Dial("tcp", url.Host)
	must(t, err)
	defer conn.Close()
	_, err = fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: 100000\r\nExpect: 100-continue\r\n\r\n", url.RequestURI(), url.Host)
	must(t, err)
	if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, "100 Continue") {
		t.Fatalf("the gateway answers %q, %v", line, err)
	}
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			if _, err := conn.Write([]byte("x")); err != nil {
				return
			}
		}
	}()

	if status := service.Stop(); status != 0 {
		t.Errorf("the service ends with status %d", status)
	}
}
